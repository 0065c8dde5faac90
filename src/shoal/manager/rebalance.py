"""Spreads replicated services evenly (shoal.rebalance=auto, `shoal service rebalance`), moving one task at a time."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from functools import partial

from shoal.core.confinement import Confinement, may_hold
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.homes import Homes
from shoal.core.dispatch.cut_off_tasks import CutOffs
from shoal.core.images.pins import with_known_images
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.plan import NewId
from shoal.core.orchestrate.ports.awaited_ports import with_awaited_ports
from shoal.core.orchestrate.rebalance import is_rebalanced, move_task, next_move_at_ns, unmet_requirements
from shoal.core.placement.filters import takes_tasks
from shoal.core.placement.nodes import survey
from shoal.core.placement.requests import request_for
from shoal.core.schedule.rebalance import GAP_LEAST, Move, plan_moves
from shoal.core.services.data_sources import keeps_data
from shoal.core.services.defaults import is_replicated
from shoal.core.services.stateful import is_sole_writer_elsewhere
from shoal.errors import InvalidArgument
from shoal.lib.clock import Clock
from shoal.manager.reconciler import Reconciler, ReconcileResult, each_key
from shoal.model.actions import PatchService
from shoal.model.base import Struct
from shoal.model.objects import Node, Service, Task
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View

# limit for previews; a service that needs more moves continues after these
MAX_MOVES_SHOWN = 1_000


class Proposal(Struct):
    """The planned moves in order, or the reason why nothing can move now."""

    moves: tuple[Move, ...] = ()
    obstacle: str = ""


def rebalancer(store: Store, clock: Clock, new_id: NewId) -> Reconciler:
    """Move tasks of unevenly spread services."""

    def keys_of_change(view: View, change: Change) -> Iterable[str]:
        value = change.new
        if isinstance(value, Node):
            return [service.id for service in view.find(Service) if may_hold(is_rebalanced, service)]
        service_id = value.service_id if isinstance(value, Task) else change.id if change.kind == "service" else ""
        service = view.get(Service, service_id)
        return (service_id,) if service is not None and is_rebalanced(service) else ()

    return Reconciler(
        name="rebalancer",
        store=store,
        clock=clock,
        kinds=("service", "task", "node"),
        only=lambda change: bool(keys_of_change(store.view, change)),
        keys_of_change=keys_of_change,
        all_keys=lambda view: [service.id for service in view.find(Service) if may_hold(is_rebalanced, service)],
        plan=each_key(partial(_plan_move, new_id=new_id)),
    )


def _plan_move(view: View, service_id: str, now_ns: int, new_id: NewId) -> ReconcileResult:
    service = view.get(Service, service_id)
    if service is None or not is_rebalanced(service):
        return ReconcileResult()
    proposal = propose(view, service, now_ns, limit=1)
    if proposal.obstacle and not _stays_with_data(view, service):
        return ReconcileResult()
    if not proposal.moves:
        done = PatchService(id=service.id, spec_version=service.spec_version, rebalancing=False)
        return (
            ReconcileResult(actions=(done,), why=(f"{service.spec.name}: evenly spread",))
            if service.rebalancing
            else ReconcileResult()
        )
    may_begin_at_ns = next_move_at_ns(view.tasks_of_service(service_id))
    if may_begin_at_ns > now_ns:
        return ReconcileResult(wake_at_ns=may_begin_at_ns)
    move = proposal.moves[0]
    task = view.get(Task, move.task_id)
    assert task is not None, "the plan was made from this view"
    why = f"{service.spec.name}: slot {move.slot} moves to node {move.to_node_id}: {move.why}"
    moving = with_known_images([move_task(task, move.to_node_id, new_id, now_ns)], service, [task], view.revision_of)
    return ReconcileResult(actions=with_awaited_ports(moving, service, [task], view.revision_of), why=(why,))


def _stays_with_data(view: View, service: Service) -> bool:
    return (
        has_members(service)
        or keeps_data(service.spec)
        or is_sole_writer_elsewhere(service.spec)
        or Homes(view).of_reader(service.spec, service.id, 1) is not None
        or bool(Companions(view, Homes(view)).group_of(service))
    )


def propose(view: View, service: Service, now_ns: int, limit: int = MAX_MOVES_SHOWN) -> Proposal:
    """Plan the moves that would spread a replicated service evenly."""
    if has_members(service):
        return Proposal(obstacle="the members of a quorum stay on their nodes")
    if _stays_with_data(view, service):
        return Proposal(obstacle="its tasks stay with their volumes and bind mounts")
    nodes = {node.id: node for node in view.find(Node)}
    tasks, obstacle = unmet_requirements(service, view.tasks_of_service(service.id), nodes, view.revision_of)
    if obstacle or not tasks:
        return Proposal(obstacle=obstacle)
    request = request_for(tasks[0], view.revision_of(tasks[0]), service)
    counts = Counter(task.node_id for task in tasks)
    cut_off_ids = CutOffs(view).worst_nodes_for(service.spec)
    open_nodes = [node for node in nodes.values() if takes_tasks(node) and node.id not in cut_off_ids]
    gap = max(counts.values()) - min((counts[node.id] for node in open_nodes), default=0)
    if gap < GAP_LEAST and not request.spread:
        # the common case: skip the expensive survey of all nodes
        return Proposal()
    # the scheduler reports the load that can't be counted
    infos = survey(open_nodes, view, now_ns, confinement=Confinement())
    return Proposal(moves=tuple(plan_moves(tasks, request, infos, limit)))


def order_rebalancing(service: Service) -> PatchService:
    """Return the action that requests a one-time rebalancing.

    Raises:
        InvalidArgument: the service is not replicated.
    """
    check_replicated(service)
    return PatchService(id=service.id, spec_version=service.spec_version, rebalancing=True)


def check_replicated(service: Service) -> None:
    """Raise InvalidArgument if a service's tasks can't move because it is global or a job."""
    if not is_replicated(service.spec):
        raise InvalidArgument(
            f"service {service.spec.name} is not replicated: only tasks of replicated services can move"
        )
