"""Decides which tasks keep what they write to an anonymous volume (docs/adr/0024). Pure."""

from __future__ import annotations

from shoal.core.orchestrate.slots import age_key, has_run
from shoal.core.services.data_sources import has_one_slot
from shoal.core.services.defaults import is_replicated
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.services.shared_storage import may_grow
from shoal.core.settings.service import ONE_OFF
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Service, Task


def is_single_server(service: Service) -> bool:
    spec = service.spec
    has_one_replica = is_replicated(spec) and has_one_slot(spec) and not may_grow(spec)
    return has_one_replica and not ONE_OFF.is_set(spec.labels) and not is_meant_to_end(service)


def later_tasks(view: SwarmView, task: Task) -> list[Task]:
    of_slot = (other for other in view.tasks_of_service(task.service_id) if other.slot == task.slot)
    return [other for other in of_slot if age_key(other) > age_key(task)]


def is_superseded(view: SwarmView, task: Task) -> bool:
    """Whether a task's slot has gone on with other volumes, so that its own can't become the slot's data."""
    return any(has_run(other) and (other.is_wanted or not task.is_wanted) for other in later_tasks(view, task))


def with_keeping(view: SwarmView, task: Task) -> Task:
    """Return a task as its node needs it. Once its service is gone, the node goes by what it was last told."""
    service = view.service(task.service_id)
    if service is None:
        return task
    if not task.anonymous_volumes and not task.status.kept_volumes:
        return task
    keeps_volumes = is_single_server(service) and not is_superseded(view, task)
    if keeps_volumes and not task.replaces:
        task = replace(task, inherited_volumes=_written_by_others(view, task))
    return replace(task, keeps_volumes=keeps_volumes)


def _written_by_others(view: SwarmView, task: Task) -> dict[str, str]:
    """Return the inherited volumes that may have data. Any other would only hide the new image."""
    statuses = (other.status for other in view.tasks_of_service(task.service_id) if other.id != task.id)
    unused = {status.anonymous_volumes.get(target) for status in statuses for target in status.unused_volumes}
    return {target: name for target, name in task.inherited_volumes.items() if name not in unused}


def has_keeping_changed(old: object, new: object) -> bool:
    """Whether an object is a service that has changed so that the nodes of its tasks must learn it."""
    if not isinstance(old, Service) or not isinstance(new, Service):
        return False
    has_rewritten_spec = old.spec_version == new.spec_version and old.spec is not new.spec and old.spec != new.spec
    return has_rewritten_spec or is_single_server(old) != is_single_server(new)
