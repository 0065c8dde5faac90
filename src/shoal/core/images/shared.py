"""Images that nodes have and registries don't: finding them by name, and keeping enough copies. Pure.

Nodes list such images in their descriptions. A service that uses one records which image each platform gets, so that
all its tasks run the same version whatever is built later.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.errors import InvalidArgument
from shoal.language.image_reference import parse_reference
from shoal.language.platform import Platform, platform_of, unsuitability
from shoal.model.containers.project_files import (
    sent_files,
)
from shoal.model.containers.spec import PlatformImage
from shoal.model.objects import Node, Revision, SharedImage
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState, ShutdownStage

# managers that hold each image that services use
COPIES = 2


def known_images(nodes: Iterable[Node]) -> Iterator[SharedImage]:
    """Yield the images that nodes have and registries don't."""
    for node in nodes:
        yield from node.description.images


def find_images(known: Iterable[SharedImage], reference: str) -> tuple[SharedImage, ...]:
    """Return the images that a reference refers to: for each platform the one tagged last, or those of its digest."""
    try:
        wanted = parse_reference(reference).with_default_tag()
    except InvalidArgument:
        return ()
    tagged, former = [], []
    for image in known:
        if wanted.digest == image.digest:
            return (image,)
        if image.repository == wanted.name and wanted.tag and image.tag == wanted.tag:
            tagged.append(image)
        if image.repository == wanted.name and wanted.digest and image.former_digest == wanted.digest:
            former.append(image)
    images = _newest_by_platform(tagged)
    return images if not wanted.digest or digest_of(images) == wanted.digest else _newest_by_platform(former)


def _newest_by_platform(images: Iterable[SharedImage]) -> tuple[SharedImage, ...]:
    found = {_platform(image).text: image for image in sorted(images, key=_age)}
    return tuple(found[platform] for platform in sorted(found))


def digest_of(images: tuple[SharedImage, ...]) -> str:
    """Return a digest that identifies images for several platforms. For a single image it is the image's own."""
    if len(images) == 1:
        return images[0].digest
    content = json.dumps([[_platform(image).text, image.digest] for image in images])
    return f"sha256:{hashlib.sha256(content.encode()).hexdigest()}"


def as_chosen(images: Iterable[SharedImage]) -> tuple[PlatformImage, ...]:
    """Return images in the form in which a service stores them."""
    return tuple(PlatformImage(platform=_platform(image).text, digest=image.digest) for image in images)


def _age(image: SharedImage) -> tuple[int, str]:
    return image.tagged_at_ns, image.digest


def _platform(image: SharedImage) -> Platform:
    return Platform(architecture=image.architecture, os=image.os, variant=image.variant)


def choose_image(images: Iterable[PlatformImage], machine: str) -> PlatformImage | None:
    """Return the image that suits a machine (`x86_64`, `aarch64`…) best, None if it can't run any."""
    wanted = platform_of(machine)
    suitable = []
    for image in images:
        os, architecture, variant = (*image.platform.split("/"), "", "")[:3]
        distance = unsuitability(Platform(os=os, architecture=architecture, variant=variant), wanted)
        if distance is not None:
            suitable.append((distance, image.digest, image))
    return min(suitable)[2] if suitable else None


def images_of(spec: ServiceSpec) -> tuple[PlatformImage, ...]:
    """Return the images that were chosen for a service when its spec was submitted."""
    container = spec.task_template.container_spec
    return container.pull_options.images if container is not None and container.pull_options is not None else ()


def chosen_since_ns(spec: ServiceSpec, revisions: Iterable[Revision]) -> int:
    """Return when a service first got the images of `spec`, as far as its revisions go back, or 0."""
    chosen = images_of(spec)
    return min((each.meta.created_at_ns for each in revisions if images_of(each.spec) == chosen), default=0)


def can_send_images(node: Node) -> bool:
    """Whether a node is ready, or still waits for its tasks' replacements before its host shuts down."""
    return node.status.state == NodeState.READY or shutdown_stage(node) == ShutdownStage.HANDING_OVER


def holders(nodes: Iterable[Node], digest: str) -> tuple[Node, ...]:
    """Return the nodes that have an image and are ready."""
    return tuple(
        node
        for node in nodes
        if can_send_images(node) and any(image.digest == digest for image in node.description.images)
    )


def copies_to_fetch(nodes: Iterable[Node], needed: Mapping[str, str], node_id: str) -> tuple[str, ...]:
    """Return the images that the manager on a node should fetch, so that `COPIES` managers have each.

    Every manager computes this for itself from the same state; those that have an image already come first, then those
    with the lowest numbers.

    Args:
        nodes: all nodes of the swarm.
        needed: the digests of images that services use, with their repositories.
        node_id: the manager's node.
    """
    managers = [node for node in nodes if node.manager_status is not None and node.status.state == NodeState.READY]
    wanted = []
    for digest, repository in needed.items():
        have = {node.id for node in holders(managers, digest)}
        keepers = sorted(managers, key=lambda node: (node.id not in have, node.number))[:COPIES]
        if node_id not in have and any(node.id == node_id for node in keepers):
            wanted.append(f"{repository}@{digest}")
    return tuple(wanted)


def is_outdated(image: SharedImage, known: Iterable[SharedImage]) -> bool:
    """Whether another image for the same platform got an image's tag later."""
    current = find_images((image, *known), f"{image.repository}:{image.tag}")
    return all(each.digest != image.digest for each in current)


def tags_to_inherit(left: Sequence[SharedImage], nodes: Iterable[Node], needed: Container[str]) -> list[SharedImage]:
    """Return those images `left` by removed nodes that services need, and that their tags still mean."""
    known = (*left, *known_images(nodes))
    return [image for image in left if image.tag and image.digest in needed and not is_outdated(image, known)]


def file_images(spec: ServiceSpec) -> dict[str, str]:
    """Return the digests of the images that carry a project's files to a service, with their repositories."""
    container = spec.task_template.container_spec
    images = (each.image.partition("@") for each in sent_files(container.labels if container else {}).values())
    return {digest: repository for repository, _, digest in images if digest}


def digests_for(spec: ServiceSpec, known: Iterable[SharedImage]) -> frozenset[str]:
    """Return the swarm's own images that a service's tasks may need: those chosen for it, or those of that name."""
    container = spec.task_template.container_spec
    if container is None:
        return frozenset()
    chosen = images_of(spec)
    return frozenset((*(image.digest for image in chosen or find_images(known, container.image)), *file_images(spec)))


def needed_images(specs: Iterable[ServiceSpec]) -> dict[str, str]:
    """Return the digests of the swarm's own images that were chosen for services, with their repositories."""
    needed: dict[str, str] = {}
    for spec in specs:
        if (container := spec.task_template.container_spec) is not None:
            needed |= {image.digest: parse_reference(container.image).name for image in images_of(spec)}
            needed |= file_images(spec)
    return needed
