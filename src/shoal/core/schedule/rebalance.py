"""Plans moves that spread the tasks of a service more evenly, using the scheduler's own filters.

Evenness is defined as in scheduling: first over the branches of the first preference, then within them, finally over
nodes. A move takes a task from the fullest to the emptiest place that can run it, and only if they differ by two or
more. Each move therefore makes the service more even, and the plan terminates.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.placement.filters import Request, first_failure, is_ready
from shoal.core.placement.nodes import NodeInfo
from shoal.core.placement.place import label_of
from shoal.core.placement.spread import GAP_LEAST
from shoal.model.base import Struct
from shoal.model.objects import Task


class Move(Struct):
    """A task to move, its new node, and the reason."""

    task_id: str
    slot: int
    from_node_id: str
    to_node_id: str
    why: str


class _Load:
    """A node and the service's movable tasks on it, updated as the plan proceeds."""

    def __init__(self, info: NodeInfo, tasks: Iterable[Task]) -> None:
        self.info = info
        self.tasks = sorted(tasks, key=lambda task: task.slot)

    def fits(self, request: Request) -> bool:
        """Whether the node could run a task. Nodes where this version failed recently are avoided."""
        failed = self.info.failures[(request.service_id, request.spec_version)]
        return not failed and first_failure(request, self.info) is None


def plan_moves(tasks: Iterable[Task], request: Request, infos: dict[str, NodeInfo], most: int) -> list[Move]:
    """Return the next moves for a service, at most `most`; none if it is as even as possible.

    Args:
        tasks: the running tasks, one per slot.
        request: the requirements of a task that replaces one of them.
        infos: the nodes with their load; modified.
        most: the maximum number of moves.
    """
    held: dict[str, list[Task]] = {}
    for task in tasks:
        held.setdefault(task.node_id, []).append(task)
    loads = [_Load(info, held.get(id_, ())) for id_, info in sorted(infos.items()) if is_ready(request, info)]
    moves: list[Move] = []
    while len(moves) < most:
        pair = _uneven_pair(request, loads, request.spread)
        if pair is None:
            break
        source, target = pair
        task = source.tasks.pop()
        why = f"{len(source.tasks) + 1} tasks run there, {len(target.tasks)} on the other"
        source.info.release(request.service_id, request.needs, task.generic_resources)
        claimed = target.info.claim(request.needs)
        target.info.add(request.service_id, request.needs, claimed=claimed)
        target.tasks.append(task)
        moves.append(
            Move(
                task_id=task.id,
                slot=task.slot,
                from_node_id=source.info.node.id,
                to_node_id=target.info.node.id,
                why=why,
            )
        )
    return moves


def _uneven_pair(request: Request, loads: list[_Load], preferences: tuple[str, ...]) -> tuple[_Load, _Load] | None:
    """Return the nodes to take a task from and give it to, at the first uneven level."""
    branches = _branches(loads, preferences)
    source = max(branches, key=_count, default=[])
    open_branches = [branch for branch in branches if any(load.fits(request) for load in branch)]
    target = min(open_branches, key=_count, default=[])
    if target and _count(source) - _count(target) >= GAP_LEAST:
        return _fullest(source, preferences[1:]), _emptiest(request, target, preferences[1:])
    if preferences:
        for branch in branches:
            pair = _uneven_pair(request, branch, preferences[1:])
            if pair is not None:
                return pair
    return None


def _branches(loads: list[_Load], preferences: tuple[str, ...]) -> list[list[_Load]]:
    """Group nodes by the value of the first preference; without preferences, each node is its own group."""
    if not preferences:
        return [[load] for load in loads]
    groups: dict[str, list[_Load]] = {}
    for load in loads:
        groups.setdefault(label_of(load.info.node, preferences[0]), []).append(load)
    return [groups[value] for value in sorted(groups)]


def _count(loads: list[_Load]) -> int:
    return sum(len(load.tasks) for load in loads)


def _fullest(loads: list[_Load], preferences: tuple[str, ...]) -> _Load:
    if len(loads) == 1:
        return loads[0]
    return _fullest(max(_branches(loads, preferences), key=_count), preferences[1:])


def _emptiest(request: Request, loads: list[_Load], preferences: tuple[str, ...]) -> _Load:
    fitting = [load for load in loads if load.fits(request)]
    if not preferences:
        return min(fitting, key=lambda load: load.info.load_for(request.service_id))
    return _emptiest(request, min(_branches(fitting, preferences), key=_count), preferences[1:])
