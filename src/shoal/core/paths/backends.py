"""Chooses the tasks that get a node's new connections, for virtual IPs, published ports and routes alike. Pure.

The leader lists the tasks that serve, and each node narrows that list by what it sees itself. Suppose that node 1
balances a service with a task on each of four nodes:

    node 1  itself        chosen
    node 2  1 ms away     chosen
    node 3  100 ms away   usable, but not preferred
    node 4  broken path   not usable

Each step keeps the best of the tasks that it is given, so a service is never left without one. A task that isn't chosen
keeps its connections.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol, TypeVar

from shoal.model.base import Struct
from shoal.model.status.paths import MeasuredPath, PathState

PREFER_LOCAL = "prefer-local"
NEAR_MS = 10.0
# a smaller change of a round trip isn't worth changing the balancers
MIN_CHANGE_MS, MIN_CHANGE_SHARE = 3.0, 0.1


class PlacedTask(Protocol):
    @property
    def task_id(self) -> str: ...

    @property
    def node_number(self) -> int: ...


Candidate = TypeVar("Candidate", bound=PlacedTask)


class NodePaths(Struct):
    """What a node's balancers know. A node that isn't mentioned is near, and its path is good.

    Attributes:
        states, round_trips_ms: by node number.
        lossy_numbers: the nodes behind lossy paths. Their tasks still get traffic, since TCP copes with loss.
        cut_off_tasks: see `IngressState`.
        overloaded_task_ids: this node's own tasks that leave connections waiting, so that distance no longer counts.
    """

    states: dict[int, PathState] = {}
    round_trips_ms: dict[int, float] = {}
    lossy_numbers: frozenset[int] = frozenset()
    cut_off_tasks: dict[str, int] = {}
    overloaded_task_ids: frozenset[str] = frozenset()

    @property
    def broken_numbers(self) -> set[int]:
        return {number for number, state in self.states.items() if state == PathState.BROKEN}


ALL_GOOD = NodePaths()


def node_paths(
    paths: Iterable[MeasuredPath], cut_off_tasks: dict[str, int], *, is_encrypted: bool = False
) -> NodePaths:
    """Return the paths that either plain or encrypted networks take."""
    own = [path for path in paths if path.is_encrypted == is_encrypted]
    return NodePaths(
        states={path.node_number: path.state for path in own},
        round_trips_ms={path.node_number: path.round_trip_ms or 0.0 for path in own},
        lossy_numbers=frozenset(path.node_number for path in own if path.is_lossy),
        cut_off_tasks=cut_off_tasks,
    )


def paths_for_balancers(before: Iterable[MeasuredPath], latest: Iterable[MeasuredPath]) -> tuple[MeasuredPath, ...]:
    """Return the states and round trips of the paths that aren't both good and near. Jitter changes nothing."""
    known_ms = {(path.node_number, path.is_encrypted): path.round_trip_ms for path in before}
    notable = []
    for path in latest:
        round_trip_ms = known_ms.get((path.node_number, path.is_encrypted)) or 0.0
        latest_ms = path.round_trip_ms or 0.0
        if abs(latest_ms - round_trip_ms) > max(MIN_CHANGE_MS, MIN_CHANGE_SHARE * round_trip_ms):
            round_trip_ms = latest_ms
        if round_trip_ms > MIN_CHANGE_MS or path.state != PathState.GOOD or path.is_lossy:
            notable.append(
                MeasuredPath(
                    node_number=path.node_number,
                    is_encrypted=path.is_encrypted,
                    state=path.state,
                    round_trip_ms=round_trip_ms,
                    is_lossy=path.is_lossy,
                )
            )
    return tuple(notable)


def choose_backends(
    tasks: Sequence[Candidate], paths: NodePaths, own_number: int, affinity: str, *, prefers_near: bool
) -> Sequence[Candidate]:
    """Return the tasks that get new connections. `affinity`, `prefers_near`: see `IngressPort`."""
    usable = usable_backends(tasks, paths)
    if affinity == PREFER_LOCAL:
        return [task for task in usable if task.node_number == own_number] or usable
    if not prefers_near or not paths.round_trips_ms:
        return usable
    if any(task.task_id in paths.overloaded_task_ids for task in usable):
        return usable
    round_trips_ms = {task.node_number: paths.round_trips_ms.get(task.node_number, 0.0) for task in usable}
    limit_ms = min(round_trips_ms.values(), default=0.0) + NEAR_MS
    return [task for task in usable if round_trips_ms[task.node_number] <= limit_ms]


def usable_backends(tasks: Sequence[Candidate], paths: NodePaths) -> Sequence[Candidate]:
    """Return the tasks with the least serious obstacles."""
    if paths == ALL_GOOD:
        return tasks

    def obstacles(task: PlacedTask) -> tuple[int, ...]:
        """Return them with the most serious first."""
        state = paths.states.get(task.node_number, PathState.GOOD)
        cut_off = paths.cut_off_tasks.get(task.task_id, 0)
        return state == PathState.BROKEN, state == PathState.SMALL_ONLY, cut_off, state == PathState.RECOVERING

    least = min(map(obstacles, tasks), default=())
    return [task for task in tasks if obstacles(task) == least]
