"""Says what rebalancing would do to a service now: its moves, or why nothing can move."""

from __future__ import annotations

from collections import Counter
from functools import cached_property

from shoal.core.confinement import Confinement
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.homes import Homes
from shoal.core.dispatch.cut_off_tasks import CutOffs
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.rebalance import unmet_requirements
from shoal.core.placement.filters import takes_tasks
from shoal.core.placement.nodes import NodeInfo, survey
from shoal.core.placement.requests import request_for
from shoal.core.placement.spread import GAP_LEAST
from shoal.core.schedule.rebalance import Move, plan_moves
from shoal.core.services.data_sources import keeps_data
from shoal.core.services.stateful import is_sole_writer_elsewhere
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.base import Struct, replace
from shoal.model.objects import Node, Service, Task
from shoal.model.states import NodeState, TaskState

# limit for previews; a service that needs more moves continues after these
MAX_MOVES_SHOWN = 1_000


class Proposal(Struct):
    """The planned moves in order, or the reason why nothing can move now. `is_for_now`: a request waits for its end."""

    moves: tuple[Move, ...] = ()
    obstacle: str = ""
    is_for_now: bool = False


class Proposals:
    """Proposes for any number of services in one state of the swarm. No two proposals count on the same room."""

    def __init__(self, view: SwarmView, now_ns: int) -> None:
        self._view = view
        self._now_ns = now_ns

    def of(self, service: Service, limit: int = MAX_MOVES_SHOWN) -> Proposal:
        """Plan the moves that would spread a replicated service evenly."""
        view = self._view
        if has_members(service):
            return Proposal(obstacle="the members of a quorum stay on their nodes")
        if self._stays_with_data(service):
            return Proposal(obstacle="its tasks stay with their volumes and bind mounts")
        if any(node.status.state == NodeState.UNKNOWN for node in self._nodes.values()):
            # without them, the tasks may look evenly spread
            return Proposal(obstacle="not all nodes have reported to the leader yet", is_for_now=True)
        all_tasks = view.tasks_of_service(service.id)
        tasks, obstacle = unmet_requirements(service, all_tasks, self._nodes, view.revision_of)
        if obstacle or not tasks:
            return Proposal(obstacle=obstacle, is_for_now=bool(obstacle))
        # a task outlasts a change of constraints that its node meets, but its successor has the present ones
        successor = replace(tasks[0], spec_version=service.spec_version)
        request = request_for(successor, view.revision_of(successor), service)
        counts = Counter(task.node_id for task in tasks)
        cut_off_ids = self._cut_offs.worst_nodes_for(service.spec)
        open_ids = [node_id for node_id in self._open_nodes if node_id not in cut_off_ids]
        gap = max(counts.values()) - min((counts[node_id] for node_id in open_ids), default=0)
        if gap < GAP_LEAST and not request.spread:
            # the common case: skip the expensive survey of all nodes
            return Proposal()
        moves = plan_moves(tasks, request, {node_id: self._infos[node_id] for node_id in open_ids}, limit)
        if not moves and any(map(self._is_stopping, all_tasks)):
            return Proposal(obstacle="a task is still stopping", is_for_now=True)
        revision = (service.id, request.spec_version)
        emptier_ids = (node_id for node_id in open_ids if counts[node_id] <= max(counts.values()) - GAP_LEAST)
        if not moves and any(self._infos[node_id].failures[revision] for node_id in emptier_ids):
            return Proposal(obstacle="its tasks have failed on other nodes in the last five minutes")
        return Proposal(moves=tuple(moves))

    def _stays_with_data(self, service: Service) -> bool:
        return (
            keeps_data(service.spec)
            or is_sole_writer_elsewhere(service.spec)
            or self._homes.of_reader(service.spec, service.id, 1) is not None
            or bool(self._companions.group_of(service))
        )

    def _is_stopping(self, task: Task) -> bool:
        """Such a task may still have the room that a move needs."""
        is_there = task.status.state == TaskState.RUNNING and not is_down(self._nodes.get(task.node_id))
        return is_there and not task.is_wanted

    @cached_property
    def _nodes(self) -> dict[str, Node]:
        return {node.id: node for node in self._view.nodes()}

    @cached_property
    def _open_nodes(self) -> dict[str, Node]:
        return {node_id: node for node_id, node in self._nodes.items() if takes_tasks(node)}

    @cached_property
    def _infos(self) -> dict[str, NodeInfo]:
        # the scheduler reports the load that can't be counted
        return survey(self._open_nodes.values(), self._view, self._now_ns, confinement=Confinement())

    @cached_property
    def _cut_offs(self) -> CutOffs:
        return CutOffs(self._view)

    @cached_property
    def _homes(self) -> Homes:
        return Homes(self._view)

    @cached_property
    def _companions(self) -> Companions:
        return Companions(self._view, self._homes)
