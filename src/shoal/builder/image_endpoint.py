"""Through this the builder takes base images from this node, and returns what it has built.

It speaks the protocol of registries (OCI distribution), as far as BuildKit needs it, on the loopback address of the
builder's own network namespace. Each build has a random key, which is part of all its paths and ends with it.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path

import structlog
from aiohttp import web

from shoal.builder.file_sending import send_file
from shoal.builder.loopback import LOOPBACK, listen_beside
from shoal.builder.swarm_bases import SwarmBases
from shoal.core.build.control import IMAGE_PATH, PORT_COLON, Endpoint, base_images, change_solve, swarm_bases
from shoal.core.images.shared import image_for
from shoal.engine.images.formats import candidates_for, is_index, parse_index, parse_json
from shoal.engine.images.images import LocalImages
from shoal.errors import InvalidArgument, NotFound, ShoalError
from shoal.language.image_reference import parse_reference
from shoal.language.platform import Platform, platform_of
from shoal.lib.supervise import shielded
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.model.containers.swarm_images import SharedImage

_log = structlog.get_logger(__name__)

CHUNK_BYTES = 1 << 20
# manifests of BuildKit are a few kilobytes
MAX_MANIFEST_BYTES = 4 << 20
KEY_BYTES = 12
CONTEXT_PATH = "context"
# below the root of a buildkitd, whose worker has a name such as runc-overlayfs
BUILDER_BLOBS = "runc-*/content/blobs/sha256"
DIGEST_HEADER = "Docker-Content-Digest"
OCI_MANIFEST = "application/vnd.oci.image.manifest.v1+json"


class Build:
    """What passes between this node and the builder during one build.

    `names` are for the image; `image_id` is empty until it has arrived. `failure` says why it could not be taken.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self.names: tuple[str, ...] = ()
        self.image_id = ""
        self.failure = ""
        self.context: Path | None = None
        self.has_received = False
        # None: the build is for several
        self.platform: Platform | None = None

    @property
    def context_url(self) -> str:
        """Where the builder finds the archive `context`."""
        return f"http://{self.endpoint.prefix}{CONTEXT_PATH}"


