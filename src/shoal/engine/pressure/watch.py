"""Notices when containers run out of memory or process ids, remembers who had them, and ends thrashing.

It polls: a watch for each container would cost an inotify instance, of which a user has 128. While nothing is short,
it reads a few files of the kernel, however many containers there are.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from shoal.core.containers import pressure
from shoal.core.containers.oom_score import HOG_SCORE, OWN_DATA_SCORE, STATELESS_SCORE, choose_hog, oom_score_of
from shoal.core.containers.pressure import BACKGROUND_WORK, FAILURE_SECONDS, OF_NODE, REST_OF_HOST, RISK_SECONDS, Owner
from shoal.core.containers.thrashing import MemoryReading, choose_victim, is_thrashing
from shoal.engine.pressure.background import BACKGROUND
from shoal.engine.pressure.cgroup import MEMORY, PIDS, Cgroup, stalled_share_of_host
from shoal.engine.pressure.reserve import HostReserve
from shoal.engine.runtime.root.rootfs import BACKGROUND_CGROUP, BACKGROUND_CGROUPS, ContainerLayout
from shoal.lib.rootless import is_rootless
from shoal.model.base import replace
from shoal.model.containers.container import SERVICE_NAME_LABEL, Container, ContainerConfig, RunStatus
from shoal.model.monitoring import Problem

POLL_SECONDS = 2.0
# from this share of the memory on, its users are noted, since after a kill it is too late
TIGHT_SHARE = 0.6


class PressureWatch:
    """`containers` returns all of the node."""

    def __init__(self, layout: ContainerLayout, containers: Callable[[], Iterable[Container]]) -> None:
        self._layout = layout
        self._containers = containers
        self._reserve = HostReserve(layout)
        self._host_kills = _kernel_counter("/proc/vmstat", "oom_kill")
        # by the names of cgroups: the kills that are known
        self._kills = {name: self._cgroup(name).kills() for name in BACKGROUND_CGROUPS}
        self._uses: dict[Owner, int] = {}
        self._capacity_bytes = layout.host.memory_bytes
        # at the last poll, the node had the memory to run each of its containers twice
        self.is_half_empty = True
        self._hog_id = ""
        # those killed for the node's memory: since the last poll with their peaks, and in the present shortage
        self._new_victims: dict[Owner, int] = {}
        self._victims: set[Owner] = set()
        # the cgroups that this watch has killed, until their containers end
        self._killed: set[str] = set()
        # by container id, `OF_NODE` or `OF_THRASHING`: the last kill or starvation, and its time
        self._incidents: dict[str, tuple[Problem, float]] = {}

    async def run(self) -> None:
        """Watch until cancelled."""
        if not is_rootless():
            BACKGROUND.cgroup = self._cgroup(BACKGROUND_CGROUP).directory(MEMORY)
            BACKGROUND.cgroup_parent = self._layout.cgroup_parent
        while True:
            self.poll()
            await asyncio.sleep(POLL_SECONDS)

    def note_start(self, container: Container, is_new: bool) -> None:
        # the first container creates the common cgroup, and could take all memory before the next poll
        self._reserve.keep()
        self._reserve.confine(container, is_new)
        if not is_new:
            self._kills[container.id] = self._cgroup(container.id).kills()

    def note_end(self, container: Container) -> None:
        """Look at a container's cgroup before that is removed. The end of a task at its own limit is a crash."""
        if container.state.oom_killed:
            self._count_kills(container.id, _owner_of(container))
        if container.id == self._hog_id:
            self._hog_id = ""
        self._killed.discard(container.id)
        self._kills.pop(container.id, None)
        self._incidents.pop(container.id, None)

    def has_killed(self, container: Container) -> bool:
        """Whether this watch has ended a container's run, of which the kernel's counters know nothing."""
        return container.id in self._killed

    def was_killed_below_limit(self, container: Container) -> bool:
        """Whether a container that has just been killed for memory hadn't reached its own limit."""
        cgroup = self._cgroup(container.id)
        return bool(cgroup.limit(MEMORY)) and not cgroup.has_hit_memory_limit()

    def explain_timeout(self, container: Container) -> bool:
        """Return whether a health check has timed out because others have the memory, and report that."""
        problem = pressure.starvation(_owner_of(container), self._uses, self._capacity_bytes)
        if problem is not None:
            self._incidents[container.id] = problem, time.monotonic()
        return problem is not None

    def problems(self) -> list[Problem]:
        now = time.monotonic()
        latest = {
            each.about: (each, now - at) for each, at in sorted(self._incidents.values(), key=lambda pair: pair[1])
        }
        found = [replace(each, is_risk=age >= FAILURE_SECONDS) for each, age in latest.values() if age < RISK_SECONDS]
        if self._reserve.lacks_memory:
            found.append(pressure.no_reserve(self._by_owner(self._measure())))
        return [*found, *self._lack_of_processes()]

    def poll(self) -> None:
        self._reserve.keep()
        before, self._host_kills = self._host_kills, _kernel_counter("/proc/vmstat", "oom_kill")
        if self._host_kills != before:
            for name, owner in self._owners():
                self._count_kills(name, owner)
        common, host_bytes = self._reserve.common, self._layout.host.memory_bytes
        used_bytes, limit_bytes = common.used(MEMORY), common.limit(MEMORY) or host_bytes
        possible_bytes = used_bytes + (_kernel_counter("/proc/meminfo", "MemAvailable:") << 10)
        capacity_bytes = min(limit_bytes, possible_bytes)
        self.is_half_empty = 2 * used_bytes <= capacity_bytes
        is_tight = self._new_victims or used_bytes >= capacity_bytes * TIGHT_SHARE
        measured = self._measure() if is_tight else {}
        self._put_hog_first(measured, capacity_bytes)
        uses = self._by_owner(measured) if is_tight else {}
        if self._new_victims:
            at_kill = pressure.uses_at_kill(self._uses, uses, self._new_victims, capacity_bytes)
            # what the rest of the host has taken beyond its reserve
            self._note_shortage(at_kill | {REST_OF_HOST: limit_bytes - capacity_bytes})
        elif measured and not self._reserve.lacks_memory:
            reading = MemoryReading(
                capacity_bytes=capacity_bytes,
                used_bytes=used_bytes,
                cached_bytes=common.cached_bytes(),
                # if the host runs out before the containers' limit, its own programs stall first
                stalled_share=stalled_share_of_host() if possible_bytes < limit_bytes else common.stalled_share(),
            )
            if is_thrashing(reading):
                self._end_thrashing(measured, capacity_bytes)
        self._uses, self._capacity_bytes = uses, capacity_bytes

    def _end_thrashing(self, measured: dict[str, int], capacity_bytes: int) -> None:
        if victim := choose_victim(self._configs(), measured, capacity_bytes):
            self._killed.add(victim)
            self._cgroup(victim).kill()
            problem = pressure.killed_for_thrashing(dict(self._owners())[victim], self._by_owner(measured))
            self._incidents[problem.about] = problem, time.monotonic()

    def _note_shortage(self, uses: dict[Owner, int]) -> None:
        now = time.monotonic()
        if OF_NODE in self._incidents and now - self._incidents[OF_NODE][1] >= FAILURE_SECONDS:
            self._victims.clear()
        self._victims.update(self._new_victims)
        self._new_victims = {}
        self._incidents[OF_NODE] = pressure.node_out_of_memory(self._victims, uses), now

    def _count_kills(self, name: str, owner: Owner) -> None:
        cgroup = self._cgroup(name)
        if (kills := cgroup.kills()) <= self._kills.get(name, 0):
            return
        self._kills[name] = kills
        if not cgroup.has_hit_memory_limit():
            peak_bytes = cgroup.peak_bytes() or self._layout.host.memory_bytes
            self._new_victims[owner] = self._new_victims.get(owner, 0) + peak_bytes
        elif owner.service:
            self._incidents[name] = pressure.killed_at_limit(owner.service, cgroup.limit(MEMORY)), time.monotonic()

    def _lack_of_processes(self) -> Iterator[Problem]:
        """Yield the largest user of those at Shoal's limits. Users may well run at limits of their own."""
        common, limit = self._reserve.common, self._reserve.processes_per_container
        if not pressure.is_full(total := common.used(PIDS), limit):
            return
        is_node_full = pressure.is_full(total, common.limit(PIDS))
        counts: Counter[Owner] = Counter()
        for name, owner in self._owners():
            count = self._cgroup(name).used(PIDS)
            if is_node_full or (pressure.is_full(count, limit) and self._cgroup(name).limit(PIDS) == limit):
                counts[owner] += count
        yield from (pressure.out_of_processes(*each) for each in counts.most_common(1))

    def _put_hog_first(self, measured: dict[str, int], capacity_bytes: int) -> None:
        configs = self._configs() if measured else {}
        before, self._hog_id = self._hog_id, choose_hog(configs, measured, capacity_bytes)
        if before and before != self._hog_id:
            self._cgroup(before).change_oom_scores(HOG_SCORE, STATELESS_SCORE)
        if self._hog_id and before != self._hog_id:
            self._cgroup(self._hog_id).change_oom_scores(STATELESS_SCORE, HOG_SCORE)

    def _configs(self) -> dict[str, ContainerConfig]:
        return {each.id: each.config for each in self._containers()}

    def _measure(self) -> dict[str, int]:
        return {name: self._cgroup(name).used(MEMORY) for name, _ in self._owners()}

    def _by_owner(self, measured: dict[str, int]) -> dict[Owner, int]:
        uses: Counter[Owner] = Counter()
        for name, owner in self._owners():
            uses[owner] += measured[name]
        return uses

    def _owners(self) -> Iterator[tuple[str, Owner]]:
        yield from ((each.id, _owner_of(each)) for each in self._containers() if each.state.status == RunStatus.RUNNING)
        yield from ((name, BACKGROUND_WORK) for name in BACKGROUND_CGROUPS)

    def _cgroup(self, name: str) -> Cgroup:
        return Cgroup(self._layout.host, self._layout.cgroup(name))


def _owner_of(container: Container) -> Owner:
    service = container.config.labels.get(SERVICE_NAME_LABEL, "")
    return Owner(
        title=f"service {service}" if service else f"container {container.config.name}",
        service=service,
        has_own_data=oom_score_of(container.config) <= OWN_DATA_SCORE,
    )


def _kernel_counter(path: str, name: str) -> int:
    words = Path(path).read_text().partition(f"\n{name} ")[2].split(maxsplit=1)
    return int(words[0]) if words else 0
