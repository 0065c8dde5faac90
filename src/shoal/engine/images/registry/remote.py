"""Operations on registries: reading manifests, blobs and tags, checking logins, and pushing."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Coroutine, Iterable, Mapping
from contextlib import aclosing
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

import aiohttp

from shoal.engine.images.content import Content
from shoal.engine.images.formats import (
    DOCKER_LIST,
    DOCKER_MANIFEST,
    MAX_CANDIDATES,
    OCI_INDEX,
    OCI_MANIFEST,
    Blob,
    PlatformManifest,
    candidates_for,
    is_index,
    media_type_of,
    parse_index,
    parse_json,
    parse_manifest,
    runs_on,
    sha256,
    short_digest,
)
from shoal.engine.images.registry.client import FIRST_DELAY_SECONDS, LONGEST_DELAY_SECONDS, RegistryHttp
from shoal.engine.images.registry.downloads import download
from shoal.engine.images.registry.errors import LOG_IN, unknown_response
from shoal.engine.images.registry.hosts import (
    INDEX_HOST,
    RegistryEndpoint,
    RegistrySettings,
    TransferLimits,
    endpoints_of,
    host_of,
    is_insecure,
    resolve_location,
)
from shoal.engine.images.registry.outgoing import OutgoingImage
from shoal.engine.protocol import PullProgress, RegistryCredentials
from shoal.errors import NotFound, ShoalError, Unauthenticated, Unavailable
from shoal.language.image_reference import DEFAULT_REGISTRY, Reference
from shoal.language.platform import Platform
from shoal.lib.backoff import Backoff
from shoal.lib.locks import NamedLocks
from shoal.lib.supervise import cancel_and_wait
from shoal.model.base import Struct, replace

# behind a proxy there may be no working name server
LOOKUP_SECONDS = 3.0
_CHUNK_BYTES = 1 << 20
_ACCEPT = {"Accept": f"{OCI_INDEX}, {DOCKER_LIST}, {OCI_MANIFEST}, {DOCKER_MANIFEST}"}
_CREATED = 201
Emit = Callable[[PullProgress], None]


class FoundManifest(Struct):
    """A manifest found in a registry; `platforms` is empty if the manifest doesn't state them."""

    digest: str
    media_type: str
    size: int
    content: bytes = b""
    platforms: tuple[PlatformManifest, ...] = ()