class ImageEndpoint:
    """The registry from which BuildKit gets this node's images, and to which it sends results.

    Args:
        images: the images of this node.
        machine: the kernel's name of this machine's architecture.
        announce: called after each new image, before its builder gets an answer.
        builder_root: the directory with the builder's data, if it is known. Blobs in it are linked instead of copied.
        swarm: its tags go before those of this node.
    """

    def __init__(
        self,
        images: LocalImages,
        machine: str,
        announce: Callable[[], Awaitable[None]],
        builder_root: Path | None,
        swarm: SwarmBases | None = None,
    ) -> None:
        self._swarm = swarm
        self._builder_root = builder_root
        self._announce = announce
        self._images = images
        self._machine = machine
        self._builds: dict[str, Build] = {}
        self._has_leftovers = False
        self._runner: web.AppRunner | None = None
        self._address = ""

    async def start(self, pid: int) -> None:
        """Listen in the network namespace of a process. Raises OSError if it is gone."""
        application = web.Application(client_max_size=MAX_MANIFEST_BYTES)
        application.middlewares.append(_respond_to_errors)
        application.add_routes(
            [
                web.get("/v2/", self._respond_with_version),
                web.get(f"/{{key}}/{CONTEXT_PATH}", self._send_context),
                web.get("/v2/{key}/{name:.+}/blobs/{digest}", self._send_blob),
                web.post(f"/v2/{{key}}/{IMAGE_PATH}/blobs/uploads/", self._begin_upload),
                web.put(f"/v2/{{key}}/{IMAGE_PATH}/blobs/uploads/new", self._handle_blob),
                web.get("/v2/{key}/{name:.+}/manifests/{reference}", self._send_manifest),
                web.put(f"/v2/{{key}}/{IMAGE_PATH}/manifests/{{reference}}", self._handle_manifest),
            ]
        )
        listener = await asyncio.to_thread(listen_beside, pid)
        self._address = f"{LOOPBACK}:{listener.getsockname()[1]}"
        self._runner = web.AppRunner(
            application, access_log=None, handle_signals=False, shutdown_timeout=0, read_bufsize=CHUNK_BYTES
        )
        await self._runner.setup()
        await web.SockSite(self._runner, listener).start()

    async def stop(self) -> None:
        """Stop listening."""
        runner, self._runner = self._runner, None
        if runner is not None:
            await runner.cleanup()

    @asynccontextmanager
    async def open_build(self) -> AsyncIterator[Build]:
        """Provide the paths for one build. Parts of images stay on this node until it is over."""
        build = Build(Endpoint(address=self._address, key=secrets.token_hex(KEY_BYTES)))
        self._builds[build.endpoint.key] = build
        try:
            with self._images.content.holding_blobs():
                yield build
        finally:
            del self._builds[build.endpoint.key]
            self._has_leftovers |= build.has_received and not build.image_id
            # as long as another build holds parts of images, none can be deleted
            if self._has_leftovers and not self._builds:
                self._has_leftovers = False
                await shielded(self._images.collect())

    def prepare(self, request: bytes, build: Build, hides_image: Callable[[str], bool] | None = None) -> bytes:
        """Make a SolveRequest take images from here, and return its image to here. Raises InvalidArgument."""
        records = self._images.content.index.records_by_manifest()
        bases = base_images(
            each
            for each in records
            if hides_image is None or not all(map(hides_image, (*each[1].tags, *each[1].digests)))
        )
        tags = {name: each for name, each in self._swarm_tags().items() if hides_image is None or not hides_image(name)}
        machine = platform_of(self._machine)
        changed = change_solve(request, build.endpoint, (*bases, *swarm_bases(tags, machine)), machine)
        build.names, build.platform = changed.names, changed.platform
        return changed.request

    def digests(self) -> dict[str, str]:
        """Return the digests of the manifests that `FROM` takes, by their tags. That of a lost tag is empty."""
        records = self._images.content.index.records_by_manifest()
        digests = {tag: digest for digest, record in records for tag in record.tags}
        for name, images in self._swarm_tags().items():
            if image := image_for(images, platform_of(self._machine)):
                digests[name] = image.digest
            elif not images:
                digests[name] = ""
        return digests

    def _swarm_tags(self) -> Mapping[str, tuple[SharedImage, ...]]:
        return self._swarm.tags() if self._swarm is not None else {}

    async def _digest_of_tag(self, build: Build, name: str) -> str:
        """Fetch the image that the swarm knows by this tag. Return its digest, if there is one. Raises ShoalError."""
        images = self._swarm_tags().get(name)
        if self._swarm is not None and images is not None:
            if not images:
                raise NotFound(self._swarm.why_lost(name))
            if image := image_for(images, build.platform or platform_of(self._machine)):
                await self._obtain(image)
                return image.digest
        index = self._images.content.index
        image_id = index.find_name(name)
        return index.manifest_digest(image_id) if image_id is not None else ""

    async def _obtain(self, image: SharedImage) -> None:
        assert self._swarm is not None, "it has named the image"
        try:
            await self._swarm.obtain(image)
        except ShoalError as error:
            # a base for another platform arrives with an error, since it can't run here
            if image.digest not in dict(self._images.content.index.records_by_manifest()):
                name = parse_reference(f"{image.repository}:{image.tag}").familiar
                raise NotFound(f"the newest image {name} can't be fetched from its node: {error.message}") from None

    async def add_again(self, image_id: str, names: tuple[str, ...]) -> None:
        """Do what the arrival of an image does, for one that is here already. Raises NotFound if it isn't."""
        with self._images.content.holding_blobs():
            await self._images.add_built_again(image_id, names)
        await self._announce()

    def _build(self, request: web.Request) -> Build:
        build = self._builds.get(request.match_info["key"])
        if build is None:
            raise NotFound("this build is over")
        return build

    async def _respond_with_version(self, _request: web.Request) -> web.StreamResponse:
        return web.json_response({})

    async def _send_context(self, request: web.Request) -> web.StreamResponse:
        context = self._build(request).context
        if context is None:
            raise NotFound("this build has no archive")
        return await send_file(request, context, "application/x-tar")

    async def _send_blob(self, request: web.Request) -> web.StreamResponse:
        build, digest = self._build(request), request.match_info["digest"]
        path = self._images.content.blob_path(digest)
        await self._images.restore_blob(digest)
        # before it sends a blob, the builder asks whether it is here
        if not path.exists() and request.match_info["name"] == IMAGE_PATH and self._builder_root is not None:
            build.has_received = True
            await uninterrupted(in_own_thread(self._link_blob, self._builder_root, digest))
        if not path.exists():
            raise NotFound(f"blob {digest} is not on this node")
        return web.FileResponse(path, headers={DIGEST_HEADER: digest, "Content-Type": "application/octet-stream"})

    def _link_blob(self, root: Path, digest: str) -> None:
        # if this fails, the builder sends the blob, and the user learns the reason if that fails, too
        with suppress(OSError):
            for directory in root.glob(BUILDER_BLOBS):
                if self._images.content.link_blob(directory / digest.removeprefix("sha256:"), digest):
                    return

    async def _begin_upload(self, request: web.Request) -> web.StreamResponse:
        self._build(request)
        return web.Response(status=202, headers={"Location": f"{request.path}new", "Range": "0-0"})

    async def _handle_blob(self, request: web.Request) -> web.StreamResponse:
        build, digest = self._build(request), request.query.get("digest", "")
        build.has_received = True
        with _noting_failure(build):
            await self._images.add_blob(aiter(request.content.iter_any()), digest)
        location = f"/v2/{build.endpoint.key}/{IMAGE_PATH}/blobs/{digest}"
        return web.Response(status=201, headers={DIGEST_HEADER: digest, "Location": location})

    async def _send_manifest(self, request: web.Request) -> web.StreamResponse:
        build, name, reference = self._build(request), request.match_info["name"], request.match_info["reference"]
        if reference.startswith("sha256:"):
            digest = reference
        else:
            registry, _, path = name.partition("/")
            with _noting_failure(build):
                digest = await self._digest_of_tag(build, f"{registry.replace(PORT_COLON, ':')}/{path}:{reference}")
        if not digest or not self._images.content.blob_path(digest).exists():
            raise NotFound(f"manifest {name}:{reference} is not on this node")
        content = self._images.content.read_blob(digest)
        media_type = str(parse_json(content, "manifest").get("mediaType") or OCI_MANIFEST)
        return web.Response(body=content, headers={DIGEST_HEADER: digest, "Content-Type": media_type})

    async def _handle_manifest(self, request: web.Request) -> web.StreamResponse:
        """Store a manifest. The one with a tag arrives last: with it, the image is complete."""
        build, content = self._build(request), await request.read()
        build.has_received = True
        digest = self._images.content.put_blob(content)
        if not request.match_info["reference"].startswith("sha256:"):
            with _noting_failure(build):
                build.image_id = await self._images.add_built(self._choose(content), build.names)
            await self._announce()
        location = f"/v2/{build.endpoint.key}/{IMAGE_PATH}/manifests/{digest}"
        return web.Response(status=201, headers={DIGEST_HEADER: digest, "Location": location})

    def _choose(self, manifest: bytes) -> bytes:
        """Return the manifest of the image itself. Several may have arrived together, along with attestations."""
        if not is_index(manifest):
            return manifest
        entries = parse_index(manifest)
        # if none runs on this machine, it was built for another one, as the user wished
        chosen = next(iter(candidates_for(entries, platform_of(self._machine)) or entries), None)
        if chosen is None:
            raise InvalidArgument("the builder returned no image")
        return self._images.content.read_blob(chosen.blob.digest)


@contextmanager
def _noting_failure(build: Build) -> Iterator[None]:
    """Keep the reason for a refusal: the builder only passes on that there was one."""
    try:
        yield
    except ShoalError as error:
        build.failure = error.message
        raise


@web.middleware
async def _respond_to_errors(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    try:
        return await handler(request)
    except ShoalError as error:
        _log.debug("refused a request of the builder", method=request.method, reason=error.message)
        errors = [{"code": "UNKNOWN", "message": error.message}]
        return web.json_response({"errors": errors}, status=error.status)
