"""Moves images between this node and registries: pull, push and lookups."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Iterator
from contextlib import ExitStack, aclosing, contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any

from shoal.engine.events import NodeEvents
from shoal.engine.images.formats import (
    PLUGIN_CONFIG,
    Blob,
    mixes_families,
    parse_manifest,
    sha256,
    short_digest,
)
from shoal.engine.images.registry.outgoing import OutgoingImage
from shoal.engine.images.registry.remote import Registries, Repository
from shoal.engine.images.store import ImageStore
from shoal.engine.protocol import PullProgress, RegistryCredentials
from shoal.errors import InvalidArgument, NotFound, Unavailable
from shoal.language.image_reference import Reference, parse_reference
from shoal.language.platform import Platform, architecture_of, parse_platform, platform_of, unsuitability
from shoal.lib.clock import Clock
from shoal.model.base import replace
from shoal.model.containers.container import RemoteManifest, RemotePlatform
from shoal.model.containers.swarm_images import EndedTag

# limit for the registry lookups clients make before creating a service; Docker waits as long for a first response
RESPONSE_SECONDS = 15.0
MAX_ENDED_TAGS = 20
# A layer takes its archive and its files. These are about three times as large as a compressed archive.
PLAIN_FACTOR, COMPRESSED_FACTOR = 2, 4
_size_check: ContextVar[Callable[[int], None] | None] = ContextVar("size check", default=None)


@contextmanager
def checking_size(check: Callable[[int], None]) -> Iterator[None]:
    """Call `check` before each download within the block, with the bytes that the image will probably add."""
    token = _size_check.set(check)
    try:
        yield
    finally:
        _size_check.reset(token)


class RegistryTransfers(ImageStore):
    """Pulls and pushes images.

    Args:
        root: the image root.
        machine: `x86_64`, `aarch64`…; determines the platform to pull.
        clock: source of time.
        events: receives events about images.
        registries: where images come from.
    """

    def __init__(self, root: Path, machine: str, clock: Clock, events: NodeEvents, registries: Registries) -> None:
        super().__init__(root)
        self._machine = machine
        self._clock = clock
        self._events = events
        self.registries = registries
        self._compressed: dict[str, Blob] = {}
        # the ids of images that pulls have found here, once for each pull
        self._being_pulled: list[str] = []
        self.ended_tags: tuple[EndedTag, ...] = ()

    def end_tag(self, reference: str, digest: str = "") -> None:
        """Let the swarm know that a user has removed a tag from an image, or else has pulled or pushed it."""
        name = parse_reference(reference).with_default_tag()
        if not name.digest:
            ended = EndedTag(name=name.canonical, at_ns=self._clock.now_ns(), digest=digest)
            self.ended_tags = (*self.ended_tags, ended)[-MAX_ENDED_TAGS:]

    def _emit(self, action: str, image_id: str, name: str) -> None:
        """Publish an event about an image, with its labels if it still exists."""
        record = self.content.index.records().get(image_id)
        self._events.emit_image_event(action, image_id, name, record.labels if record is not None else {})

    async def pull(
        self,
        reference: str,
        credentials: RegistryCredentials | None = None,
        platform: str = "",
        is_for_tasks: bool = False,
    ) -> AsyncIterator[PullProgress]:
        """Pull an image. The last steps contain the digest and the status.

        An image that is new and `is_for_tasks` may be collected later, until a user pulls or tags it.
        """
        with ExitStack() as holds:
            async with aclosing(self._pull(reference, credentials, platform, is_for_tasks, holds)) as steps:
                async for step in steps:
                    yield step

    async def _pull(
        self,
        reference: str,
        credentials: RegistryCredentials | None,
        platform: str,
        is_for_tasks: bool,
        holds: ExitStack,
    ) -> AsyncGenerator[PullProgress, None]:
        target = parse_reference(reference).with_default_tag()
        if target.digest:
            target = replace(target, tag="")  # a digest is unambiguous
        wanted = parse_platform(platform) if platform else Platform()
        if not wanted.architecture:
            wanted = replace(platform_of(self._machine), os=wanted.os)
        before = self.content.index.find_name(target.canonical)
        async with self.registries.open_repository(target, credentials) as repository:
            digest = target.digest or (await repository.current_digest() if before is not None else "")
            image_id = self._unless_slim(self._known_image(target, digest, wanted), is_for_tasks)
            if image_id is None:
                top = await repository.manifest()
                found = await repository.manifest_for(top, wanted)
                # by its id: after a push, the registry has the same image with compressed layers
                digest, image_id = top.digest, parse_manifest(found.content).config.digest
                image_id = self._unless_slim(
                    image_id if image_id in self.content.index.records() else None, is_for_tasks
                )
            is_new = image_id is None
            if image_id is not None:
                self._being_pulled.append(image_id)
                holds.callback(self._being_pulled.remove, image_id)
            yield PullProgress(status=f"Pulling from {target.path}", id=target.tag or target.digest)
            if image_id is None:
                async with aclosing(self._fetch(repository, found.content, is_for_tasks)) as steps:
                    async for step in steps:
                        yield step
                image_id = parse_manifest(found.content).config.digest

        def enter(image_id: str = image_id) -> None:
            record = self.content.index.records().get(image_id)
            if record is None:
                raise Unavailable(f"image {target.familiar} was removed during its pull: pull it again")
            # an image that has a name by now was brought by somebody else at the same time
            if is_for_tasks and is_new and not record.tags and not record.digests:
                self.content.index.mark_fetched(image_id, self._clock.now_ns())
            elif not is_for_tasks and image_id in self.content.index.fetched():
                self.content.index.unmark_fetched(image_id)
            self.content.index.set_digest(f"{target.name}@{digest}", image_id)
            if target.tag:
                self.content.index.set_tag(target.canonical, image_id, self._clock.now_ns())

        await self._write(enter)
        if not is_for_tasks:
            self.end_tag(reference)
        self._emit("pull", image_id, target.familiar)
        yield PullProgress(status=f"Digest: {digest}")
        # like Docker, report a newer image if the name is new or now refers to another image, even if the content
        # existed
        outcome = "Downloaded newer image for" if image_id != before else "Image is up to date for"
        yield PullProgress(status=f"Status: {outcome} {target.familiar}")

    def _unless_slim(self, image_id: str | None, is_for_tasks: bool) -> str | None:
        """Return None for an image whose blobs a user's pull must fetch again, to have it as the registry does."""
        if image_id is None or is_for_tasks or image_id not in self.content.index.fetched():
            return image_id
        layers = self.content.index.records()[image_id].layers
        return None if any(self.content.skeleton_path(diff_id).exists() for diff_id in layers) else image_id

    async def push(self, reference: str, credentials: RegistryCredentials | None = None) -> AsyncIterator[PullProgress]:
        """Push an image to the registry in its name. The last step contains the digest."""
        with self.content.holding_blobs():
            async with aclosing(self._push(reference, credentials)) as steps:
                async for step in steps:
                    yield step

    async def _push(
        self, reference: str, credentials: RegistryCredentials | None
    ) -> AsyncGenerator[PullProgress, None]:
        target = parse_reference(reference).with_default_tag()
        image_id = self._find_name(target.canonical)
        if image_id is None or target.digest:
            raise NotFound(f"An image does not exist locally with the tag: {target.familiar_name}")
        manifest = self.content.read_blob(self.content.index.manifest_digest(image_id))
        await self.restore_blobs(image_id)
        yield PullProgress(status=f"The push refers to repository [{target.name}]")
        for layer in parse_manifest(manifest).layers:
            yield PullProgress(status="Preparing", id=short_digest(layer.digest))
        origins = await asyncio.to_thread(self._origins, target)
        keeps_digest = self._is_in_registry(image_id, manifest) and not mixes_families(parse_manifest(manifest))
        with OutgoingImage(manifest, self.content, None if keeps_digest else self._compressed) as image:
            async with (
                self.registries.open_repository(target, credentials, "push") as repository,
                aclosing(repository.push(image, origins)) as steps,
            ):
                async for step in steps:
                    yield step
            manifest = image.manifest()
        digest = sha256(manifest)
        await self._write(lambda: self.content.index.set_digest(f"{target.name}@{digest}", image_id))
        self.end_tag(reference)
        self._emit("push", image_id, target.familiar)
        yield PullProgress(status=f"{target.tag}: digest: {digest} size: {len(manifest)}")

    def _is_in_registry(self, image_id: str, manifest: bytes) -> bool:
        """Whether a registry has this very manifest, so that people may know the image by its digest."""
        record = self.content.index.records().get(image_id)
        names = set(record.digests if record is not None else ()) - self.content.index.swarm_digests()
        return sha256(manifest) in {name.partition("@")[2] for name in names}

    def _origins(self, target: Reference) -> dict[str, str]:
        """Return where else in the target's registry the layers of this node's images are, by their digests."""
        found: dict[str, str] = {}
        for manifest_digest, record in self.content.index.records_by_manifest():
            repositories = {parse_reference(name) for name in record.digests}
            paths = sorted(each.path for each in repositories if each.registry == target.registry)
            if paths and target.path not in paths:
                layers = parse_manifest(self.content.read_blob(manifest_digest)).layers
                found |= {layer.digest: paths[0] for layer in layers}
        return found

    async def inspect_remote(
        self,
        reference: str,
        credentials: RegistryCredentials | None = None,
        timeout_seconds: float = RESPONSE_SECONDS,
    ) -> RemoteManifest:
        """Look a reference up in its registry (`GET /distribution/{name}/json`).

        Raises Unavailable if the registry doesn't answer within `timeout_seconds`, NotFound, Unauthenticated.
        """
        target = parse_reference(reference).with_default_tag()
        try:
            async with (
                asyncio.timeout(timeout_seconds),
                self.registries.open_repository(target, credentials) as repository,
            ):
                found = await repository.with_platforms(await repository.manifest())
        except TimeoutError:
            raise Unavailable(f"registry {target.registry} did not answer within {timeout_seconds:g} seconds") from None
        return RemoteManifest(
            digest=found.digest,
            media_type=found.media_type,
            size_bytes=found.size,
            platforms=tuple(
                RemotePlatform(architecture=platform.architecture, os=platform.os, variant=platform.variant)
                for platform in found.platforms
            ),
        )

    async def remote_tags(self, name: str, credentials: RegistryCredentials | None = None) -> tuple[str, ...]:
        """Return all tags of a repository. Raises NotFound, Unauthenticated, Unavailable."""
        async with self.registries.open_repository(parse_reference(name), credentials) as repository:
            return await repository.tags()

    async def check_login(self, registry: str, credentials: RegistryCredentials) -> None:
        """Check credentials with a registry. Raises Unauthenticated, Unavailable."""
        await self.registries.check_login(registry, credentials)

    async def search(
        self, registry: str, words: str, limit: int, credentials: RegistryCredentials | None = None
    ) -> tuple[dict[str, Any], ...]:
        """Search a registry for repositories. Raises Unavailable, ShoalError."""
        return await self.registries.search(registry, words, limit, credentials)

    async def _fetch(
        self, repository: Repository, manifest: bytes, may_be_slim: bool = False
    ) -> AsyncGenerator[PullProgress, None]:
        """Download an image by its manifest and unpack it. If it `may_be_slim`, dropped blobs aren't fetched again."""
        parsed = parse_manifest(manifest)
        if parsed.config.media_type == PLUGIN_CONFIG:
            raise InvalidArgument("this is a plugin, not an image: use docker plugin install")
        async with self._whole_or_nothing():
            with self.content.holding_blobs(), ExitStack() as holds:
                dropped = await self._hold_slim_layers(parsed.layers, holds) if may_be_slim else {}
                if (check := _size_check.get()) is not None:
                    check(self._added_bytes(layer for layer in parsed.layers if layer.digest not in dropped))
                async with aclosing(repository.fetch(manifest, self.content, dropped)) as steps:
                    async for step in steps:
                        yield step
                if dropped:
                    from shoal.engine.images.slimming import with_plain_layers

                    manifest = with_plain_layers(self.content, manifest, dropped.values())
                async for step in self._unpack(manifest):
                    yield step
        self.content.forget_downloads(blob.digest for blob in (parsed.config, *parsed.layers))

    def _added_bytes(self, layers: Iterable[Blob]) -> int:
        missing = (layer for layer in layers if not self.content.blob_path(layer.digest).exists())
        return sum(
            each.size * (PLAIN_FACTOR if each.media_type.endswith("tar") else COMPRESSED_FACTOR) for each in missing
        )

    async def _hold_slim_layers(self, blobs: tuple[Blob, ...], holds: ExitStack) -> dict[str, str]:
        """Keep the layers whose blobs were dropped; return their diff ids by the blobs' digests."""
        if not self.content.skeletons.exists():
            return {}
        # with the lock, no removal is under way
        async with self._writing:
            forms = {blob.digest: self.content.index.plain_form(blob.digest) for blob in blobs}
            dropped = {
                digest: form[0]
                for digest, form in forms.items()
                if form is not None and not self.content.blob_path(digest).exists()
            }
            holds.enter_context(self.content.holding_layers(dropped.values()))
        return dropped

    async def _unpack(self, manifest: bytes) -> AsyncIterator[PullProgress]:
        """Add an image whose blobs exist; yields the progress of its layers."""
        loop = asyncio.get_running_loop()
        steps: asyncio.Queue[PullProgress | None] = asyncio.Queue()

        def emit(layer: Blob, is_done: bool) -> None:
            status = "Pull complete" if is_done else "Extracting"
            step = PullProgress(
                status=status, id=short_digest(layer.digest), current_bytes=layer.size, total_bytes=layer.size
            )
            loop.call_soon_threadsafe(steps.put_nowait, step)

        work = asyncio.create_task(self._write(lambda: self.content.add_image(manifest, emit)))
        work.add_done_callback(lambda _: steps.put_nowait(None))
        while (step := await steps.get()) is not None:
            yield step
        work.result()

    def _known_image(self, target: Reference, digest: str, wanted: Platform) -> str | None:
        """Return the image already pulled under a digest, if it is for the requested platform."""
        image_id = self.content.index.find_name(f"{target.name}@{digest}") if digest else None
        record = self.content.index.records().get(image_id) if image_id is not None else None
        if record is None:
            return None
        its = Platform(os=record.os, architecture=record.architecture, variant=record.variant)
        # one for another architecture may run here, but the index may have a better one
        is_same = architecture_of(its.architecture) == wanted.architecture
        return record.id if is_same and unsuitability(its, wanted) is not None else None

    def _image_of_manifest(self, manifest_digest: str) -> str | None:
        found = self.content.index.records_by_manifest()
        return next((record.id for digest, record in found if digest == manifest_digest), None)
