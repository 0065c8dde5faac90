"""Spreads replicated services evenly (shoal.rebalance=auto, `shoal service rebalance`), moving one task at a time."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.confinement import may_hold
from shoal.core.images.pins import with_known_images
from shoal.core.orchestrate.plan import NewId
from shoal.core.orchestrate.ports.awaited_ports import with_awaited_ports
from shoal.core.orchestrate.rebalance import is_rebalanced, move_task, next_move_at_ns
from shoal.core.schedule.proposals import Proposals
from shoal.core.services.defaults import is_replicated
from shoal.errors import InvalidArgument
from shoal.lib.clock import Clock
from shoal.manager.reconciler import Reconciler, ReconcileResult
from shoal.model.actions import PatchService
from shoal.model.objects import Node, Service, Task
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View


def rebalancer(store: Store, clock: Clock, new_id: NewId) -> Reconciler:
    """Move tasks of unevenly spread services."""

    def keys_of_change(view: View, change: Change) -> Iterable[str]:
        value = change.new
        if isinstance(value, Node):
            return [service.id for service in view.find(Service) if may_hold(is_rebalanced, service)]
        service_id = value.service_id if isinstance(value, Task) else change.id if change.kind == "service" else ""
        service = view.get(Service, service_id)
        return (service_id,) if service is not None and is_rebalanced(service) else ()

    def plan(view: View, keys: Iterable[str], now_ns: int) -> dict[str, ReconcileResult]:
        proposals = Proposals(view, now_ns)
        return {key: _plan_move(view, key, proposals, now_ns, new_id) for key in keys}

    return Reconciler(
        name="rebalancer",
        store=store,
        clock=clock,
        kinds=("service", "task", "node"),
        only=lambda change: bool(keys_of_change(store.view, change)),
        keys_of_change=keys_of_change,
        all_keys=lambda view: [service.id for service in view.find(Service) if may_hold(is_rebalanced, service)],
        plan=plan,
    )


def _plan_move(view: View, service_id: str, proposals: Proposals, now_ns: int, new_id: NewId) -> ReconcileResult:
    service = view.get(Service, service_id)
    if service is None or not is_rebalanced(service):
        return ReconcileResult()
    proposal = proposals.of(service, limit=1)
    if proposal.is_for_now:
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
    creation = move_task(service, task, move.to_node_id, new_id, now_ns)
    moving = with_known_images([creation], service, [task], view.revision_of)
    return ReconcileResult(actions=with_awaited_ports(moving, service, [task], view.revision_of), why=(why,))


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
