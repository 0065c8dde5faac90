"""Where the backup of a slot is made, whether it can begin, and which tasks it stops.

A backup waits for what ends by itself, such as a move of its volume. It fails at once if its node is down, or if the
data is damaged or outdated: that would become the newest snapshot, which a restore takes.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.data.backups.losses import refuse_after_loss, tasks_of_writers
from shoal.core.data.backups.mount_labels import consistency_of
from shoal.core.data.backups.subject import Subject
from shoal.core.data.copies.damage import damage_obstacle
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import data_of_task, tasks_using
from shoal.core.data.volumes.moves.obstacles import conflicting_move, node_obstacle, reason_to_wait
from shoal.core.data.volumes.moves.steps import plan_replacements
from shoal.core.members.quorum import has_members, interrupting, reason_to_keep_any
from shoal.core.orchestrate.plan import NewId
from shoal.core.services.data_sources import (
    all_mounts,
    bound_folder,
    driver_of,
    is_folder,
    is_listed_in,
    is_part_of,
    is_replaceable,
    overlap,
)
from shoal.core.settings.service import BACKUP_SKIP
from shoal.core.tasks.data_texts import source_text
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.silent_nodes import may_be_blip
from shoal.core.tasks.stop_order import stop_all_ns
from shoal.core.tasks.waits import (
    FOR_DAMAGED_DATA,
    FOR_MISSING_DATA,
    wait_of,
)
from shoal.core.view import SwarmView
from shoal.errors import Conflict, OutOfSequence
from shoal.model.actions import Action
from shoal.model.backups import PAUSE, STOP, BackupState
from shoal.model.base import Struct
from shoal.model.containers.spec import Mount
from shoal.model.objects import Service, Task
from shoal.model.states import NodeState, TaskState
from shoal.model.volumes.calls import FoldersFound, FoundFolder


class Readiness(Struct):
    """Either `waits_for`, or the node; for a dump also the task. `stop_ns`: how long its writers may take to stop."""

    waits_for: str = ""
    node_id: str = ""
    task_id: str = ""
    stop_ns: int = 0
    consistency: str = ""


def readiness(view: SwarmView, subject: Subject, service: Service, state: BackupState) -> Readiness:
    """Return where to back up a slot, or what to wait for. Raises Conflict if waiting wouldn't help."""
    homes, settings, volumes = Homes(view), subject.settings, subject.volumes
    tasks = homes.slots_of(service.id).get(subject.slot, [])
    if conflicting_move(view, volumes, ()) is not None:
        return Readiness(waits_for=f"volume {volumes[0]} is being moved or restored")
    refuse_after_loss(view, homes, subject, state)
    for task in tasks_of_writers(view, homes, subject):
        if wait_of(task, *FOR_MISSING_DATA, *FOR_DAMAGED_DATA):
            raise Conflict(f"its task {task.status.err}")
    running = [task for task in tasks if task.is_wanted and task.status.state == TaskState.RUNNING]
    if settings.command:
        node_id = running[-1].node_id if running else ""
    else:
        node_id = subject.node_of(homes.catalog, volumes[0])
    node = view.node(node_id)
    if node is None:
        return Readiness(waits_for="its task isn't running")
    if obstacle := node_obstacle(node):
        is_connecting = not is_down(node) and node.status.state != NodeState.READY
        if is_connecting or may_be_blip(view, node):
            return Readiness(waits_for=obstacle)
        raise Conflict(obstacle)
    _refuse_outdated(view, homes, subject, service, node_id)
    if has_members(service) and any(task.is_wanted for task in tasks) and not any(task.is_ready for task in running):
        return Readiness(waits_for=f"member {subject.name}.{subject.slot} is not ready, so its data may be outdated")
    if settings.command:
        return Readiness(node_id=node_id, task_id=running[-1].id)
    consistency = consistency_of(view, subject)
    reason = _reason_to_leave_running(view, volumes, node_id, consistency)
    if reason:
        return Readiness(waits_for=reason)
    return Readiness(node_id=node_id, stop_ns=longest_stop_ns(view, volumes, node_id), consistency=consistency)


def _reason_to_leave_running(view: SwarmView, volumes: tuple[str, ...], node_id: str, consistency: str) -> str:
    """Return why a backup of files can't stop or pause their writers now; empty if it can, or needn't."""
    if consistency == PAUSE:
        return reason_to_keep_any(view, _writers(view, volumes, node_id))
    if consistency != STOP:
        return ""
    if any(task.status.state < TaskState.RUNNING for task in tasks_using(view, volumes, node_id)):
        return "its task is starting"
    return reason_to_wait(view, volumes, node_id)


