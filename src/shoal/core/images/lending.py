"""Which nodes to ask for an image that its registry doesn't deliver. Pure.

Nodes don't list pulled images by tag or id. So a manager asks when a pull has failed.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.images.pins import pins_of
from shoal.core.images.shared import can_send_images
from shoal.core.view import SwarmView
from shoal.language.image_reference import Reference, parse_reference
from shoal.model.base import replace
from shoal.model.containers.spec import ImagePin
from shoal.model.objects import Node
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState

MAX_NODES_ASKED = 10
_DIGEST_TAG = "sha256-"


def digest_as_tag(reference: Reference) -> Reference:
    """Return the name by which to ask for whatever image a node knows under a digest or an id.

    The manifest in the answer has another digest if the registry had an index, or the node has dropped the blobs.
    """
    return replace(reference, tag=_DIGEST_TAG + reference.digest.partition(":")[2], digest="")


def requested_name(repository: str, tag: str) -> str:
    """Return the name that a request means; the reverse of `digest_as_tag`."""
    return f"{repository}@{tag.replace('-', ':', 1)}" if tag.startswith(_DIGEST_TAG) else f"{repository}:{tag}"


def names_needed(spec: ServiceSpec, known_images: Iterable[ImagePin] = ()) -> set[str]:
    """Return the names by which a node may ask for the image of a task."""
    container = spec.task_template.container_spec
    assert container is not None, "the specs of services have a container"
    wanted = parse_reference(container.image).with_default_tag()
    own = f"{wanted.name}@{wanted.digest}" if wanted.digest else wanted.canonical
    return {own, *(f"{wanted.name}@{pin.id}" for pin in (*pins_of(spec), *known_images))}


def nodes_to_ask(view: SwarmView, asking: Node, name: str) -> list[Node]:
    """Return the nodes most likely to have an image: those that list it, then those that ran the waiting services."""
    waiting = (task for task in view.tasks_of_node(asking.id) if task.status.state < TaskState.READY)
    peers = (peer for id_ in {task.service_id for task in waiting} for peer in view.tasks_of_service(id_))
    ran_at_ns = {peer.node_id: peer.running_since_ns for peer in sorted(peers, key=lambda peer: peer.running_since_ns)}
    others = (node for node in view.nodes() if node.id != asking.id and can_send_images(node))
    alike = [node for node in others if node.description.platform == asking.description.platform]
    alike.sort(key=lambda node: (-ran_at_ns.get(node.id, 0), node.manager_status is None, node.number))
    alike.sort(key=lambda node: name not in (node.description.pulled_images or ()))
    return alike[:MAX_NODES_ASKED]
