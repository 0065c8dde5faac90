"""What the steps of a move write to the store.

The source has the data until one entry says DONE and gives the slots their new home. Between STOPPING and that entry,
or the one that says FAILED, the scheduler places no task that uses the volumes (`placement.py`).
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.dead_pools import has_dead_pool
from shoal.core.data.members.restored import plan_seed
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import must_finish, tasks_of_move
from shoal.core.data.volumes.moves.outdated import last_rank
from shoal.core.data.volumes.records import overriding_binding
from shoal.core.data.volumes.sharing import memory_volumes
from shoal.core.images.pins import with_known_images
from shoal.core.members.quorum import interrupting
from shoal.core.orchestrate.plan import NewId, new_task
from shoal.core.orchestrate.ports.awaited_ports import exposed_ports_of
from shoal.core.orchestrate.slots import age_key, is_dirty
from shoal.core.services.data_sources import (
    all_mounts,
    bound_folder,
    driver_of,
    has_slots,
    is_folder,
    is_part_of,
    keeps_data,
    overlap,
    sources_of,
)
from shoal.core.services.label_proxies import is_label_proxy, is_site
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.silent_nodes import may_be_blip
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.model.actions import Action, Create, PatchTask
from shoal.model.backups import BACKUPS, BESIDE_DUMP, DUMP, BackupState, slot_key
from shoal.model.base import replace
from shoal.model.objects import Node, Task, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState
from shoal.model.volumes.moves import MOVES, Move, Phase
from shoal.model.volumes.records import Binding, CopyState
from shoal.model.volumes.standby import PAST_FAILOVERS, PastFailover


def plan_replacements(view: SwarmView, tasks: Iterable[Task], new_id: NewId, now_ns: int) -> list[Action]:
    """Stop tasks, and in the same entry create their successors, except for work that is done once.

    A successor is no step of an update: if the task that it `replaces` is outdated, it has the same revision.
    """
    stopped = {task.id: task for task in sorted(tasks, key=age_key) if task.is_wanted}
    actions: list[Action] = [PatchTask(id=task_id, desired_state=TaskState.SHUTDOWN) for task_id in stopped]
    actions += interrupting(view, stopped.values())
    newest_by_slot = {(task.service_id, task.slot): task for task in stopped.values()}
    for task in newest_by_slot.values():
        service, tasks = view.service(task.service_id), view.tasks_of_service(task.service_id)
        has_other = any(other.slot == task.slot and other.is_wanted and other.id not in stopped for other in tasks)
        # a job is only stopped if its node is down, and then has yet to complete
        is_over = task.job_iteration is None and must_finish(view, task)
        if service is not None and has_slots(service.spec) and not has_other and not is_over:
            is_outdated = is_dirty(task, service, view.revision_of, view.node(task.node_id))
            successor = new_task(
                new_id(),
                now_ns,
                service_id=task.service_id,
                spec_version=task.spec_version if is_outdated else service.spec_version,
                slot=task.slot,
                desired_state=TaskState.RUNNING if task.job_iteration is None else TaskState.COMPLETE,
                job_iteration=task.job_iteration,
                withheld=task.withheld,
                replaces=task.id,
                inherited_volumes=task.anonymous_volumes,
                is_restart=True,
                exposed_ports=exposed_ports_of(service),
            )
            actions += with_known_images([Create(object=successor)], service, [task], view.revision_of)
    return actions


def plan_stop(view: SwarmView, move: Move, new_id: NewId, now_ns: int) -> list[Action]:
    """Replace the tasks that use the volumes, and hold their successors back."""
    tasks = tasks_of_move(view, move)
    slots = {*move.slots, *((view.revision_of(task).spec.name, task.slot) for task in tasks)}
    held = replace(move, phase=Phase.STOPPING, slots=tuple(sorted(slots)))
    actions = []
    if held != move:
        actions.append(MOVES.put(view, move.id, held))
    actions += plan_replacements(view, tasks, new_id, now_ns)
    if move.is_failover and has_dead_pool(view, move.source_id):
        # on a dead disk, a process may never end, and its node may be unable to say that it has
        actions += [_ended_with_its_disk(task, now_ns) for task in tasks]
    return actions


def _ended_with_its_disk(task: Task, now_ns: int) -> PatchTask:
    text = "task: given up for a failover, since the pool of its node is dead"
    status = replace(task.status, state=TaskState.FAILED, timestamp_ns=now_ns, err=text, interrupted=True)
    return PatchTask(id=task.id, status=status)


def tasks_to_await(view: SwarmView, move: Move) -> list[Task]:
    """Return the tasks whose end a move still needs. A restore doesn't need the data of a node that is down."""
    tasks = tasks_of_move(view, move)
    is_given_up = move.is_restore and is_down(view.node(move.source_id))
    return [task for task in tasks if task.is_wanted or not is_given_up]


