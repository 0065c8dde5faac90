"""Keeps copies of the swarm's own images as Shoal 0.7 does, while a manager runs that version or an earlier one.

Each of those managers computes which two managers keep an image, and relies on the others doing the same.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping

import structlog

from shoal.core.images.copies import COPIES
from shoal.core.images.holders import takes_copies
from shoal.core.images.shared import file_images, holders, images_of
from shoal.engine.protocol import Images
from shoal.errors import ShoalError
from shoal.language.image_reference import parse_reference
from shoal.manager.images.needed import essential_specs
from shoal.model.objects import Node, Service
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState
from shoal.store.apply import Change
from shoal.store.store import Store

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 30.0


class CopiesOnManagers:
    """Fetches the images that this manager should have according to `copies_to_fetch`.

    Args:
        store: has the services and the nodes' lists of images.
        images: those of this node.
        node_id: this node's id.
        obtain: fetches an image from the swarm.
    """

    def __init__(self, store: Store, images: Images, node_id: str, obtain: Callable[[str], Awaitable[str]]) -> None:
        self._store = store
        self._images = images
        self._node_id = node_id
        self._obtain = obtain

    async def run(self) -> None:
        """Act on every change that matters, forever."""
        needed: dict[str, str] = {}
        is_mixed = False

        def matters(change: Change) -> bool:
            return (is_mixed or change.kind == "node") and _matters(change, needed)

        follower = self._store.follow("service", "node", only=matters)
        while True:
            is_mixed = not all(map(takes_copies, self._store.view.managers()))
            specs = await self._store.view.examine(essential_specs) if is_mixed else []
            needed = needed_images(spec for _, spec in specs)
            has_failed = not await self._fetch_missing(needed)
            await follower.wait(RETRY_SECONDS if has_failed else None)

    async def _fetch_missing(self, needed: dict[str, str]) -> bool:
        view = self._store.view
        for digest, repository in needed.items():
            await self._images.keep(repository, digest)
        is_complete = True
        for reference in copies_to_fetch(view.managers(), needed, self._node_id):
            try:
                await self._obtain(reference)
                _log.info("keeping a copy of an image", image=reference)
            except ShoalError as error:
                is_complete = False
                _log.warning("could not copy an image", image=reference, reason=error.message)
        return is_complete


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


def needed_images(specs: Iterable[ServiceSpec]) -> dict[str, str]:
    """Return the digests of the swarm's own images that were chosen for services, with their repositories."""
    needed: dict[str, str] = {}
    for spec in specs:
        if (container := spec.task_template.container_spec) is not None:
            needed |= {image.digest: parse_reference(container.image).name for image in images_of(spec)}
            needed |= file_images(spec)
    return needed


def _matters(change: Change, needed: dict[str, str]) -> bool:
    """Return whether a change may call for copies besides those of the `needed` images."""
    old, new = change.old, change.new
    if isinstance(new, Service):
        if isinstance(old, Service) and old.spec is new.spec:
            return False
        return not needed_images((new.spec,)).items() <= needed.items()
    if isinstance(old, Node) and isinstance(new, Node):
        return (old.status.state, old.description, old.manager_status) != (
            new.status.state,
            new.description,
            new.manager_status,
        )
    return isinstance(old or new, Node)