class Repository:
    """One repository in a registry; created by `open_repository`.

    `uploads` is shared by all pushes, so that a blob is sent to a repository once. A registry can also refuse a
    manifest while another upload replaces one of its blobs.
    """

    def __init__(
        self,
        reference: Reference,
        http: RegistryHttp,
        limits: TransferLimits | None = None,
        uploads: NamedLocks | None = None,
    ) -> None:
        self._uploads = uploads or NamedLocks()
        self._limits = limits or TransferLimits()
        self._reference = reference
        self._http = http
        self._path = f"/v2/{reference.path}"

    async def current_digest(self) -> str:
        """Return the current digest of the name, or an empty string. Doesn't count towards Docker Hub's pull limit."""
        headers = await self._head(self._manifest_path(self._reference), _ACCEPT)
        return headers.get("Docker-Content-Digest", "") if headers is not None else ""

    async def _head(self, path: str, headers: Mapping[str, str] | None = None) -> Mapping[str, str] | None:
        """Return the headers of a resource; None after a refusal, whose reason only another method can bring."""
        try:
            response = await self._http.send("HEAD", path, headers)
        except Unavailable:
            raise
        except ShoalError:
            return None
        async with response:
            return response.headers

    async def manifest(self, digest: str = "") -> FoundManifest:
        """Return the manifest or index of the name, or of a digest, byte for byte.

        Raises:
            NotFound, Unauthenticated, Unavailable, ShoalError: it isn't available.
        """
        reference = self._reference
        if digest:
            reference = Reference(registry=reference.registry, path=reference.path, digest=digest)
        return await self._http.read(self._manifest_path(reference), partial(_found_manifest, reference), _ACCEPT)

    def _manifest_path(self, reference: Reference) -> str:
        return f"{self._path}/manifests/{reference.digest or reference.tag}"

    async def with_platforms(self, found: FoundManifest) -> FoundManifest:
        """Add the platforms to a manifest. For a single image they are in its config."""
        if found.platforms or is_index(found.content):
            return found
        blob = parse_manifest(found.content).config
        with contextlib.suppress(ShoalError):
            config = parse_json(await self.read_blob(blob), "image config")
            platform = PlatformManifest(
                blob=blob,
                architecture=str(config.get("architecture", "")),
                os=str(config.get("os", "")),
                variant=str(config.get("variant", "")),
            )
            return FoundManifest(
                digest=found.digest,
                media_type=found.media_type,
                size=found.size,
                content=found.content,
                platforms=(platform,),
            )
        return found

    async def read_blob(self, blob: Blob) -> bytes:
        """Return a small blob, such as a config. Raises ShoalError."""

        def checked(content: bytes, _: aiohttp.ClientResponse) -> bytes:
            if sha256(content) != blob.digest:
                raise ShoalError(f"the registry's content for blob {blob.digest} does not match its digest")
            return content

        return await self._http.read(f"{self._path}/blobs/{blob.digest}", checked)

    async def manifest_for(self, top: FoundManifest, platform: Platform) -> FoundManifest:
        """Return the manifest for a platform. Raises NotFound if there is none."""
        if not is_index(top.content):
            return top
        waiting = candidates_for(top.platforms, platform)
        for _ in range(MAX_CANDIDATES):
            if not waiting:
                break
            entry = waiting.pop(0)
            found = await self.manifest(entry.blob.digest)
            if is_index(found.content):
                waiting[:0] = candidates_for(found.platforms, platform)
            elif entry.architecture or runs_on(await self.read_blob(parse_manifest(found.content).config), platform):
                return found
        raise NotFound(f"no matching manifest for {platform.text} in the manifest list entries")

    async def fetch(
        self, manifest: bytes, content: Content, unneeded: Collection[str] = ()
    ) -> AsyncGenerator[PullProgress, None]:
        """Download a manifest's blobs, except the `unneeded`; yields progress. The caller protects the blobs."""
        parsed = parse_manifest(manifest)
        missing = []
        for layer in dict.fromkeys(parsed.layers):
            is_known = layer.digest in unneeded or content.blob_path(layer.digest).exists()
            yield PullProgress(
                status="Already exists" if is_known else "Pulling fs layer", id=short_digest(layer.digest)
            )
            if not is_known:
                missing.append(layer)
        free = asyncio.Semaphore(self._limits.downloads_at_once)

        async def bring(layer: Blob, emit: Emit) -> None:
            async with free:
                await download(self._http, self._reference.path, layer, content, _progress_emitter(layer, emit))
            emit(PullProgress(status="Download complete", id=short_digest(layer.digest)))

        async def bring_config(_: Emit) -> None:
            await download(self._http, self._reference.path, parsed.config, content, lambda _size: None)

        async with aclosing(_together([bring_config, *(partial(bring, layer) for layer in missing)])) as steps:
            async for step in steps:
                yield step

    async def push(self, image: OutgoingImage, origins: Mapping[str, str]) -> AsyncGenerator[PullProgress, None]:
        """Push an image; yields the progress of its layers.

        `origins`: for stored blobs that the registry probably has in another repository, that repository's path.
        """
        free, config = asyncio.Semaphore(self._limits.uploads_at_once), image.stored.config

        async def send(stored: Blob, emit: Emit) -> None:
            name = short_digest(stored.digest)

            def emit_layer(step: PullProgress) -> None:
                # like Docker, don't report the config, which isn't a layer
                if stored != config:
                    emit(replace(step, id=name))

            async with self._uploads[f"{self._reference.name}@{stored.digest}"], free:
                blob = await image.describe(stored)
                status = await self._reuse_blob(blob, origins.get(stored.digest, ""))
                if not status:
                    await self._upload(
                        blob, await image.file_of(stored), _progress_emitter(blob, emit_layer, "Pushing")
                    )
            emit_layer(PullProgress(status=status or "Pushed"))

        # the config first, so that a refusal doesn't wait until layers are compressed
        blobs = dict.fromkeys((config, *image.stored.layers))
        async with aclosing(_together([partial(send, blob) for blob in blobs])) as steps:
            async for step in steps:
                yield step
        manifest = image.manifest()
        headers = {"Content-Type": parse_manifest(manifest).media_type}
        response = await self._http.send("PUT", self._manifest_path(self._reference), headers, lambda: manifest)
        response.release()

    async def _reuse_blob(self, blob: Blob, origin: str) -> str:
        """Return how the repository has got a blob without an upload, in Docker's words; empty if it hasn't."""
        if await self._head(f"{self._path}/blobs/{blob.digest}") is not None:
            return "Layer already exists"
        return f"Mounted from {origin}" if origin and await self._mount(blob, origin) else ""

    async def _upload(self, blob: Blob, path: Path, report_progress: Callable[[int], None]) -> None:
        backoff = Backoff(FIRST_DELAY_SECONDS, LONGEST_DELAY_SECONDS)
        for attempts_left in reversed(range(self._http.attempts)):
            target = await self._begin_upload(blob)
            headers = {"Content-Type": "application/octet-stream", "Content-Length": str(path.stat().st_size)}
            try:
                body = partial(_pieces_of, path, report_progress)
                (await self._http.send("PUT", target, headers, body, is_patient=False)).release()
                break
            except Unavailable:
                # each attempt is a new upload, since the registry keeps the data of an interrupted one
                if not attempts_left:
                    raise
            await asyncio.sleep(backoff.next_delay_seconds())

    async def _mount(self, blob: Blob, origin: str) -> bool:
        """Make the registry take a blob from another of its repositories; return whether it did."""
        path = f"{self._path}/blobs/uploads/?{urlencode({'mount': blob.digest, 'from': origin})}"
        try:
            response = await self._http.send("POST", path, body=lambda: b"", reads_from=origin)
        except Unavailable:
            raise
        except ShoalError:
            # the user may push here, but not read there
            return False
        response.release()
        return response.status == _CREATED

    async def _begin_upload(self, blob: Blob) -> str:
        """Start an upload and return its URL."""
        begun = await self._http.send("POST", f"{self._path}/blobs/uploads/", body=lambda: b"")
        begun.release()
        location = begun.headers.get("Location", "")
        if not location:
            raise unknown_response("it gives no URL to upload a layer to")
        target = str(resolve_location(begun.url, location))
        return f"{target}{'&' if '?' in target else '?'}digest={quote(blob.digest, safe='')}"

    async def tags(self) -> tuple[str, ...]:
        """Return all tags of the repository."""
        found: list[str] = []
        path = f"{self._path}/tags/list"
        while path:
            tags, path = await self._http.read(path, _page_of_tags)
            found += tags
        return tuple(found)


