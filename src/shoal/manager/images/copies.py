"""Keeps copies of the images that services use and no registry has, so that losing a node doesn't lose them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator

import structlog

from shoal.core.images.shared import copies_to_fetch, needed_images
from shoal.engine.protocol import Images
from shoal.errors import ShoalError
from shoal.manager.control.service_plans import previous_spec
from shoal.model.objects import Node, Service
from shoal.model.specs import ServiceSpec
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 30.0


class ImageCopies:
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
        follower = self._store.follow("service", "node", only=lambda change: _matters(change, needed))
        while True:
            needed = needed_images(specs_in_use(self._store.view))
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


def specs_in_use(view: View) -> Iterator[ServiceSpec]:
    """Yield the services' current specs, and the previous ones, to which they can be rolled back."""
    for service in view.find(Service):
        yield service.spec
        previous = previous_spec(view, service)
        if previous is not None:
            yield previous


def _matters(change: Change, needed: dict[str, str]) -> bool:
    """Return whether a change may call for copies besides those of the `needed` images."""
    old, new = change.old, change.new
    if isinstance(new, Service):
        if isinstance(old, Service) and old.spec is new.spec:
            return False
        return not needed_images((new.spec,)).items() <= needed.items()
    if isinstance(old, Node) and isinstance(new, Node):
        return (old.status.state, old.description.images, old.manager_status) != (
            new.status.state,
            new.description.images,
            new.manager_status,
        )
    return isinstance(old or new, Node)
