"""Images that nodes have and registries don't: their lists, and their place in a spec. Pure.

Nodes list such images in their descriptions. A service that uses one records which image each platform gets, so that
all its tasks run the same version whatever is built later.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.language.image_reference import Reference
from shoal.language.platform import Platform, platform_of, unsuitability
from shoal.model.containers.project_files import (
    sent_files,
)
from shoal.model.containers.spec import PlatformImage
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.objects import Node
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState, ShutdownStage

# limits the size of a node's description; images that services use are few
MAX_SHARED = 200


def known_images(nodes: Iterable[Node]) -> Iterator[SharedImage]:
    """Yield the images that nodes have and registries don't."""
    for node in nodes:
        yield from node.description.images


def images_by_digest(known: Iterable[SharedImage], wanted: Reference) -> tuple[SharedImage, ...]:
    """Return the image with a reference's digest, or else those that had this digest in a registry."""
    former = []
    for image in known:
        if wanted.digest == image.digest:
            return (image,)
        if image.repository == wanted.name and image.former_digest == wanted.digest:
            former.append(image)
    return newest_by_platform(former)


def newest_by_platform(images: Iterable[SharedImage]) -> tuple[SharedImage, ...]:
    found = {platform_text(image): image for image in sorted(images, key=_age)}
    return tuple(found[platform] for platform in sorted(found))


def digest_of(images: tuple[SharedImage, ...]) -> str:
    """Return a digest that identifies images for several platforms. For a single image it is the image's own."""
    if len(images) == 1:
        return images[0].digest
    content = json.dumps([[platform_text(image), image.digest] for image in images])
    return f"sha256:{hashlib.sha256(content.encode()).hexdigest()}"


def as_chosen(images: Iterable[SharedImage]) -> tuple[PlatformImage, ...]:
    """Return images in the form in which a service stores them."""
    return tuple(PlatformImage(platform=platform_text(image), digest=image.digest) for image in images)


def _age(image: SharedImage) -> tuple[int, str]:
    return image.tagged_at_ns, image.digest


def platform_of_image(image: SharedImage) -> Platform:
    return Platform(architecture=image.architecture, os=image.os, variant=image.variant)


def platform_text(image: SharedImage) -> str:
    return platform_of_image(image).text


def image_for(images: Iterable[SharedImage], wanted: Platform) -> SharedImage | None:
    """Return the image that suits a platform best."""
    distances = {image: unsuitability(platform_of_image(image), wanted) for image in images}
    suitable = {image: distance for image, distance in distances.items() if distance is not None}
    return min(suitable, key=suitable.__getitem__, default=None)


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


def is_built(spec: ServiceSpec) -> bool:
    """Whether a spec's deployment has built its images, so that they go before those of a registry."""
    container = spec.task_template.container_spec
    return container is not None and container.pull_options is not None and container.pull_options.is_built


def can_send_images(node: Node) -> bool:
    """Whether a node is ready, or still waits for its tasks' replacements before its host shuts down."""
    return node.status.state == NodeState.READY or shutdown_stage(node) == ShutdownStage.HANDING_OVER


def holders(nodes: Iterable[Node], digest: str) -> tuple[Node, ...]:
    """Return the nodes that have an image and are ready."""
    return tuple(node for node in nodes if can_send_images(node) and _has_image(node, digest))


def is_awaited_from_node(nodes: Iterable[Node], digest: str) -> bool:
    """Whether a node has an image, and is expected to connect, as after an election."""
    return any(node.status.state == NodeState.UNKNOWN and _has_image(node, digest) for node in nodes)


def _has_image(node: Node, digest: str) -> bool:
    return any(image.digest == digest for image in node.description.images)


def file_images(spec: ServiceSpec) -> dict[str, str]:
    """Return the digests of the images that carry a project's files to a service, with their repositories."""
    container = spec.task_template.container_spec
    images = (each.image.partition("@") for each in sent_files(container.labels if container else {}).values())
    return {digest: repository for repository, _, digest in images if digest}
