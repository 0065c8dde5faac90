"""Begins the moves that empty drained nodes, one at a time for each, and removes the records of old moves.

A database can't just be stopped and started elsewhere. When its node is drained, it keeps running while its volume is
copied to another node. The rest of its stack's data goes along, so that the site is interrupted once. If that fails, it
stays, and the next attempt prefers a node that hasn't been tried.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterator

from shoal.core.cluster.node_references import node_reference
from shoal.core.confinement import UNCONFINED, Confinement
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import group_of, has_volume
from shoal.core.data.volumes.moves.placement import carried_data, drain_targets, leaves_by_move
from shoal.core.data.volumes.moves.requests import new_move, plan_new_move
from shoal.core.data.volumes.moves.steps import plan_failure
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.plan import NewId, Plan
from shoal.core.paths.reports import link_end_ids
from shoal.core.services.data_sources import has_one_slot, keeps_data, overlap
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.errors import ShoalError
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.objects import Node, Service, node_name
from shoal.model.states import Availability, NodeState, TaskState
from shoal.model.status.finding import Finding
from shoal.model.volumes.moves import MOVES, Move, Phase
from shoal.model.volumes.standby import STANDBYS

# seldom, since an attempt may stop the task for a moment
RETRY_NS = 10 * 60 * SECOND_NS
RECORD_KEPT_NS = 24 * 3600 * SECOND_NS


def plan_drains(view: SwarmView, new_id: NewId, now_ns: int, confinement: Confinement = UNCONFINED) -> Plan:
    """Plan one step: whatever it writes causes the next."""
    plan, moves = Plan(), list(MOVES.all(view).values())
    for move in moves:
        with confinement.to(move.id):
            _plan_end(plan, view, move, now_ns)
    for node in view.nodes():
        is_busy = any(move.source_id == node.id and not move.has_ended for move in moves)
        if not plan.actions and _is_drained(node) and node.status.state == NodeState.READY and not is_busy:
            _plan_node(plan, view, node, new_id, now_ns, confinement)
    return plan


def _plan_end(plan: Plan, view: SwarmView, move: Move, now_ns: int) -> None:
    """Cancel a move that is no longer needed and has stopped nothing yet, or forget one that is over."""
    is_needless = move.is_for_drain and not _is_drained(view.node(move.source_id))
    if is_needless and move.phase in (Phase.CHECKING, Phase.COPYING):
        (cancelled,) = plan_failure(view, move, "its node is no longer drained", now_ns)
        plan.add(cancelled, f"move {move.id}: cancelled")
    elif move.is_tidy and (move.ended_at_ns + RECORD_KEPT_NS <= now_ns or (is_needless and move.error)):
        plan.add(MOVES.remove(view, move.id), f"move {move.id}: forgotten")
    elif move.is_tidy:
        plan.wake(move.ended_at_ns + RECORD_KEPT_NS)


def _plan_node(plan: Plan, view: SwarmView, node: Node, new_id: NewId, now_ns: int, confinement: Confinement) -> None:
    """Begin a move for the first slot of a drained node that is due for one."""
    for task in sorted(view.tasks_of_node(node.id), key=lambda task: (task.service_id, -task.slot)):
        service = view.service(task.service_id)
        # from READY on, its node lists its volumes
        is_settled = task.is_wanted and TaskState.READY <= task.status.state <= TaskState.RUNNING
        with confinement.to(task.service_id):
            if service is None or not is_settled or not leaves_by_move(view, service, task.slot, node):
                continue
            earlier = [move for move in failed_drains(view, node) if (service.spec.name, task.slot) in move.slots]
            due_ns = max((_retry_at_ns(view, move) for move in earlier), default=0)
            if due_ns > now_ns:
                plan.wake(due_ns)
                continue
            move = attempt_to_move(view, service, task.slot, node, earlier, new_id(), now_ns)
            if move is not None:
                for action in plan_new_move(view, replace(move, is_for_drain=True)):
                    plan.add(action, f"move {move.id}: node {node.id} is drained")
                return


def _retry_at_ns(view: SwarmView, failed: Move) -> int:
    """A release that has come since may have removed the cause, such as a missing image."""
    services = filter(None, (view.service_named(name) for name, _ in failed.slots))
    updates = (service.update_status for service in services if service.update_status is not None)
    has_new_release = any(update.completed_at_ns > failed.started_at_ns for update in updates)
    return 0 if has_new_release and failed.is_tidy else failed.ended_at_ns + RETRY_NS


def attempt_to_move(
    view: SwarmView, service: Service, slot: int, node: Node, earlier: list[Move], move_id: str, now_ns: int
) -> Move | None:
    """Return a move to the best node that can take a slot, or a failed one that says why none can; None: not yet."""
    tried = {move.target_id for move in earlier}
    homes = Homes(view)
    companions = Companions(view, homes)
    # a proxy and its sites move one after the other, and may be in different stacks
    gone_to = {homes.node_of(companion) for companion in companions.group_of(service)} - {"", node.id}
    preferred = gone_to or companions.preferred_nodes(service)
    own = [name for name in carried_data(service, slot) if has_volume(view, node, name)]
    copies = (each for each in STANDBYS.all(view).values() if each.node_id == node.id)
    standby_ids = {each.standby_id for each in copies if overlap(own, each.sources)}
    with_broken_paths = link_end_ids(view)
    # by their data, since the task of a slot that has just moved may have no node yet
    slots = {task.slot for task in view.tasks_of_service(service.id) if task.is_wanted}
    replicas = Counter(homes.node_of(service, each) for each in slots)

    def rank(target: Node) -> tuple[int | str, ...]:
        load = sum(task.is_wanted for task in view.tasks_of_node(target.id))
        return (
            target.status.state != NodeState.READY,
            target.id in tried,
            target.id not in preferred,
            target.id in with_broken_paths,
            replicas[target.id],
            target.id not in standby_ids,
            load,
            target.id,
        )

    targets = sorted(drain_targets(view, service, slot, node), key=rank)
    if not targets or not own or not keeps_data(service.spec):
        return None
    # after a failure, each group goes by itself, so that the one which has caused it holds up no other
    if not earlier and (beside := _rest_of_stack(view, service, node)):
        for target in targets:
            with contextlib.suppress(ShoalError):
                return new_move(view, move_id, own[0], node, target, now_ns, beside)
    errors = []
    for target in targets:
        try:
            return new_move(view, move_id, own[0], node, target, now_ns)
        except ShoalError as error:
            errors.append(error.message)
    if any(target.status.state not in (NodeState.READY, NodeState.DOWN) for target in targets):
        return None  # every node is in this state for a moment after a change of the leader
    group = group_of(view, own, node.id)
    return Move(
        id=move_id,
        volumes=tuple(name for name in group.volumes if has_volume(view, node, name)),
        source_id=node.id,
        target_id=targets[0].id,
        started_at_ns=now_ns,
        slots=group.slots,
        phase=Phase.FAILED,
        ended_at_ns=now_ns,
        error=errors[0],
        is_tidy=True,
    )


def _rest_of_stack(view: SwarmView, service: Service, node: Node) -> list[str]:
    """Return the data that a drain moves for the other services of a stack.

    Replicas that each have their own data go one at a time, so that the others can serve.
    """
    stack, names = stack_label(service.spec), []
    if not stack or has_members(service):
        return []
    for task in view.tasks_of_node(node.id):
        other = view.service(task.service_id)
        if other is None or other.id == service.id or stack_label(other.spec) != stack or not task.is_wanted:
            continue
        takes_turns = not has_one_slot(other.spec) and carried_data(other, 1) != carried_data(other, 2)
        if (
            not takes_turns
            and not has_members(other)
            and keeps_data(other.spec)
            and leaves_by_move(view, other, task.slot, node)
        ):
            names += [name for name in carried_data(other, task.slot) if has_volume(view, node, name)]
    return names


def failed_drains(view: SwarmView, node: Node) -> list[Move]:
    """Return the moves that should have emptied a node."""
    return [move for move in MOVES.all(view).values() if move.is_for_drain and move.source_id == node.id and move.error]


def drain_findings(view: SwarmView) -> Iterator[Finding]:
    """Yield a finding for each volume that a drain has failed to move."""
    for node in filter(_is_drained, view.nodes()):
        name = node_name(node, node.id)
        for move in failed_drains(view, node):
            yield causes.FAILED_MOVE.about(
                move.volumes[0],
                move.ended_at_ns,
                node=name,
                node_id=node.id,
                reference=node_reference(view, node),
                why=move.error,
                services=dict.fromkeys(service for service, _ in move.slots),
            )


def _is_drained(node: Node | None) -> bool:
    return node is not None and node.spec.availability == Availability.DRAIN
