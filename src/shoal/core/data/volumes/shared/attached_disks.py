"""Finds the tasks of other services that mount a task's volume of a plugin.

A provider's disk is attached to one host at a time, and some plugins take it from the host that has it. So a job or a
reader goes to the node of the database.
"""

from __future__ import annotations

from shoal.core.data.volumes.moves.groups import may_be_running
from shoal.core.services.data_sources import all_mounts, has_one_slot
from shoal.core.services.shared_storage import is_of_plugin
from shoal.core.view import SwarmView
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec


def tasks_on_same_disks(view: SwarmView, task: Task) -> list[Task]:
    """Return the tasks that may be running. Replicas that share a volume show that it can be on several hosts."""
    own_disks = disks_of(view.revision_of(task).spec)
    if not own_disks:
        return []
    sharing = [other for other in view.services() if other.id != task.service_id and own_disks & disks_of(other.spec)]
    return [other for service in sharing for other in view.tasks_of_service(service.id) if may_be_running(other)]


def disks_of(spec: ServiceSpec) -> set[str]:
    mounts = all_mounts(spec)
    if not mounts or not has_one_slot(spec):
        return set()
    return {mount.source for mount in mounts if is_of_plugin(mount)}