class Registries:
    """Access to all registries. `settings` are the daemon's, and may be replaced at any time."""

    def __init__(self, settings: RegistrySettings) -> None:
        self.settings = settings
        self._uploads = NamedLocks()

    @contextlib.asynccontextmanager
    async def open_repository(
        self, reference: Reference, credentials: RegistryCredentials | None, action: str = "pull"
    ) -> AsyncIterator[Repository]:
        """Open the repository of a reference. Mirrors are used for pulls only."""
        async with await self._http(reference, credentials, action) as http:
            yield Repository(reference, http, self.settings.limits, self._uploads)

    async def check_login(self, registry: str, credentials: RegistryCredentials) -> None:
        """Check credentials with a registry. Raises Unauthenticated, Unavailable."""
        reference = Reference(registry=registry, path="")
        async with await self._http(reference, credentials, LOG_IN) as http:
            (await http.send("GET", "/v2/")).release()

    async def search(
        self, registry: str, words: str, limit: int, credentials: RegistryCredentials | None
    ) -> tuple[dict[str, Any], ...]:
        """Search a registry that has the first version of the registry API for this. Raises Unavailable, ShoalError."""
        reference = Reference(registry=registry, path="")
        async with await self._http(reference, credentials, "search") as http:
            try:
                content = await http.read(f"/v1/search?{urlencode({'q': words, 'n': limit})}", lambda body, _: body)
            except (Unavailable, Unauthenticated):
                raise
            except ShoalError as error:
                raise ShoalError(f"registry {registry} can't be searched: {error.message}") from None
        found = parse_json(content, "search result").get("results")
        return tuple(each for each in found or () if isinstance(each, dict))

    async def _http(self, reference: Reference, credentials: RegistryCredentials | None, action: str) -> RegistryHttp:
        names = {reference.registry, *(urlsplit(mirror).netloc for mirror in self.settings.mirrors)}
        if reference.registry != DEFAULT_REGISTRY:
            names = {reference.registry}
        insecure = [
            name
            for name in names - {DEFAULT_REGISTRY}
            if is_insecure(name, self.settings, await _addresses_of(host_of(name)))
        ]
        endpoints = endpoints_of(reference.registry, self.settings, frozenset(insecure))
        if action == "search" and reference.registry == DEFAULT_REGISTRY:
            endpoints = (RegistryEndpoint(url=f"https://{INDEX_HOST}"),)
        elif action != "pull":
            endpoints = tuple(endpoint for endpoint in endpoints if not endpoint.is_mirror)
        return RegistryHttp(reference, endpoints, credentials, action, attempts=self.settings.limits.attempts)


