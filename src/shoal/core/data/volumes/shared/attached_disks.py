"""Finds the tasks of other services whose host a task should share, because of a volume on shared storage.

A provider's disk is attached to one host at a time, and some plugins take it from the host that has it. So a job or a
reader goes to the node of the database.

A file server has no such limit, and servers that share its files are spread as usual. But SQLite, for one, can only be
shared within a host. So a migration or a job that writes to a server's files goes to that server's node too.
"""

from __future__ import annotations

from shoal.core.containers.volume import LOCAL_DRIVER
from shoal.core.data.volumes.moves.groups import may_be_running
from shoal.core.data.volumes.named_storage import drivers_of_shared, mounted_spec
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import (
    all_mounts,
    has_named_volumes,
    has_one_slot,
    has_slots,
    is_folder,
    overlap,
    written_mounts,
)
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.services.shared_storage import exclusive_shared_volumes, is_of_plugin, shared_volumes
from shoal.core.settings.service import SHARED_DATA, has_shared_folders
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.language.stack_labels import STEP_LABEL
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec


def tasks_on_same_disks(view: SwarmView, task: Task) -> list[Task]:
    """Return the tasks that may be running. Replicas that share a volume show that it can be on several hosts."""
    servers = servers_with_same_files(view, task)
    own_disks = disks_of(view, view.revision_of(task).spec)
    if not own_disks:
        return servers
    others = [other for other in view.services() if other.id != task.service_id]
    sharing = [other for other in others if own_disks & disks_of(view, other.spec)]
    attached = [other for service in sharing for other in view.tasks_of_service(service.id) if may_be_running(other)]
    return [*servers, *attached]


def disks_of(view: SwarmView, spec: ServiceSpec) -> set[str]:
    mounts = all_mounts(spec)
    if not mounts or not has_one_slot(spec):
        return set()
    external = {name for name, driver in drivers_of_shared(view, spec).items() if driver != LOCAL_DRIVER}
    return external | {mount.source for mount in mounts if is_of_plugin(mount)}


def servers_with_same_files(view: SwarmView, task: Task) -> list[Task]:
    """For a task that is meant to end, return the tasks of servers that otherwise have its shared volumes alone."""
    spec, service = view.revision_of(task).spec, view.service(task.service_id)
    if service is None or not is_meant_to_end(service) or not has_slots(spec):
        return []
    written = [*shared_volumes(mounted_spec(view, spec)), *_written_folders(spec)]
    if not written:
        return []
    servers = (other for other in view.services() if not is_meant_to_end(other))
    running = (other for server in servers for other in view.tasks_of_service(server.id) if may_be_running(other))
    return [other for other in running if overlap(written, _exclusive_data(view, other))]


def jobs_with_same_files(view: SwarmView, task: Task) -> list[Task]:
    """For the task of a server, return the jobs that may be writing to its shared volumes. It joins them if it can."""
    service = view.service(task.service_id)
    if service is None or is_meant_to_end(service):
        return []
    own = set(_exclusive_volumes(view, task))
    if not own:
        return []
    found: list[Task] = []
    for job in filter(is_meant_to_end, view.services()):
        if own.intersection(shared_volumes(mounted_spec(view, job.spec))):
            found += filter(may_be_running, view.tasks_of_service(job.id))
    return found


def _written_folders(spec: ServiceSpec) -> list[str]:
    return list(filter(is_folder, written_mounts(spec, "", 1)))


def _exclusive_data(view: SwarmView, task: Task) -> list[str]:
    """A server's folders count if its lease says that they are on shared storage."""
    spec = view.revision_of(task).spec
    folders = _written_folders(spec) if has_shared_folders(spec.labels) and has_one_slot(spec) else []
    return [*_exclusive_volumes(view, task), *folders]


def _exclusive_volumes(view: SwarmView, task: Task) -> list[str]:
    spec = view.revision_of(task).spec
    return exclusive_shared_volumes(mounted_spec(view, spec)) if has_named_volumes(spec) else []


def server_to_join(view: SwarmView, task: Task) -> Task | None:
    """Return the task whose node a job must have. Its constraints, or `shoal.shared-data`, let it run elsewhere."""
    spec = view.revision_of(task).spec
    for other in servers_with_same_files(view, task):
        node, server = view.node(other.node_id), view.revision_of(other).spec
        if is_down(node):
            continue
        if server.name == spec.labels.get(STEP_LABEL):
            return other
        if may_run_on(spec, node) and not SHARED_DATA.of(spec.labels) and not SHARED_DATA.of(server.labels):
            return other
    return None
