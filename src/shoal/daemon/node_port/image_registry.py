"""Serves the swarm's own images to its nodes: the read-only part of a registry, on the node port of managers.

A manager that lacks an image redirects to one that has it, or reads it from a worker, which doesn't listen itself.
Workers receive only what their tasks need, and the copies that the leader asks of them.
An image that no node lists is asked for (`core/images/lending.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
from collections.abc import Callable, Collection
from itertools import chain
from pathlib import Path

from aiohttp import web

from shoal.core.data.standby.copies import standby_services
from shoal.core.data.volumes.moves.placement import arriving_services
from shoal.core.dispatch.prefetch import upcoming_service
from shoal.core.images.copies import is_asked_for
from shoal.core.images.lending import names_needed, nodes_to_ask, requested_name
from shoal.core.images.shared import holders, images_by_digest, is_awaited_from_node
from shoal.core.images.tags import digests_for, find_images
from shoal.engine.images.formats import OCI_MANIFEST, Blob, Manifest, parse_manifest, sha256
from shoal.engine.protocol import Images
from shoal.errors import InvalidArgument, NotFound, ShoalError, Unavailable
from shoal.language.image_reference import parse_reference
from shoal.language.platform import Platform, platform_of, unsuitability
from shoal.lib.supervise import gather
from shoal.manager.sessions.remote_containers import RemoteContainers
from shoal.model.containers.spec import ImagePin
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.node_port import Identity
from shoal.model.objects import Node
from shoal.model.specs import ServiceSpec
from shoal.model.states import Role, TaskState
from shoal.rpc.begun_response import break_off_if_begun
from shoal.store.store import Store

MANIFEST_PATH = "/v2/{name:.+}/manifests/{reference}"
BLOB_PATH = "/v2/{image}/blobs/{digest}"
# added by a redirect, so that managers with outdated knowledge don't send a node back and forth
_REDIRECTED = "redirected"
_MANIFESTS_CACHED = 100
_LOANS_REMEMBERED = 1000
# for a node to say whether it has an image
_ASK_SECONDS = 5.0
_RANGE = re.compile(r"bytes=([0-9]+)-")
# returns the digests or names of the images that a task may need, given its spec and its known images
_Needs = Callable[[ServiceSpec, tuple[ImagePin, ...]], Collection[str]]


class ImageRegistry:
    """Serves the swarm's images to nodes, as a registry would.

    Args:
        store: says which nodes have which images, and what their tasks need.
        images: those of this node.
        remote: reads from other nodes.
        node_id: this node's id.
    """

    def __init__(self, store: Store, images: Images, remote: RemoteContainers, node_id: str) -> None:
        self._store = store
        self._images = images
        self._remote = remote
        self._node_id = node_id
        self._manifests: dict[str, bytes] = {}
        # by the asking node and the digest that it was given: the node that has the image, and the manifest
        self._loans: dict[tuple[str, str], tuple[str, Manifest]] = {}

    async def manifest(self, request: web.Request, identity: Identity) -> web.StreamResponse:
        """Return the manifest of a name with tag or digest; for a tag, the one for the caller's platform."""
        name, reference = request.match_info["name"], request.match_info["reference"]
        text = f"{name}@{reference}" if ":" in reference else f"{name}:{reference}"
        try:
            if ":" in reference and not self._find(text):
                # the leader chose this image, so it may know of a holder that this manager doesn't yet
                await self._store.barrier()
            found = [image for image in self._find(text) if ":" in reference or self._suits(identity, image)]
            if found:
                await self._check_allowed(identity, found[0].digest)
                content = await self._read_manifest(found[0].digest)
            elif ":" in reference:
                raise NotFound(f"no node of the swarm has {text}")
            else:
                content = await self._borrow(identity, requested_name(name, reference))
        except ShoalError as error:
            return _refusal(error)
        media_type = parse_manifest(content).media_type or OCI_MANIFEST
        return web.Response(
            body=content, headers={"Content-Type": media_type, "Docker-Content-Digest": sha256(content)}
        )

    async def blob(self, request: web.Request, identity: Identity) -> web.StreamResponse:
        """Return a part of an image, from a given position on if requested. The path names the image's manifest."""
        image, digest = request.match_info["image"], request.match_info["digest"]
        try:
            lender_id, manifest = self._loans.get((identity.node_id, image), ("", None))
            if manifest is None:
                await self._check_allowed(identity, image)
            blob = _blob_in(manifest or parse_manifest(await self._read_manifest(image)), digest)
            await self._images.restore_blob(digest)
            path = self._images.blob(digest)
            if path is not None:
                return web.FileResponse(path, headers={"Content-Type": "application/octet-stream"})
            others = self._holders(image)
            if lender_id and not others:
                return await self._relay(request, lender_id, blob)
            addresses = [node.manager_status.address for node in others if node.manager_status is not None]
            if addresses and _REDIRECTED not in request.query:
                random.shuffle(addresses)
                location = f"https://{addresses[0]}{request.path}?{_REDIRECTED}=1"
                return web.Response(status=307, headers={"Location": location})
            workers = [node.id for node in others if node.manager_status is None]
            if not workers:
                raise Unavailable(f"no node that has {image} can be reached")
            random.shuffle(workers)
            return await self._relay(request, workers[0], blob)
        except ShoalError as error:
            break_off_if_begun(request, error.message)
            return _refusal(error)

    async def _relay(self, request: web.Request, node_id: str, blob: Blob) -> web.StreamResponse:
        """Pass a blob on from another node."""
        requested = _RANGE.fullmatch(request.headers.get("Range", ""))
        offset = min(int(requested[1]), blob.size) if requested else 0
        response = web.StreamResponse(status=206 if requested else 200)
        response.content_length = blob.size - offset
        if requested:
            response.headers["Content-Range"] = f"bytes {offset}-{blob.size - 1}/{blob.size}"
        chunks = self._remote.read_blob(node_id, blob.digest, offset)
        try:
            first = await anext(chunks, b"")
            await response.prepare(request)
            await response.write(first)
            async for chunk in chunks:
                await response.write(chunk)
            await response.write_eof()
        finally:
            await chunks.aclose()
        return response

    async def _borrow(self, identity: Identity, name: str) -> bytes:
        """Return the manifest of an image that some node has from a registry. Raises NotFound."""
        await self._check_needed(identity, name, names_needed)
        asking = self._store.view.get(Node, identity.node_id)
        nodes = nodes_to_ask(self._store.view, asking, name) if asking is not None else []
        answers = await gather(*(self._manifest_on(node.id, name) for node in nodes))
        for node, content in zip(nodes, answers, strict=True):
            if content:
                while len(self._loans) >= _LOANS_REMEMBERED:
                    del self._loans[next(iter(self._loans))]
                self._loans[identity.node_id, sha256(content)] = node.id, parse_manifest(content)
                return content
        raise NotFound(f"no node of the swarm has {name}")

    async def _manifest_on(self, node_id: str, name: str) -> bytes:
        """Return the manifest of a node's image; empty if it has none, or doesn't answer."""
        with contextlib.suppress(ShoalError, TimeoutError):
            async with asyncio.timeout(_ASK_SECONDS):
                if node_id == self._node_id:
                    return await self._read_manifest(self._images.manifest_of(name))
                return b"".join([chunk async for chunk in self._remote.read_blob(node_id, "", manifest_of=name)])
        return b""

    # -- what there is, and who may have it

    def _find(self, reference: str) -> tuple[SharedImage, ...]:
        found = find_images(self._store.view, reference)
        if found or "@" not in reference:
            return found
        # what the store says about this node may be outdated
        with contextlib.suppress(InvalidArgument):
            return images_by_digest(self._images.shared(), parse_reference(reference))
        return ()

    def _suits(self, identity: Identity, image: SharedImage) -> bool:
        node = self._store.view.get(Node, identity.node_id)
        wanted = platform_of(node.description.platform.architecture) if node is not None else Platform(os="")
        its = Platform(architecture=image.architecture, os=image.os, variant=image.variant)
        return unsuitability(its, wanted) is not None

    async def _check_allowed(self, identity: Identity, digest: str) -> None:
        await self._check_needed(identity, digest, lambda spec, _known: digests_for(self._store.view, spec))

    async def _check_needed(self, identity: Identity, image: str, needs: _Needs) -> None:
        """Raise NotFound if a worker asks for an image that none of its tasks needs."""
        if identity.role == Role.MANAGER or self._is_needed(identity.node_id, image, needs):
            return
        # the worker heard of its task from the leader, possibly before this manager did
        await self._store.barrier()
        if not self._is_needed(identity.node_id, image, needs):
            raise NotFound(f"no task of node {identity.node_id} needs {image}")

    def _is_needed(self, node_id: str, image: str, needs: _Needs) -> bool:
        view = self._store.view
        # a node pulls the image for a successor before that is assigned to it
        waiting = (task for state in (TaskState.NEW, TaskState.PENDING) for task in view.unassigned_tasks(state))
        upcoming = (task for task in waiting if task.pull_node_id == node_id)
        tasks = (task for task in chain(view.tasks_of_node(node_id), upcoming) if task.is_wanted and not task.container)
        of_tasks = (needs(view.revision_of(task).spec, task.known_images) for task in tasks)
        updated = filter(None, (upcoming_service(view, task) for task in view.tasks_of_node(node_id)))
        coming = chain(arriving_services(view, node_id), standby_services(view, node_id))
        arriving = (needs(service.spec, ()) for service in chain(updated, coming))
        return any(image in needed for needed in chain(of_tasks, arriving)) or is_asked_for(view, node_id, image)

    def _holders(self, image: str) -> list[Node]:
        nodes = holders(self._store.view.find(Node), image)
        return [node for node in nodes if node.id != self._node_id]

    async def _read_manifest(self, digest: str) -> bytes:
        if digest in self._manifests:
            return self._manifests[digest]
        path: Path | None = self._images.blob(digest)
        if path is not None:
            content = await asyncio.to_thread(path.read_bytes)
        else:
            content = await self._read_elsewhere(digest)
        while len(self._manifests) >= _MANIFESTS_CACHED:
            del self._manifests[next(iter(self._manifests))]
        self._manifests[digest] = content
        return content

    async def _read_elsewhere(self, digest: str) -> bytes:
        failure: ShoalError = NotFound(f"no node of the swarm has {digest} any more")
        if is_awaited_from_node(self._store.view.find(Node), digest):
            failure = Unavailable(f"the node that has {digest} has yet to connect")
        for node in self._holders(digest):
            try:
                return b"".join([chunk async for chunk in self._remote.read_blob(node.id, digest)])
            except ShoalError as error:
                failure = error
        raise failure


def _blob_in(manifest: Manifest, digest: str) -> Blob:
    for blob in (manifest.config, *manifest.layers):
        if blob.digest == digest:
            return blob
    raise NotFound(f"the image has no blob {digest}")


def _refusal(error: ShoalError) -> web.Response:
    """Return an error in the form in which registries send it."""
    code = "MANIFEST_UNKNOWN" if isinstance(error, NotFound) else "DENIED"
    return web.json_response({"errors": [{"code": code, "message": error.message}]}, status=error.status)
