"""Where the backup of a slot is made, whether it can begin, and which tasks it stops."""

from __future__ import annotations

from shoal.core.backup.losses import refuse_after_loss
from shoal.core.backup.subjects import Subject
from shoal.core.data.homes import Homes
from shoal.core.data.sources import has_slots, sources_of
from shoal.core.data.texts import AWAITS_DATA
from shoal.core.moving.groups import current_node, tasks_using, volumes_of_task
from shoal.core.moving.obstacles import node_obstacle, reason_to_wait, rival
from shoal.core.moving.steps import replacing
from shoal.core.orchestrate.order import stop_duration_ns
from shoal.core.orchestrate.plan import NewId
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.model.actions import Action
from shoal.model.base import Struct
from shoal.model.data.backups import STOP, BackupState
from shoal.model.objects import Service, Task
from shoal.model.states import NodeState, TaskState


class Readiness(Struct):
    """Either `waits_for`, or the node; for a dump also the task. `stop_ns`: how long its writers may take to stop."""

    waits_for: str = ""
    node_id: str = ""
    task_id: str = ""
    stop_ns: int = 0


def readiness(view: SwarmView, subject: Subject, service: Service, state: BackupState) -> Readiness:
    """Return where to back up a slot, or what to wait for. Raises Conflict if waiting wouldn't help."""
    homes, settings, volumes = Homes(view), subject.settings, subject.volumes
    tasks = homes.slots_of(service.id).get(subject.slot, [])
    if rival(view, volumes, ()) is not None:
        return Readiness(waits_for=f"volume {volumes[0]} is being moved or restored")
    refuse_after_loss(homes, subject, state)
    if blocked := [each for each in tasks if each.is_wanted and each.status.err.startswith(AWAITS_DATA)]:
        raise Conflict(f"its task {blocked[0].status.err}")
    running = [task for task in tasks if task.is_wanted and task.status.state == TaskState.RUNNING]
    if settings.command:
        node_id = running[-1].node_id if running else ""
    else:
        node_id = current_node(homes, service.id, service.spec.name, subject.slot, volumes[0])
    node = view.node(node_id)
    if node is None:
        return Readiness(waits_for="its task isn't running")
    if obstacle := node_obstacle(node):
        if is_down(node) or node.status.state == NodeState.READY:
            raise Conflict(obstacle)
        return Readiness(waits_for=obstacle)
    if settings.command:
        return Readiness(node_id=node_id, task_id=running[-1].id)
    starting = [task for task in tasks_using(view, volumes, node_id) if task.status.state < TaskState.RUNNING]
    reason = "its task is starting" if starting else reason_to_wait(view, volumes, node_id)
    if settings.consistency == STOP and reason:
        return Readiness(waits_for=reason)
    stops_ns = (stop_duration_ns(view.revision_of(task).spec) for task in _writers(view, volumes, node_id))
    return Readiness(node_id=node_id, stop_ns=max(stops_ns, default=0))


def stopping_for_backup(view: SwarmView, subject: Subject, node_id: str, new_id: NewId, now_ns: int) -> list[Action]:
    """Replace the tasks that write to a slot's volumes. Raises Conflict if that has become a bad time."""
    is_moving = rival(view, subject.volumes, ()) is not None
    if reason := "its volume is being moved" if is_moving else reason_to_wait(view, subject.volumes, node_id):
        raise Conflict(f"the service was not stopped for it, since {reason}")
    return replacing(view, _writers(view, subject.volumes, node_id), new_id, now_ns)


def _writers(view: SwarmView, volumes: tuple[str, ...], node_id: str) -> list[Task]:
    def written(task: Task) -> frozenset[str]:
        spec = view.revision_of(task).spec
        names = frozenset(each.name for each in sources_of(spec, task.service_id, task.slot))
        return names if has_slots(spec) else volumes_of_task(view, task)

    return [task for task in tasks_using(view, volumes, node_id) if written(task).intersection(volumes)]