def longest_stop_ns(view: SwarmView, volumes: tuple[str, ...], node_id: str) -> int:
    return stop_all_ns(view.revision_of(task).spec for task in _writers(view, volumes, node_id))


def _refuse_outdated(view: SwarmView, homes: Homes, subject: Subject, service: Service, node_id: str) -> None:
    """Raise Conflict if a node's copy is damaged, or is an earlier one than the copy that was lost."""
    if obstacle := damage_obstacle(view, subject.volumes, node_id):
        raise Conflict(obstacle)
    for lost in homes.lost(service, subject.slot, subject.volumes):
        if lost.node_id != node_id:
            raise Conflict(f"only an outdated copy of {source_text(lost.source)} is left: see shoal status")


def folders_of(view: SwarmView, subject: Subject) -> dict[str, str]:
    """Return the paths of a backup's folders, and of its volumes that show one, by their names."""
    writers = filter(None, (view.service_named(name) for name, _ in subject.writers if not subject.settings.command))
    shown = {each.source: bound_folder(driver_of(each).options) for one in writers for each in all_mounts(one.spec)}
    paths = {name: name if is_folder(name) else shown.get(name, "") for name in subject.names}
    return {name: path for name, path in paths.items() if path}


def unsuitable_folders(
    view: SwarmView, subject: Subject, state: BackupState, found: FoldersFound, repository: str
) -> dict[str, str]:
    """Return the folders that a backup leaves out, each with the reason, so that they don't cost it the rest.

    Raises:
        Conflict: nothing is left, or the last backup had one of them.
    """
    folders = {folder.path: folder for folder in found.folders}
    free_bytes, reasons = found.free_bytes, {}
    for name, path in folders_of(view, subject).items():
        folder = folders.get(path) or FoundFolder(path=path, obstacle="it doesn't exist")
        if folder.obstacle or is_part_of(repository, (path,)):
            reasons[name] = folder.obstacle or "the repository is inside it"
        elif (folder.size_bytes or 0) > free_bytes:
            reasons[name] = "its node has no room for a copy of it"
        else:
            free_bytes -= folder.size_bytes or 0
    for path, reason in reasons.items():
        if len(reasons) == len(subject.names) or any(snapshot.volume == path for snapshot in state.snapshots):
            raise Conflict(f"{path} can't be saved: {reason}; if it needs no backup, add it to the label {BACKUP_SKIP}")
    return reasons


def omissions_text(view: SwarmView, subject: Subject, unsuitable: Mapping[str, str]) -> str:
    """Return what a backup of files lacks, as a warning."""
    reasons, service = dict(unsuitable), subject.service
    if service is not None and not subject.settings.command:
        for task in view.tasks_of_service(service.id):
            if task.slot != subject.slot or not task.is_wanted:
                continue
            for target in sorted(task.anonymous_volumes.keys() - set(task.status.unused_volumes)):
                is_skipped = is_listed_in(BACKUP_SKIP, service.spec, Mount(target=target))
                if not is_skipped and not is_replaceable(service.spec, target):
                    reasons[target] = "it is an anonymous volume of one of several replicas, so mount a named one there"
    return "; ".join(f"{path} is not saved: {reason}" for path, reason in reasons.items())


def stopping_for_backup(view: SwarmView, subject: Subject, node_id: str, new_id: NewId, now_ns: int) -> list[Action]:
    """Replace the tasks that write to a slot's volumes. Raises Conflict if that has become a bad time."""
    return stopping_writers(view, subject.volumes, node_id, new_id, now_ns)


def stopping_writers(
    view: SwarmView, volumes: tuple[str, ...], node_id: str, new_id: NewId, now_ns: int
) -> list[Action]:
    is_moving = conflicting_move(view, volumes, ()) is not None
    reason = "its volume is being moved" if is_moving else reason_to_wait(view, volumes, node_id)
    if reason:
        raise Conflict(f"the service was not stopped for it, since {reason}")
    return plan_replacements(view, _writers(view, volumes, node_id), new_id, now_ns)


def pausing_for_backup(view: SwarmView, subject: Subject, node_id: str, state: BackupState) -> list[Action]:
    """Record that members count as absent during a backup. Raises OutOfSequence if they have become needed."""
    pauses = consistency_of(view, subject) == PAUSE
    writers = _writers(view, subject.volumes, node_id) if pauses else []
    if reason := reason_to_keep_any(view, writers):
        raise OutOfSequence(reason)
    return interrupting(view, writers, (subject.key, state.results))


def _writers(view: SwarmView, volumes: tuple[str, ...], node_id: str) -> list[Task]:
    tasks = tasks_using(view, volumes, node_id)
    return [task for task in tasks if overlap(data_of_task(view, task, written=True), volumes)]
