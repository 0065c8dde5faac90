"""Remembers which image a tag meant for a release, so that it can run again after the tag has moved. Pure.

Nodes report the image of each task. A spec gets pins when it is rolled back to, and a task when it follows another
of its release. Names with a digest need none, and neither do the swarm's own images (`shared.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from functools import cache

from shoal.core.images.shared import images_of
from shoal.core.orchestrate.comparison import replaces_all_tasks
from shoal.core.orchestrate.plan import map_new_tasks
from shoal.language.image_reference import has_registry, parse_reference
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.containers.container import ImageRecord
from shoal.model.containers.spec import ImagePin, PullOptions
from shoal.model.objects import Revision, Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState


def pin_for(spec: ServiceSpec, image: ImageRecord, machine: str) -> ImagePin | None:
    """Return what a node reports about the image that it found for a spec; None if the spec leaves no doubt."""
    name = _movable_name(spec)
    if not name:
        return None
    digests = (each.digest for each in map(parse_reference, image.digests) if each.name == parse_reference(name).name)
    return ImagePin(machine=machine, id=image.id, digest=next(digests, ""))


def _movable_name(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec
    name = container.image if container is not None else ""
    return "" if "sha256:" in name or (images_of(spec) and not has_registry(name)) else name


def pins_of(spec: ServiceSpec) -> tuple[ImagePin, ...]:
    container = spec.task_template.container_spec
    return container.pull_options.pins if container is not None and container.pull_options is not None else ()


def with_pins(spec: ServiceSpec, pins: tuple[ImagePin, ...]) -> ServiceSpec:
    container = spec.task_template.container_spec
    if container is None or not pins:
        return spec
    container = replace(container, pull_options=replace(container.pull_options or PullOptions(), pins=pins))
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def references_for(name: str, pins: Collection[ImagePin], machine: str) -> tuple[str, str]:
    """Return the id of the pinned image for a machine, and its name in the registry. Either may be unknown.

    The digest that another machine has pulled is that of an index, which has the images for all.
    """
    own = [pin for pin in pins if pin.machine == machine]
    names = (f"{parse_reference(name).name}@{pin.digest}" for pin in own or pins if pin.digest)
    return own[0].id if own else "", next(names, "")


def images_that_ran(
    spec: ServiceSpec, tasks: Iterable[Task], revision_of: Callable[[Task], Revision]
) -> tuple[ImagePin, ...]:
    """Return the image of a release for each kind of machine: that of a running task, or else of the last one."""
    ran = [task for task in tasks if task.running_since_ns and task.status.image is not None]
    specs = {task.spec_version: revision_of(task).spec for task in ran}
    versions = {version for version, other in specs.items() if not replaces_all_tasks(other, spec)}
    # of running tasks the oldest counts: a restart may have pulled a tag that had already moved
    ran.sort(key=lambda task: (1, -task.running_since_ns) if _is_running(task) else (0, task.running_since_ns))
    images = (task.status.image for task in ran if task.spec_version in versions)
    return tuple({image.machine: image for image in images if image is not None}.values())


def _is_running(task: Task) -> bool:
    return task.status.state == TaskState.RUNNING


def with_known_images(
    actions: Iterable[Action], service: Service, tasks: Collection[Task], revision_of: Callable[[Task], Revision]
) -> list[Action]:
    """Return `actions`, in which each new task knows the images with which its release has run so far."""
    current = cache(lambda: images_that_ran(service.spec, tasks, revision_of))

    def completed(task: Task) -> Task:
        spec = revision_of(task).spec
        if not _movable_name(spec):
            return task
        if not replaces_all_tasks(spec, service.spec):
            return replace(task, known_images=current())
        # the tag may stand for the very release that this task is to be spared
        images = service.images_by_revision.get(task.spec_version) or images_that_ran(spec, tasks, revision_of)
        return replace(task, known_images=images, is_pinned=bool(images))

    return map_new_tasks(actions, completed)
