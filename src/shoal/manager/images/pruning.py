"""Tells nodes which images the swarm needs, and has them remove the others on request."""

from __future__ import annotations

import asyncio
import contextlib
import itertools

from shoal.core.images.tags import TAGS
from shoal.errors import ShoalError
from shoal.lib.supervise import gather
from shoal.manager.images.needed import images_to_keep
from shoal.manager.sessions.monitoring import NodeLinks
from shoal.model.base import replace
from shoal.model.monitoring import CollectImages, FromNode, ImagesCollected, RequestNeededImages
from shoal.model.objects import Node
from shoal.store.store import Store

# less than clients wait for a response
PRUNE_SECONDS = 75.0


class ImageNeeds:
    """A listener of `NodeLinks`."""

    def __init__(self, store: Store, links: NodeLinks) -> None:
        self._store = store
        self._links = links
        self._request_ids = itertools.count(1)
        self._awaited: dict[tuple[str, int], asyncio.Future[ImagesCollected]] = {}

    def on_session_opened(self, node_id: str) -> None:
        """Nodes ask when they need to know."""

    def handle(self, node_id: str, message: FromNode) -> None:
        if isinstance(message, RequestNeededImages):
            self._links.begin(node_id, lambda: self._respond(node_id, message.request_id))
        elif isinstance(message, ImagesCollected):
            awaited = self._awaited.get((node_id, message.request_id))
            if awaited is not None and not awaited.done():
                awaited.set_result(message)

    async def _respond(self, node_id: str, request_id: int) -> None:
        # A deposed leader may lack the newest revisions. It stays silent, and the node removes nothing.
        with contextlib.suppress(ShoalError):
            await self._store.barrier()
            needed = await self._store.view.examine(images_to_keep)
            references = (*needed.references, *self._bases_on(node_id))
            await self._links.send(node_id, replace(needed, request_id=request_id, references=references))

    def _bases_on(self, node_id: str) -> list[str]:
        """A manager keeps its copy of a tag that people have set, or each `FROM` would fetch it again."""
        node = self._store.view.node(node_id)
        if node is None or node.manager_status is None:
            return []
        tags = TAGS.all(self._store.view).values()
        meant = {image.digest for tag in tags for image in tag.images if not image.is_of_deployment}
        # only copies: naming any other image would make it count as that of a release
        copies = (image for image in node.description.images if not image.tag and image.digest in meant)
        return [f"{image.repository}@{image.digest}" for image in copies]

    async def prune(self, is_dry_run: bool) -> list[tuple[Node, ImagesCollected]]:
        """Have all nodes remove their spare images; return what each has done, or why it hasn't."""
        nodes = sorted(self._store.view.find(Node), key=lambda node: (node.description.hostname, node.id))
        return list(zip(nodes, await gather(*(self._prune(node, is_dry_run) for node in nodes)), strict=True))

    async def _prune(self, node: Node, is_dry_run: bool) -> ImagesCollected:
        request = CollectImages(request_id=next(self._request_ids), is_dry_run=is_dry_run)
        awaited: asyncio.Future[ImagesCollected] = asyncio.get_running_loop().create_future()
        self._awaited[node.id, request.request_id] = awaited

        async def request_collection() -> None:
            await self._links.send(node.id, request)
            await awaited

        work = self._links.begin(node.id, request_collection)
        try:
            if work is None:
                return ImagesCollected(hindrance="it is not connected")
            await asyncio.wait({work}, timeout=PRUNE_SECONDS)
            if awaited.done() and not awaited.cancelled():
                return awaited.result()
            return ImagesCollected(hindrance="it did not answer; it may still have removed images")
        finally:
            del self._awaited[node.id, request.request_id]
            if work is not None:
                work.cancel()
