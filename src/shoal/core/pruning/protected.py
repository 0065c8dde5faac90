"""What a prune leaves to the swarm, and how the space of images is accounted for. Pure.

A task that has ended stays on its node for a while, as history. Its container may be pruned, but the task goes on
protecting what the container did: the volumes with its service's data.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from shoal.core.images.pins import pins_of
from shoal.core.images.shared import file_images, images_of
from shoal.core.tasks.container_config import task_volumes
from shoal.language.image_reference import has_registry, parse_reference
from shoal.model.base import Struct
from shoal.model.containers.container import TASK_ID_LABEL, Container, ContainerKind, ImageParts
from shoal.model.objects import NodeDescription, Revision, Task
from shoal.model.specs import ServiceSpec

# a node's tasks by id, each with its revision
NodeTasks = Mapping[str, tuple[Task, Revision]]


class ImageSpace(Struct):
    """The disk space of an image, and the part of it that is counted for other images too."""

    size_bytes: int
    shared_bytes: int


def is_released(container: Container, tasks: NodeTasks) -> bool:
    """Whether a stopped container may be pruned. That of a task may be waiting to start, or to report its exit."""
    if container.config.kind is ContainerKind.STANDALONE:
        return True
    found = tasks.get(container.config.labels.get(TASK_ID_LABEL, ""))
    return found is not None and found[0].status.state.is_terminal


def volumes_of_tasks(tasks: NodeTasks, description: NodeDescription) -> frozenset[str]:
    """Return the named volumes of tasks, whether they still have containers or not."""
    return frozenset(name for task, revision in tasks.values() for name in task_volumes(task, revision, description))


def _image_of(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec
    return container.image if container is not None else ""


def image_references(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the names under which a node may have the image of a spec."""
    image = _image_of(spec)
    chosen = tuple(f"{parse_reference(image).name}@{each.digest}" for each in images_of(spec))
    own = chosen if chosen and not has_registry(image) else (*chosen, image, *(pin.id for pin in pins_of(spec)))
    return (*own, *(f"{repository}@{digest}" for digest, repository in file_images(spec).items()))


def image_spaces(parts: ImageParts, kept: Collection[str]) -> dict[str, ImageSpace]:
    """Return the space of each image, given the ids of those that a prune keeps.

    Clients take all but the unshared space of kept images for reclaimable. For that to be true, a part that kept
    images have counts as unshared for the first of them.
    """
    owners: dict[str, list[str]] = {}
    for image_id in sorted(parts.of_images, key=lambda each: (each not in kept, len(parts.of_images[each]), each)):
        for part in parts.of_images[image_id]:
            owners.setdefault(part, []).append(image_id)

    def is_shared(part: str, image_id: str) -> bool:
        return owners[part][0] != image_id if image_id in kept else len(owners[part]) > 1

    return {
        image_id: ImageSpace(
            size_bytes=sum(parts.sizes_bytes.get(part, 0) for part in own),
            shared_bytes=sum(parts.sizes_bytes.get(part, 0) for part in own if is_shared(part, image_id)),
        )
        for image_id, own in parts.of_images.items()
    }
