"""Which images a spec needs, and which nodes have them. Pure.

Every image is named `REPOSITORY@DIGEST` here, whether the swarm has made it or a registry has delivered it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from shoal.core.images.pins import pins_of
from shoal.core.images.shared import MAX_SHARED, file_images, images_of, is_built
from shoal.language.image_reference import has_registry, parse_reference
from shoal.model.objects import Node
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState


class SpecImage(NamedTuple):
    name: str
    is_pulled: bool


def spec_images(spec: ServiceSpec) -> list[SpecImage]:
    """Return the images without which a spec's tasks can't start. A tag counts once its digest is known."""
    container = spec.task_template.container_spec
    if container is None or container.image.startswith("sha256:"):
        return []
    found = [SpecImage(f"{repository}@{digest}", False) for digest, repository in file_images(spec).items()]
    reference = parse_reference(container.image)
    pulled = [reference.digest] if reference.digest else [pin.digest for pin in pins_of(spec) if pin.digest]
    asks_registry_first = has_registry(container.image) and not is_built(spec)
    own = [image.digest for image in images_of(spec)]
    if own and not (asks_registry_first and set(pulled) - set(own)):
        return [*found, *(SpecImage(f"{reference.name}@{digest}", False) for digest in own)]
    return [*found, *(SpecImage(f"{reference.name}@{digest}", True) for digest in dict.fromkeys(pulled))]


def has_image(node: Node, name: str) -> bool:
    digest, description = name.partition("@")[2], node.description
    is_listed = any(digest in (image.digest, image.former_digest) for image in description.images)
    return is_listed or name in (description.pulled_images or ())


def present_holders(nodes: Iterable[Node], name: str) -> list[Node]:
    """Return the nodes that have an image, apart from those that are down."""
    return [node for node in nodes if node.status.state != NodeState.DOWN and has_image(node, name)]


def why_it_cannot_start(spec: ServiceSpec, nodes: Collection[Node]) -> str:
    """Return a reason if a spec needs an image of the swarm that no node can deliver. A pulled one may still be had."""
    if any(len(node.description.images) >= MAX_SHARED for node in nodes):
        # that list may be incomplete
        return ""
    files = {f"{repository}@{digest}" for digest, repository in file_images(spec).items()}
    own = {image.name for image in spec_images(spec) if not image.is_pulled}
    # one platform is enough to start
    alternatives = [("its project's files", {name}) for name in sorted(files)]
    if own - files and not _may_be_published(spec):
        alternatives.append(("its image", own - files))
    for what, names in alternatives:
        if not any(present_holders(nodes, name) for name in names):
            is_on_down_node = any(has_image(node, name) for node in nodes for name in names)
            return f"only a node that is down has {what}" if is_on_down_node else f"no node has {what} any more"
    return ""


def _may_be_published(spec: ServiceSpec) -> bool:
    container = spec.task_template.container_spec
    return container is not None and has_registry(container.image) and not is_built(spec)