def options_of_bound_folders(view: SwarmView, move: Move) -> dict[str, dict[str, str]]:
    """Return the options with which the services of a restore create their volumes that show a folder."""
    services = filter(None, (view.service_named(name) for name, _ in move.slots))
    options = {mount.source: driver_of(mount).options for service in services for mount in all_mounts(service.spec)}
    return {name: dict(options[name]) for name in move.copied if bound_folder(options.get(name, {}))}


def may_have_swapped(move: Move) -> bool:
    """Whether only its node can tell how a restore has ended. Its tasks couldn't run without that node anyway."""
    return move.source_id == move.target_id and move.phase == Phase.FINISHING


def lost_node(view: SwarmView, move: Move) -> str:
    """Return why a move can't go on because of one of its nodes, empty if it can."""
    needed_ids = (move.target_id,) if move.is_restore else (move.source_id, move.target_id)
    for node_id in needed_ids:
        node = view.node(node_id)
        if node is None:
            return f"node {node_id} was removed from the swarm"
        # Waiting saves what has been copied. In later phases it would keep the service stopped.
        if move.phase in (Phase.CHECKING, Phase.COPYING) and may_be_blip(view, node):
            continue
        if is_down(node) and not may_have_swapped(move):
            return f"node {node_name(node, node_id)} is down"
    return ""


def plan_failure(view: SwarmView, move: Move, error: str, now_ns: int) -> list[Action]:
    """End a move. Its tasks go on, or start again, on the source."""
    if move.is_restore and move.phase == Phase.FINISHING and move.source_id != move.target_id:
        for path in filter(is_folder, move.volumes):
            error += f" (if both nodes share {path}, it may be restored all the same: look beside it for NAME.old-TIME)"
    return [MOVES.put(view, move.id, replace(move, phase=Phase.FAILED, error=error, ended_at_ns=now_ns))]


def plan_cancellation(view: SwarmView, move: Move, now_ns: int) -> list[Action]:
    """End a move for a user. Raises Conflict if it is too late."""
    if move.has_ended or (move.is_restore and move.phase == Phase.FINISHING):
        raise Conflict(f"it is too late to cancel: volume {move.volumes[0]} is {move.phase}")
    return plan_failure(view, replace(move, is_cancelled=True), "it was cancelled", now_ns)


def plan_completion(view: SwarmView, move: Move, target: Node, now_ns: int) -> list[Action]:
    """End a move whose target has the volumes, and make that node the home of their slots. Raises Conflict."""
    catalog = Catalog(view)
    for name in move.volumes:
        copy = catalog.copy_on(name, move.source_id)
        if copy.is_damaged and not move.is_restore:
            raise Conflict(f"{name} was damaged on node {copy.hostname} meanwhile: see shoal status")
    past = _plan_past_failover(view, catalog, move, now_ns)
    slots = _slots_with_data(view, catalog, move)
    bindings = [_binding_on_target(view, catalog, move, name, slot, volume) for name, slot, volume in slots]
    for binding in bindings:
        catalog.bind(binding)
    for source in _moved_sources(catalog, move):
        catalog.accept(source, target.id)
        # after a restore, the source keeps its volumes as outdated copies: they may have newer data than the backup
        if not move.is_restore:
            catalog.release(*catalog.firm_bindings_on(source, move.source_id))
    done = replace(move, phase=Phase.DONE, ended_at_ns=now_ns, is_tidy=move.is_restore)
    actions = [MOVES.put(view, move.id, done), *catalog.plan(), *_stop_companions(view, move), *plan_seed(view, move)]
    actions += past
    if move.is_restore:
        for name, slot in move.slots:
            for key in (slot_key(name, slot), slot_key(name, slot) + BESIDE_DUMP):
                if (state := BACKUPS.get(view, key)) is not None and _restores_data_of(move, state):
                    actions.append(BACKUPS.put(view, key, replace(state, restored_at_ns=now_ns)))
    return actions


