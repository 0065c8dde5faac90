"""Which images a node fetches when an update begins, so that the transfers of its slots don't add up."""

from __future__ import annotations

from shoal.core.images.pins import pins_of
from shoal.core.images.shared import images_of
from shoal.core.services.constraint import may_run_on
from shoal.core.services.defaults import is_job
from shoal.core.view import SwarmView
from shoal.model.containers.spec import ContainerSpec
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec


def has_new_image(before: object, after: object) -> bool:
    """Whether a change is that of a service which gets another image."""
    if not isinstance(before, Service) or not isinstance(after, Service):
        return False
    return before.spec_version != after.spec_version and _image(before.spec) != _image(after.spec)


def upcoming_service(view: SwarmView, task: Task) -> Service | None:
    """Return a task's service if the task's node will probably need its new image."""
    service = view.service(task.service_id)
    if service is None or service.spec_version == task.spec_version or not task.is_wanted or is_job(service.spec):
        return None
    is_new = _image(view.revision_of(task).spec) != _image(service.spec)
    return service if is_new and may_run_on(service.spec, view.node(task.node_id)) else None


def _image(spec: ServiceSpec) -> object:
    return (spec.task_template.container_spec or ContainerSpec()).image, images_of(spec), pins_of(spec)