def _found_manifest(reference: Reference, content: bytes, response: aiohttp.ClientResponse) -> FoundManifest:
    found = sha256(content)
    if reference.digest and reference.digest != found:
        raise ShoalError(
            f"manifest verification failed for digest {reference.digest}: "
            f"the registry's manifest for {reference.familiar_name} has digest {found}"
        )
    document = parse_json(content, "manifest")
    if "mediaType" not in document and response.content_type in {OCI_MANIFEST, OCI_INDEX}:
        document["mediaType"] = response.content_type
    platforms = parse_index(content) if is_index(content) else ()
    return FoundManifest(
        digest=found, media_type=media_type_of(document), size=len(content), content=content, platforms=platforms
    )


def _page_of_tags(content: bytes, response: aiohttp.ClientResponse) -> tuple[list[str], str]:
    """Return the tags in a response, and the URL of the next ones."""
    tags = [str(tag) for tag in parse_json(content, "list of tags", {"tags": list}).get("tags") or ()]
    return tags, str(response.links["next"]["url"]) if "next" in response.links else ""


async def _addresses_of(host: str) -> tuple[str, ...]:
    """Return the addresses of a host, or none if it can't be resolved now."""
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(LOOKUP_SECONDS):
            found = await loop.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, TimeoutError):
        return ()
    return tuple(str(address[0]) for *_, address in found)


async def _together(works: Iterable[Callable[[Emit], Coroutine[Any, Any, None]]]) -> AsyncGenerator[PullProgress, None]:
    """Run all coroutines concurrently and yield the progress they report; the first failure cancels the others."""
    steps: asyncio.Queue[PullProgress | asyncio.Task[None]] = asyncio.Queue()
    tasks = [asyncio.create_task(work(steps.put_nowait)) for work in works]
    for task in tasks:
        task.add_done_callback(steps.put_nowait)
    left = len(tasks)
    try:
        while left:
            step = await steps.get()
            if isinstance(step, PullProgress):
                yield step
            else:
                left -= 1
                step.result()
    finally:
        await cancel_and_wait(*tasks)


def _progress_emitter(layer: Blob, emit: Emit, status: str = "Downloading") -> Callable[[int], None]:
    """Return a function that reports progress like Docker: every percent or half a megabyte."""
    least = min(layer.size // 100, 1 << 19)
    last = 0

    def report_progress(size: int) -> None:
        nonlocal last
        if abs(size - last) > least or (size == layer.size != last):
            last = size
            name = short_digest(layer.digest)
            emit(PullProgress(status=status, id=name, current_bytes=size, total_bytes=layer.size))

    return report_progress


async def _pieces_of(path: Path, report_progress: Callable[[int], None]) -> AsyncIterator[bytes]:
    with path.open("rb") as file:
        while piece := await asyncio.to_thread(file.read, _CHUNK_BYTES):
            yield piece
            report_progress(file.tell())