def _plan_past_failover(view: SwarmView, catalog: Catalog, move: Move, now_ns: int) -> list[Action]:
    if not move.lost_from_ns:
        return []
    failover = PastFailover(
        id=move.id,
        source_id=move.source_id,
        source_name=node_name(view.node(move.source_id), move.source_id),
        target_name=node_name(view.node(move.target_id), move.target_id),
        services=tuple(dict(move.slots)),
        ranks={source: last_rank(catalog, source, move.source_id) for source in move.snapshots},
        lost_from_ns=move.lost_from_ns,
        lost_until_ns=move.lost_until_ns,
        done_at_ns=now_ns,
    )
    return [PAST_FAILOVERS.put(view, move.id, failover)]


def _restores_data_of(move: Move, state: BackupState) -> bool:
    """A slot may have two backups. Its restored uploads must not let the dump of an empty database be saved."""
    saved = [snapshot.volume for snapshot in state.snapshots]
    is_of_folder = any(
        snapshot.kind == DUMP and snapshot.volume == snapshot.service_name for snapshot in state.snapshots
    )
    return not saved or is_of_folder or overlap(saved, move.volumes)


def _moved_sources(catalog: Catalog, move: Move) -> list[str]:
    """A folder takes the folders inside it along."""
    return [source for source in catalog.sources() if is_part_of(source, move.volumes)]


def _binding_on_target(view: SwarmView, catalog: Catalog, move: Move, name: str, slot: int, volume: str) -> Binding:
    binding = overriding_binding(view, catalog, name, slot, volume, move.target_id)
    earlier = [old for old in catalog.firm_bindings_on(volume, move.source_id) if old.service_name == name]
    if move.source_id == move.target_id:
        # a restore in place doesn't change what `shoal.home` means
        binding = replace(binding, former_homes=earlier[0].former_homes if earlier else ())
    if move.is_restore:
        return replace(binding, is_restored=True, restored_at_ns=move.started_at_ns, is_resent=volume in move.shared)
    # a move carries along what is known about an earlier restore
    is_restored = any(old.is_restored and old.slot == slot for old in earlier)
    restored_at_ns = max((old.restored_at_ns for old in earlier), default=0)
    return replace(binding, is_restored=is_restored, restored_at_ns=restored_at_ns)


def _stop_companions(view: SwarmView, move: Move) -> list[Action]:
    """Stop the tasks that share only a tmpfs volume or a proxy with the moved slots. Their successors follow."""
    if move.source_id in ("", move.target_id):
        return []
    companions = Companions(view, Homes(view))
    moved = filter(None, (view.service_named(name) for name, _ in move.slots))
    follower_ids = set()
    for service in moved:
        for companion in companions.group_of(service):
            if _has_other_tie(companion.spec) and not keeps_data(companion.spec):
                follower_ids.add(companion.id)
    return [
        PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN)
        for task in view.tasks_of_node(move.source_id)
        if task.service_id in follower_ids and not must_finish(view, task)
    ]


def _has_other_tie(spec: ServiceSpec) -> bool:
    return bool(memory_volumes(spec)) or is_site(spec) or is_label_proxy(spec)


def _slots_with_data(view: SwarmView, catalog: Catalog, move: Move) -> list[tuple[str, int, str]]:
    """Return service, slot and volume for all whose data has moved, including services that were removed."""
    found = set()
    for name, slot in move.slots:
        service = view.service_named(name)
        if service is not None:
            written = {source.name for source in sources_of(service.spec, service.id, slot)}
            found |= {(name, slot, volume) for volume in written if volume in move.volumes or is_folder(volume)}
    for source in _moved_sources(catalog, move):
        for binding in catalog.surviving_bindings(source):
            if binding.node_id == move.source_id:
                found.add((binding.service_name, binding.slot, binding.source))
    if move.is_restore:
        # a service that is deployed again must not miss what a restore has brought back
        for binding in catalog.firm_bindings(*move.volumes):
            if catalog.copy_of(binding).state == CopyState.LOST and not view.service_named(binding.service_name):
                found.add((binding.service_name, binding.slot, binding.source))
    return sorted(found)
