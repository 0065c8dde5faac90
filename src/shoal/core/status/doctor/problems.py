"""Turns the results of a node's checks into the problems that it reports to the leader.

Nobody runs `shoal doctor` at night, so nodes run its checks themselves. A failed check that containers depend on, such
as that of the firewall, becomes a failure. Any other check of the host becomes a risk.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from shoal.core.status.doctor.diagnosis import examine_port_conflicts, examine_swarm
from shoal.model.base import replace
from shoal.model.monitoring import Problem
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec
from shoal.model.status.checks import NEEDED_BY_CONTAINERS, Check, check_of
from shoal.model.status.diagnosis import PROBLEM, CheckResult, PathFacts, PortConflict, SwarmFacts
from shoal.model.status.kinds import HOST, PATH, ROUTE


def host_problems(results: Iterable[CheckResult]) -> Iterator[Problem]:
    for result in results:
        # a pending reboot doesn't make `shoal doctor` fail
        if result.level == PROBLEM or result.check == Check.REBOOT:
            yield Problem(
                kind=HOST,
                about=result.check,
                text=result.text,
                remedy=result.remedy,
                steps=result.advice,
                is_risk=result.check not in NEEDED_BY_CONTAINERS,
            )


def port_conflict_problems(conflicts: Iterable[PortConflict]) -> Iterator[Problem]:
    """Each port is a problem of its own, so that one that is accepted hides no other."""
    for conflict in conflicts:
        for problem in host_problems(examine_port_conflicts((conflict,))):
            yield replace(problem, about=f"published port {conflict.port}")


def path_problems(paths: PathFacts, own_address: str = "") -> Iterator[Problem]:
    """Yield the paths that fail, and the clocks that differ."""
    # each peer is examined alone, so that its results can be given its number
    single = [(peer.node_number, replace(paths, peers=(peer,), secret_peers=())) for peer in paths.peers]
    single += [(peer.node_number, replace(paths, peers=(), secret_peers=(peer,))) for peer in paths.secret_peers]
    for number, path in single:
        for problem in host_problems(examine_swarm(SwarmFacts(own_address=own_address, paths=path))):
            if check_of(problem.about) == Check.CLOCK:
                yield problem
            else:
                yield replace(problem, kind=PATH, about=str(number), is_risk=False)


def used_published_ports(task: Task, spec: ServiceSpec) -> set[int]:
    """Return the published TCP ports on which a task has listened. A service may publish others that it never uses."""
    published = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    return {port.target_port for port in published if port.protocol in ("", "tcp")}.intersection(
        (*(task.status.listening_ports or ()), *task.status.dropped_ports)
    )


def closed_ports(task_id: str, ports: Collection[int]) -> Problem:
    return Problem(kind=ROUTE, about=task_id, text=", ".join(map(str, sorted(ports))), ports=tuple(sorted(ports)))
