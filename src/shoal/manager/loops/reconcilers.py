"""The leader loops: orchestrator, allocator, scheduler, reaper and others. Each applies a plan from `core`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from functools import cache, partial

from shoal.core.allocate.attachments import is_attachment
from shoal.core.allocate.plan import (
    Claims,
    Networks,
    dynamic_ports_of,
    is_allocated,
    leaves_address,
    plan_service,
    plan_tasks,
    report_shortage,
)
from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.confinement import Confinement, may_hold
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.kept_from_pruning import awaits_inheritance
from shoal.core.data.volumes.moves.placement import lingering_nodes
from shoal.core.data.volumes.ordering import has_ordered_slots
from shoal.core.data.volumes.records import plan_records, update_bindings
from shoal.core.dispatch.cut_off_tasks import CutOffs
from shoal.core.dispatch.ingress import awaits_health
from shoal.core.floating_address.job import on_holder
from shoal.core.images.pins import with_known_images
from shoal.core.members.guard import MajorityGuard
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate import global_, jobs, replicated
from shoal.core.orchestrate.plan import NewId
from shoal.core.orchestrate.plan import Plan as OrchestrationPlan
from shoal.core.orchestrate.ports.awaited_ports import with_awaited_ports
from shoal.core.orchestrate.ports.route_ports import routed_revisions
from shoal.core.orchestrate.reap import plan_reaping
from shoal.core.orchestrate.restart import plan_orphans
from shoal.core.orchestrate.scheduled import for_stored_service, nodes_for_run
from shoal.core.orchestrate.slots import is_node_gone, waits_for_lost_node
from shoal.core.orchestrate.update_context import NO_LOOKUPS, Lookups
from shoal.core.paths.reports import PATH_REPORTS
from shoal.core.placement.filters import takes_tasks
from shoal.core.placement.nodes import survey
from shoal.core.schedule.crowding import find_crowded_out
from shoal.core.schedule.data_placement import DataPlacement
from shoal.core.schedule.dependencies import health_wait
from shoal.core.schedule.handover import Handover, plan_handover
from shoal.core.schedule.plan import ends_of_waits_ns, hold_back, plan_placement
from shoal.core.schedule.predecessor_capacity import fits_instead, plan_takeovers
from shoal.core.schedule.successors import Successors
from shoal.core.services.data_sources import keeps_data
from shoal.core.services.defaults import is_job, is_replicated, task_history_limit
from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS
from shoal.manager.control.rollback_target import rollback_target
from shoal.manager.lookup import ingress_network
from shoal.manager.loops.service_waits import awaits_dependency, awaits_finishing_job, awaits_other_services, is_waiting
from shoal.manager.loops.snapshot_waits import SnapshotWaits, concerns_orchestrator
from shoal.manager.reconciler import ALL, Reconciler, ReconcileResult
from shoal.model.base import replace
from shoal.model.members import MEMBERS, PRIMARIES
from shoal.model.objects import Network, Node, Record, Revision, Service, Task
from shoal.model.specs import Resources
from shoal.model.states import Availability, TaskState
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.records import DATA_RECORDS, NODE_STAMPS, REPLACEABLE_DATA
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View

# task states, besides the final ones, that the orchestrator may have to react to
_MARKS = (TaskState.ASSIGNED, TaskState.READY, TaskState.RUNNING)


def orchestrator(
    store: Store, clock: Clock, new_id: NewId, gets_traffic: Callable[[str], bool] = NO_LOOKUPS.gets_traffic
) -> Reconciler:
    """Keep the tasks of every service in line with its spec.

    A plan examines all tasks of a service. When a thousand tasks start one by one, planning after each would be
    quadratic, so the last plan also tells whether the progress of tasks matters to the next one.
    """
    # services whose next plan doesn't depend on the progress of their tasks; all are planned when the loop starts
    ignores_progress: set[str] = set()
    # resources of nodes whose tasks are known to fit, to avoid adding up the reservations again
    known_to_fit: dict[str, Resources] = {}
    # services whose last plan was made while they waited for another service, a node or a snapshot
    waiting: dict[str, None] = {}
    snapshot_waits = SnapshotWaits()

    def keys_of_change(view: View, change: Change) -> Iterable[str]:
        keys = _affected_services(view, change, ignores_progress, known_to_fit)
        return (*keys, *waiting) if waiting and _may_end_a_wait(change) else keys

    def plan(view: View, keys: Iterable[str], now_ns: int) -> dict[str, ReconcileResult]:
        nodes = {node.id: node for node in view.find(Node)}
        confinement = Confinement()
        crowded_out = _find_crowded_out(view, nodes.values(), known_to_fit, confinement)
        drained = [node for node in nodes.values() if node.spec.availability == Availability.DRAIN]
        leaving = [node for node in nodes.values() if shutdown_stage(node) and not is_node_gone(node)]
        shared = Lookups(gets_traffic=gets_traffic, cut_off_tasks=cache(lambda: CutOffs(view).of_tasks))
        results: dict[str, ReconcileResult] = {}
        for key in keys:
            if end_ns := snapshot_waits.end_ns(view, key, now_ns):
                results[key], waiting[key] = ReconcileResult(wake_at_ns=end_ns), None
                continue
            service = view.service(key)
            lingering = lingering_nodes(view, service, drained) if service and drained else {}
            handover = plan_handover(view, service, leaving, now_ns) if service and leaving else Handover()
            seen = nodes | lingering | handover.drained if lingering or handover.drained else nodes
            evicted = crowded_out | handover.evicted_ids
            results[key], depends_on_progress = _orchestrate(view, key, seen, now_ns, new_id, evicted, shared)
            (ignores_progress.discard if depends_on_progress else ignores_progress.add)(key)
            waiting.pop(key, None)
            if lingering or leaving or is_waiting(view, key, now_ns):
                waiting[key] = None
        return results | {ALL: ReconcileResult(errors=confinement.errors)}

    return Reconciler(
        name="orchestrator",
        store=store,
        clock=clock,
        kinds=("service", "task", "node", "record"),
        only=concerns_orchestrator,
        keys_of_change=keys_of_change,
        all_keys=_services_and_orphans,
        plan=plan,
    )


def _affected_services(
    view: View, change: Change, ignores_progress: set[str], known_to_fit: dict[str, Resources]
) -> Iterable[str]:
    value = change.new or change.old
    if isinstance(value, Service):
        return (value.id,)
    if isinstance(value, Task):
        matters = _matters_to_orchestrator if value.service_id in ignores_progress else _may_end_a_wait
        return (value.service_id,) if matters(change) or _is_placed_on_changed_node(view, change) else ()
    if isinstance(value, Node) and _node_matters(change):
        keys = _services_of_node(view, value)
        if _is_roll_call(change) and known_to_fit.get(value.id) == value.description.resources:
            return [key for key in keys if key not in ignores_progress or not _is_replicated(view, key)]
        return keys
    return ()


def _may_end_a_wait(change: Change) -> bool:
    return change.kind != "task" or _matters_to_orchestrator(change) or _is_progress(change)


def _matters_to_orchestrator(change: Change) -> bool:
    """Return whether a task was created, removed or finished, or has a new desired state: this affects all plans."""
    old, new = change.old, change.new
    if not isinstance(old, Task) or not isinstance(new, Task):
        return True
    return (
        old.desired_state != new.desired_state
        or old.pulled != new.pulled
        or old.status.unready_because != new.status.unready_because
        or old.status.is_provisional != new.status.is_provisional
        or old.status.primary_claim != new.status.primary_claim
        or old.status.state < TaskState.COMPLETE <= new.status.state
    )


def _is_placed_on_changed_node(view: View, change: Change) -> bool:
    """Return whether a task's node may have changed while its placement was being written.

    That change, such as the node's death, has then woken only the services that were there before.
    """
    old, new = change.old, change.new
    if not isinstance(old, Task) or not isinstance(new, Task) or old.node_id == new.node_id:
        return False
    node = view.node(new.node_id)
    return node is None or node.meta.version > new.meta.created_version


def _is_progress(change: Change) -> bool:
    """Return whether a task has advanced or lacks resources, which matters only to plans that wait for it."""
    old, new = change.old, change.new
    if not isinstance(old, Task) or not isinstance(new, Task):
        return False
    return (
        any(old.status.state < mark <= new.status.state for mark in _MARKS)
        or awaits_health(new) > awaits_health(old)
        or (old.status.listening_ports, old.status.bad_page) != (new.status.listening_ports, new.status.bad_page)
        or (
            new.status.state <= TaskState.PENDING
            and old.status != new.status
            and bool(old.status.err or new.status.err)
        )
    )


def _node_matters(change: Change) -> bool:
    """Return whether anything about a node has changed. Plans read too much of it to list the fields here."""
    old, new = change.old, change.new
    return not isinstance(old, Node) or not isinstance(new, Node) or replace(old, meta=new.meta) != new


def _is_roll_call(change: Change) -> bool:
    """Return whether a new leader has only begun or ceased to expect a node, which leaves its tasks where they are."""
    old, new = change.old, change.new
    if not isinstance(old, Node) or not isinstance(new, Node) or is_node_gone(old) or is_node_gone(new):
        return False
    if shutdown_stage(old) or shutdown_stage(new):
        return False
    return old.status.address == new.status.address and replace(old, meta=new.meta, status=new.status) == new


def _is_replicated(view: View, service_id: str) -> bool:
    service = view.service(service_id)
    return service is not None and is_replicated(service.spec)


def _services_of_node(view: View, node: Node) -> list[str]:
    """Return the services affected by a change of a node: those with tasks on it, and all global ones."""
    keys = {task.service_id: None for task in view.tasks_of_node(node.id)}
    keys.update({service.id: None for service in view.find(Service) if not is_replicated(service.spec)})
    return list(keys)


def _services_and_orphans(view: View) -> list[str]:
    keys = {service.id: None for service in view.find(Service)}
    keys.update({task.service_id: None for task in view.find(Task)})
    return list(keys)


def _find_crowded_out(
    view: View, nodes: Iterable[Node], known_to_fit: dict[str, Resources], confinement: Confinement
) -> set[str]:
    """Return the tasks that no longer fit on their nodes. Paused nodes keep their tasks, as in Docker."""
    crowded_out: set[str] = set()
    for node in nodes:
        resources = node.description.resources
        if known_to_fit.get(node.id) == resources or not takes_tasks(node):
            continue
        with confinement.to(node.id):
            found = find_crowded_out(node, view)
            crowded_out |= found
            if found:
                known_to_fit.pop(node.id, None)
            else:
                known_to_fit[node.id] = resources
    return crowded_out


def _orchestrate(
    view: View,
    service_id: str,
    nodes: dict[str, Node],
    now_ns: int,
    new_id: NewId,
    crowded_out: Collection[str],
    shared: Lookups,
) -> tuple[ReconcileResult, bool]:
    """Plan the tasks of a service; also return whether the next plan depends on the progress of its tasks."""
    service = view.get(Service, service_id)
    if service is None:
        gone, tasks = OrchestrationPlan(), view.tasks_of_service(service_id)
        plan_orphans(gone, tasks, nodes, now_ns)
        for task in tasks:
            if is_attachment(task) and task.node_id in nodes:
                continue  # attachments are removed by their nodes
            gone.desire(task, TaskState.REMOVE, "its service is gone")
        return ReconcileResult(actions=gone.actions, why=gone.why), True
    if service.run_node_ids is not None:
        nodes = nodes_for_run(service, nodes)
    if service.kept_run is None:
        return _plan_tasks(view, service, nodes, now_ns, new_id, crowded_out, shared)
    if view.revision(service.id, service.kept_run.spec_version) is None:
        return ReconcileResult(), True  # the run had no tasks, or they would have kept its revision
    result, depends_on_progress = _plan_tasks(view, service.as_running, nodes, now_ns, new_id, crowded_out, shared)
    return replace(result, actions=for_stored_service(result.actions, service)), depends_on_progress


def _plan_tasks(
    view: View,
    service: Service,
    nodes: dict[str, Node],
    now_ns: int,
    new_id: NewId,
    crowded_out: Collection[str],
    shared: Lookups,
) -> tuple[ReconcileResult, bool]:
    tasks = view.tasks_of_service(service.id)
    guard = MajorityGuard(view, service) if has_members(service) or any(task.kept_because for task in tasks) else None
    if service.awaits_start:
        result = OrchestrationPlan()
        plan_orphans(result, tasks, nodes, now_ns)
    elif is_job(service.spec):
        result = jobs.plan(service, tasks, nodes, view.revision_of, now_ns, new_id, crowded_out)
        result.actions = on_holder(view, service, result.actions)
    else:
        in_order = has_ordered_slots(service, view.cluster())
        plan = partial(replicated.plan, in_order=in_order, guard=guard) if is_replicated(service.spec) else global_.plan
        waits = awaits_dependency(view, service, now_ns)

        def has_capacity(task: Task, leaving: Task) -> bool:
            if waits:
                return False  # it waits for a dependency: stopping another task would not help
            if task.status.state == TaskState.NEW:
                return leaves_address(leaving, task.status.err, lambda id_: view.get(Network, id_))
            node = nodes.get(leaving.node_id)
            return fits_instead(task, leaving, node, view, now_ns)

        lookups = replace(
            shared,
            rollback_target=partial(rollback_target, view, service, now_ns),
            revision=partial(view.revision, service.id),
            fits_instead=has_capacity,
            waits_for_lost_node=partial(waits_for_lost_node, view),
            awaits_finishing_job=cache(partial(awaits_finishing_job, view, service)),
            awaits_other_services=cache(partial(awaits_other_services, view, service, now_ns)),
        )
        result = plan(service, tasks, nodes, view.revision_of, now_ns, new_id, lookups, crowded_out, waits)
        if result.actions:
            actions = with_awaited_ports(result.actions, service, tasks, routed_revisions(view, service))
            result.actions = with_known_images(actions, service, tasks, view.revision_of)
        if (until_ns := health_wait(service, view).until_ns) > now_ns:
            result.wake(until_ns)
    if guard is not None:
        result.actions, result.depends_on_progress = [*guard.actions(), *result.actions], True
        if guard.kept:
            # a backup that pauses a member ends without a change of any task
            result.wake(now_ns + SECOND_NS)
    why = [f"{service.spec.name}: {reason}" for reason in result.why]
    return ReconcileResult(actions=result.actions, wake_at_ns=result.wake_at_ns, why=why), result.depends_on_progress


def networks_of(view: View) -> Networks:
    """Return the networks in the form needed for allocation."""
    return Networks(lambda id_: view.get(Network, id_), ingress_network(view), view)


def allocator(store: Store, clock: Clock) -> Reconciler:
    """Assign ports and addresses to services and new tasks."""
    # services whose last plan found them without a port or an address; all are planned when the loop starts
    missing: dict[str, None] = {}

    def plan(view: View, keys: Iterable[str], now_ns: int) -> dict[str, ReconcileResult]:
        successors = (task.service_id for task in view.unassigned_tasks(TaskState.NEW) if task.pull_node_id)
        wanted = dict.fromkeys((*successors, *keys))
        networks = networks_of(view)
        if ALL in wanted:
            # something was released: services and tasks waiting for an address or port may get it now
            wanted.pop(ALL)
            wanted.update(waiting_services(view))
        claims, results = Claims(view), {}
        for key in wanted:
            # planning keys apart isn't enough, since successors are part of every plan
            confinement = Confinement()
            with confinement.to(key):
                if (service := view.service(key)) is None or is_allocated(service, networks):
                    missing.pop(key, None)
                else:
                    missing[key] = None
                results[key] = _allocate(view, key, networks, claims, now_ns)
            results.setdefault(key, ReconcileResult(errors=confinement.errors))
        return results

    def waiting_services(view: View) -> dict[str, None]:
        return missing | {task.service_id: None for task in view.unassigned_tasks(TaskState.NEW)}

    return Reconciler(
        name="allocator",
        store=store,
        clock=clock,
        kinds=("service", "task", "network", "node"),
        only=lambda change: change.kind != "service" or bool(_keys_to_allocate(store.view, change)),
        keys_of_change=_keys_to_allocate,
        all_keys=_services_and_orphans,
        plan=plan,
        parts_of_all=waiting_services,
    )


def _keys_to_allocate(view: View, change: Change) -> Iterable[str]:
    new = change.new
    if isinstance(new, Service):
        return (new.id,) if change.old is not None or not is_allocated(new, networks_of(view)) else ()
    if isinstance(new, Task) and new.status.state == TaskState.NEW:
        return (new.service_id,)
    ended = isinstance(new, Task) and new.status.state.is_terminal
    if change.kind == "network":
        return (ALL, *(each.id for each in view.services() if not is_allocated(each, networks_of(view))))
    if isinstance(task := new or change.old, Task) and (ended or new is None):
        return (ALL, task.service_id)
    if new is None:
        return (ALL, *_services_and_orphans(view)) if change.kind == "node" else (ALL,)
    # the last task behind a virtual address of an earlier revision may have gone
    if isinstance(new, Node):
        return {task.service_id: None for task in view.tasks_of_node(new.id)} if is_node_gone(new) else ()
    return (new.service_id,) if isinstance(new, Task) and not new.is_wanted else ()


def _successors_first(tasks: Iterable[Task]) -> list[Task]:
    """Sort waiting tasks so that an address or room goes to the successor for which a task has given it up."""
    return sorted(tasks, key=lambda task: not task.pull_node_id)


def _allocate(view: View, service_id: str, networks: Networks, claims: Claims, now_ns: int) -> ReconcileResult:
    service = view.get(Service, service_id)
    if service is None:
        return ReconcileResult()
    name = service.spec.name
    waiting = _successors_first(
        task for task in view.tasks_of_service(service_id) if task.status.state == TaskState.NEW and task.is_wanted
    )
    allocation = plan_service(service, networks, claims)
    if allocation.patch is not None:
        return ReconcileResult(actions=(allocation.patch,), why=(f"{name}: ports and addresses",))
    if allocation.lacks:
        reports = report_shortage(waiting, allocation.lacks, now_ns)
        return ReconcileResult(actions=reports, why=(f"{name}: {allocation.lacks}",) if reports else ())
    earlier = dynamic_ports_of(view.tasks_of_service(service_id)) if waiting else ()
    actions = plan_tasks(waiting, service, lambda task: view.revision_of(task).spec, networks, claims, now_ns, earlier)
    return ReconcileResult(actions=actions, why=(f"{name}: {len(actions)} tasks allocated",) if actions else ())


def scheduler(store: Store, clock: Clock) -> Reconciler:
    """Assign a node to every pending task, or record why that is impossible."""

    def keys_of_change(_view: View, change: Change) -> Iterable[str]:
        new = change.new
        if isinstance(new, Task) and isinstance(change.old, Task) and not _is_pending(new):
            # the steps of a start are the bulk of all changes, and mean nothing to other tasks
            is_step = change.old.desired_state == new.desired_state and new.status.state < TaskState.RUNNING
            return () if is_step and not awaits_health(new) else (ALL,)
        if isinstance(record := new or change.old, Record):
            return (
                (ALL,)
                if record.topic
                in (
                    MOVES.topic,
                    MEMBERS.topic,
                    PRIMARIES.topic,
                    DATA_RECORDS.topic,
                    REPLACEABLE_DATA.topic,
                    PATH_REPORTS.topic,
                )
                else ()
            )
        return (ALL,) if change.kind != "node" or _node_matters(change) else ()

    def plan(view: View, keys: Iterable[str], now_ns: int) -> dict[str, ReconcileResult]:
        results = dict.fromkeys(keys, ReconcileResult())
        pending = [task for task in _pending_tasks(view) if ALL in results or task.service_id in results]
        if not pending:
            return results
        confinement = Confinement()
        infos = survey(view.find(Node), view, now_ns, confinement=confinement)
        free, held = hold_back(pending, view, now_ns)
        successors = Successors(pending, infos, view, now_ns)
        data_placement = DataPlacement(view, infos, now_ns)
        data_placement.decide(free)
        patches = [*data_placement.patches, *plan_placement(data_placement.others, infos, view, now_ns, successors)]
        patches = [*plan_takeovers([*data_placement.crowded, *data_placement.others], patches, view, now_ns), *held]
        why = [f"task {patch.id}: node {patch.node_id}" for patch in patches]
        wake_at_ns = min(
            filter(None, (data_placement.wake_at_ns, *ends_of_waits_ns(pending, view, now_ns))), default=None
        )
        # one key carries the plan, but the wait that ends may be that of any
        waking = ReconcileResult(wake_at_ns=wake_at_ns)
        actions = [*data_placement.with_bindings(patches), *successors.plan_rebalancing(free, patches)]
        decided = replace(waking, actions=actions, why=why, errors=confinement.errors)
        return dict.fromkeys(results, waking) | {ALL if ALL in results else min(results): decided}

    return Reconciler(
        name="scheduler",
        store=store,
        clock=clock,
        kinds=("task", "node", "service", "cluster", "record"),
        only=lambda change: change.kind != "service" or any(store.view.unassigned_tasks(TaskState.PENDING)),
        keys_of_change=keys_of_change,
        plan=plan,
        services_planned=lambda view: len({task.service_id for task in view.unassigned_tasks(TaskState.PENDING)}),
        parts_of_all=lambda view: {task.service_id: None for task in _pending_tasks(view)},
    )


def _pending_tasks(view: View) -> list[Task]:
    return _successors_first(filter(_is_pending, view.unassigned_tasks(TaskState.PENDING)))


def home_recorder(store: Store, clock: Clock) -> Reconciler:
    """Keep the records of data up to date. A key is a service, or stands for all data."""
    all_data = "data"

    def keys_of_change(view: View, change: Change) -> Iterable[str]:
        value = change.new or change.old
        if isinstance(value, Record):
            return (all_data,) if value.topic == NODE_STAMPS.topic else ()
        if change.kind == "cluster":
            return all_keys(view)
        if isinstance(change.new, Service):
            return (change.id,)
        if isinstance(value, Node) and _node_matters(change):
            return (all_data, *(task.service_id for task in view.tasks_of_node(value.id) if _keeps_data(view, task)))
        if not isinstance(value, Task):
            return ()
        # a provisional binding lapses with its task, which may take the last revision with that source along
        if change.new is None and DATA_RECORDS.keys_mentioning(view, value.id):
            return (all_data, value.service_id)
        return (value.service_id,) if _keeps_data(view, value) else ()

    def all_keys(view: View) -> Iterable[str]:
        revisions = (each for each in view.find(Revision) if may_hold(keeps_data, each.spec))
        return dict.fromkeys((all_data, *(each.service_id for each in revisions)))

    def plan(view: View, keys: Iterable[str], _now_ns: int) -> dict[str, ReconcileResult]:
        # one result for all, since several services may write to one record
        keys = tuple(keys)
        actions = plan_records(view, keys, of_all_data=all_data in keys)
        return {ALL: ReconcileResult(actions=actions, why=["records of data have changed"] if actions else [])}

    return Reconciler(
        name="home recorder",
        store=store,
        clock=clock,
        kinds=("task", "node", "record", "service", "cluster"),
        only=lambda change: (
            change.kind != "service" or (isinstance(change.old, Service) and may_hold(keeps_data, change.old.spec))
        ),
        keys_of_change=keys_of_change,
        all_keys=all_keys,
        plan=plan,
    )


def _keeps_data(view: View, task: Task) -> bool:
    revision = view.revision(task.service_id, task.spec_version)
    return revision is not None and keeps_data(revision.spec)


def _is_pending(task: Task) -> bool:
    return task.status.state == TaskState.PENDING and task.is_wanted


def reaper(store: Store, clock: Clock) -> Reconciler:
    """Delete old tasks beyond the history limit, and removed tasks that have stopped."""
    # services whose tasks have yet to make their bindings firm
    unrecorded: dict[str, None] = {}

    def keys_of_change(view: View, change: Change) -> Iterable[str]:
        old, new = change.old, change.new
        if isinstance(new, Task):
            # a new task may push an old one out of the history
            matters = old is None or new.desired_state > TaskState.RUNNING or new.inherited_volumes
            return (new.service_id,) if matters else ()
        if change.kind in ("node", "record"):
            return tuple(unrecorded)
        if change.kind == "cluster":
            return _services_and_orphans(view)
        return (change.id,) if change.kind == "service" and old is not None else ()

    def plan(view: View, keys: Iterable[str], _now_ns: int) -> dict[str, ReconcileResult]:
        limit, catalog = task_history_limit(view.cluster()), Catalog(view)
        results: dict[str, ReconcileResult] = {}
        for key in keys:
            removals = plan_reaping(view.get(Service, key), view.tasks_of_service(key), limit, view.revision_of)
            unrecorded.pop(key, None)
            if removals and (sources := update_bindings(view, catalog, key)) and catalog.plan(sources):
                removals, unrecorded[key] = (), None
            if removals and any(map(awaits_inheritance, view.tasks_of_service(key))):
                removals = ()
            results[key] = ReconcileResult(
                actions=removals, why=[f"task {removal.id}: deleted" for removal in removals]
            )
        return results

    return Reconciler(
        name="reaper",
        store=store,
        clock=clock,
        kinds=("task", "service", "node", "cluster", "record"),
        only=lambda change: change.kind != "service" or bool(store.view.tasks_of_service(change.id)),
        keys_of_change=keys_of_change,
        all_keys=_services_and_orphans,
        plan=plan,
    )
