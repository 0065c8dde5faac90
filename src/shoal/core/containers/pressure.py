"""How much of a host its containers may use, and what a node says when they have run out. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from shoal.language.texts import size_text
from shoal.model.base import Struct
from shoal.model.monitoring import Problem
from shoal.model.status.finding import listed
from shoal.model.status.kinds import HOST, MEMORY
from shoal.model.status.remedies import RemedyStep, as_prose

# On Debian 12, the kernel, SSH, the daemon and its helpers hold about 300 MiB of a host with 1 GB, and need the pages
# of their programs beyond that. The share is for the gateway's connections.
BASE_RESERVE_BYTES, RESERVE_SHARE, MAX_RESERVE_BYTES = 352 << 20, 0.05, 1 << 30
# Of the host's process ids. Four containers that leak them still leave some to the database.
ALL_PROCESSES_SHARE, CONTAINER_PROCESSES_SHARE = 0.85, 0.2
# from this share of a limit on, it counts as reached
FULL_SHARE = 0.9
# From this share of the memory on, the kernel may drop and reread the pages of programs for minutes before it kills.
THRASHING_SHARE = 0.8
FAILURE_SECONDS, RISK_SECONDS = 300.0, 86400.0
USERS_NAMED = 3
# of what the largest user has
SUSPECT_SHARE = 0.25
# `Problem.about` if the whole node has run out of memory
OF_NODE = "node"
# and if the node has killed a container itself
OF_THRASHING = "thrashing"


class Owner(Struct):
    """Who uses memory, as people call it. `service`: its name, if it is one."""

    title: str
    service: str = ""
    has_own_data: bool = False


BACKGROUND_WORK, REST_OF_HOST = Owner(title="backups and builds"), Owner(title="programs outside containers")


def memory_for_containers(host_bytes: int) -> int:
    reserve_bytes = min(BASE_RESERVE_BYTES + int(host_bytes * RESERVE_SHARE), MAX_RESERVE_BYTES, host_bytes // 2)
    # whole mebibytes, which the kernel doesn't round
    return (host_bytes - reserve_bytes) >> 20 << 20


def is_full(used: int, limit: int) -> bool:
    return 0 < limit * FULL_SHARE <= used


def uses_at_kill(
    before: Mapping[Owner, int], after: Mapping[Owner, int], victims: Mapping[Owner, int], capacity_bytes: int
) -> dict[Owner, int]:
    """Estimate who had the memory when the kernel killed, from the readings around that moment.

    A burst may fit between them. But the memory was full, so the victims had what is missing, up to their peaks, which
    are the values of `victims`.
    """
    uses = {owner: max(before.get(owner, 0), after.get(owner, 0)) for owner in (*before, *after, *victims)}
    for owner in sorted(victims, key=lambda each: -victims[each]):
        missing_bytes = capacity_bytes - sum(uses.values())
        uses[owner] = max(uses[owner], min(uses[owner] + missing_bytes, victims[owner]))
    return uses


def node_out_of_memory(victims: Collection[Owner], uses: Mapping[Owner, int]) -> Problem:
    killed = listed(sorted(each.title for each in victims))
    return _about_users(OF_NODE, f"ran out of memory, so the kernel killed processes of {killed}", uses, is_risk=False)


def killed_for_thrashing(victim: Owner, uses: Mapping[Owner, int]) -> Problem:
    what = f"ran out of memory, so its containers stalled, and Shoal killed processes of {victim.title}"
    return _about_users(OF_THRASHING, what, uses, is_risk=False)


def starvation(owner: Owner, uses: Mapping[Owner, int], capacity_bytes: int) -> Problem | None:
    """Return a problem if the memory of others explains why a database is slow. A restart would then only harm it."""
    used_bytes = sum(uses.values())
    is_victim = owner.has_own_data and uses.get(owner, 0) < used_bytes / 2
    if not is_victim or used_bytes < capacity_bytes * THRASHING_SHARE:
        return None
    what = f"ran out of memory, so {owner.title} is too slow for its health check"
    return _about_users("starvation", what, uses, is_risk=False)


def no_reserve(uses: Mapping[Owner, int]) -> Problem:
    return _about_users("reserve", "keeps no memory in reserve, because its containers need it", uses, is_risk=True)


def _about_users(about: str, what: str, uses: Mapping[Owner, int], is_risk: bool) -> Problem:
    largest = sorted(uses, key=lambda owner: -uses[owner])[:USERS_NAMED]
    users = ", ".join(f"{owner.title} ({size_text(uses[owner], binary=True)})" for owner in largest if uses[owner])
    # a database is large anyway, and a limit would only have it killed sooner
    suspects = (each for each in largest if not each.has_own_data and uses[each] >= uses[largest[0]] * SUSPECT_SHARE)
    first = next(suspects, largest[0])
    limit = f"`shoal service update --limit-memory SIZE {first.service}`"
    remedy = f"set a limit with {limit}" if first.service and not first.has_own_data else f"let {first.title} use less"
    advice = RemedyStep(f"{remedy}, or give the host more memory")
    return Problem(
        kind=MEMORY,
        about=about,
        text=f"{what}; the most was used by {users}",
        remedy=as_prose([advice]),
        steps=(advice,),
        is_risk=is_risk,
    )


def killed_at_limit(service: str, limit_bytes: int) -> Problem:
    limit = size_text(limit_bytes, binary=True)
    advice = RemedyStep("let it use less memory, or", f"shoal service update --limit-memory SIZE {service}")
    return Problem(
        kind=MEMORY,
        about=f"service/{service}",
        text=f"has killed processes of service {service} at its memory limit of {limit}, while their task runs on",
        remedy=as_prose([advice]),
        steps=(advice,),
    )


def out_of_processes(owner: Owner, count: int) -> Problem:
    command = f"shoal service update --limit-pids NUMBER {owner.service}" if owner.service else "--pids-limit"
    advice = RemedyStep(f"restart {owner.title} if it leaks them, or set its own limit with", command)
    return Problem(
        kind=HOST,
        about="process ids",
        text=f"{owner.title} has {count} processes and threads, and can start few more or none",
        remedy=as_prose([advice]),
        steps=(advice,),
    )
