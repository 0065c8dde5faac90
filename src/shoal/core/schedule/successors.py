"""Keeps replicas apart while their tasks are replaced.

A slot counts for the spread only where its newest task is. That alone leads a successor to the node that is being
vacated, unless the old task leaves no room there. If any other node would make the spread uneven, a stop-first update
then waits for that room. A start-first update can't wait, so its service is rebalanced afterwards.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable

from shoal.core.orchestrate.slots import Slot, group
from shoal.core.placement.filters import Request, takes_tasks
from shoal.core.placement.nodes import NodeInfo
from shoal.core.placement.place import Placement, explain
from shoal.core.placement.requests import request_for
from shoal.core.placement.spread import Spread
from shoal.core.schedule.predecessor_capacity import fits_instead
from shoal.core.services.defaults import is_replicated
from shoal.core.view import SwarmView
from shoal.model.actions import PatchService, PatchTask
from shoal.model.objects import Task
from shoal.model.states import TaskState


class Successors:
    """Knows the predecessors of a round's pending tasks. Takes the tasks that are being replaced out of `infos`."""

    def __init__(self, pending: Iterable[Task], infos: dict[str, NodeInfo], view: SwarmView, now_ns: int) -> None:
        self._infos = infos
        self._view = view
        self._now_ns = now_ns
        # by the id of a pending task: the last one before it in its slot that has had a node
        self._predecessors: dict[str, Task] = {}
        for service in map(view.service, {task.service_id for task in pending if not task.node_id}):
            if service is not None and is_replicated(service.spec):
                for slot in group(view.tasks_of_service(service.id), by_node=False).values():
                    if slot.tasks[1:]:
                        self._examine(slot)

    def _examine(self, slot: Slot) -> None:
        starts_first = slot.latest.desired_state == TaskState.RUNNING
        for task in slot.active[:-1]:
            if _takes_room(task) and task.node_id in self._infos:
                self._infos[task.node_id].vacate(task.service_id, overlaps=starts_first)
        placed = None
        for task in slot.tasks:
            if task.node_id:
                placed = task
            elif placed is not None and placed.node_id in self._infos:
                self._predecessors[task.id] = placed

    def distribute(
        self, tasks: list[Task], found: Placement, request: Request, barred_ids: Collection[str]
    ) -> dict[str, Placement]:
        """Share out the nodes that were found for identical tasks. Returns a placement for each task, by its id.

        `barred_ids`: nodes whose room is not worth waiting for.
        """
        placements = self._match(tasks, found)
        movers = [task for task in tasks if self._leaves_its_node(task, placements[task.id])]
        spread = Spread(request, self._infos.values() if movers else ())
        for task in movers:
            placement = placements[task.id]
            chosen, former = self._infos[placement.node_ids[0]], self._infos[self._predecessors[task.id].node_id]
            if former.node.id in barred_ids or not former.takes_writes:
                continue
            if spread.is_improved_by_move(chosen, former) and self._can_take_over(task, former):
                chosen.release(request.service_id, request.needs, placement.claims[0])
                former.count_slots(request.service_id, 1)
                spread.note_move(chosen, former)
                placements[task.id] = Placement(node_ids=(), explanation=explain(request, {former.node.id: former}))
        return placements

    def _match(self, tasks: list[Task], found: Placement) -> dict[str, Placement]:
        """Give tasks the nodes of their predecessors if those were found, so the spread holds if an update stops."""
        positions_by_node: dict[str, list[int]] = defaultdict(list)
        for position, node_id in enumerate(found.node_ids):
            positions_by_node[node_id].append(position)
        positions: dict[str, int] = {}
        for task in tasks:
            predecessor = self._predecessors.get(task.id)
            if predecessor is not None and positions_by_node[predecessor.node_id]:
                positions[task.id] = positions_by_node[predecessor.node_id].pop()
        free = sorted(position for remaining in positions_by_node.values() for position in remaining)
        positions |= dict(zip([task.id for task in tasks if task.id not in positions], free, strict=False))
        placements = dict.fromkeys((task.id for task in tasks), Placement(node_ids=(), explanation=found.explanation))
        for task_id, position in positions.items():
            placements[task_id] = Placement(node_ids=(found.node_ids[position],), claims=(found.claims[position],))
        return placements

    def _leaves_its_node(self, task: Task, placement: Placement) -> bool:
        predecessor = self._predecessors.get(task.id)
        return predecessor is not None and placement.node_ids not in ((), (predecessor.node_id,))

    def _can_take_over(self, task: Task, former: NodeInfo) -> bool:
        """Whether a task gets the room of its predecessor if it waits for that (`predecessor_capacity.py`)."""
        predecessor = self._predecessors[task.id]
        stops_first = task.desired_state == TaskState.READY and _is_updated(predecessor, task)
        return stops_first and fits_instead(task, predecessor, former.node, self._view, self._now_ns)

    def plan_rebalancing(self, tasks: Iterable[Task], patches: Iterable[PatchTask]) -> list[PatchService]:
        """Have a service rebalanced after its update if a new task had to start away from its old one, unevenly."""
        node_ids = {patch.id: patch.node_id for patch in patches if patch.node_id}
        spreads: dict[str, Spread] = {}
        orders: dict[str, PatchService] = {}
        for task in tasks:
            predecessor, service = self._predecessors.get(task.id), self._view.service(task.service_id)
            if predecessor is None or service is None or service.rebalancing or not _is_updated(predecessor, task):
                continue
            former = self._infos[predecessor.node_id]
            chosen = self._infos[node_ids.get(task.id, predecessor.node_id)]
            if chosen is former or not takes_tasks(former.node):
                continue
            if service.id not in spreads:
                request = request_for(task, self._view.revision_of(task), service)
                spreads[service.id] = Spread(request, self._infos.values())
            if spreads[service.id].is_improved_by_move(chosen, former):
                orders[service.id] = PatchService(id=service.id, spec_version=service.spec_version, rebalancing=True)
        return list(orders.values())


def _takes_room(task: Task) -> bool:
    return TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING


def _is_updated(predecessor: Task, task: Task) -> bool:
    return _takes_room(predecessor) and predecessor.spec_version != task.spec_version
