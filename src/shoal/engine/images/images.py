"""Implements `Images` of `engine/protocol.py`: finds, creates, tags and removes images.

Blocking work runs in threads.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import AbstractContextManager
from pathlib import Path

from shoal.core.images.commit_changes import apply_changes
from shoal.core.images.commit_settings import merged_settings, settings_of_container
from shoal.core.images.removal import names_to_remove, spare_names, why_not_removed
from shoal.engine.events import NodeEvents
from shoal.engine.images.archives import archive
from shoal.engine.images.content import try_lock
from shoal.engine.images.disk_parts import measure_parts, size_of_blobs
from shoal.engine.images.exchange import SwarmExchange
from shoal.engine.images.formats import (
    Blob,
    extend_config,
    history_of,
    make_config,
    make_manifest,
    parse_manifest,
    settings_of,
    short_digest,
)
from shoal.engine.images.layers.compression import make_fit_for_manifest
from shoal.engine.images.layers.unpack import EMPTY_TAR, digest_of_content, digest_of_file
from shoal.engine.images.receiving import receive
from shoal.engine.images.registry.hosts import TransferLimits, parse_settings
from shoal.engine.images.registry.remote import Registries
from shoal.engine.protocol import ImagesUsage
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.language.image_reference import DEFAULT_TAG, Reference, parse_reference
from shoal.language.platform import Platform, parse_platform, platform_of
from shoal.lib.clock import Clock
from shoal.lib.files import write_atomically
from shoal.lib.locks import SharedLock
from shoal.model.base import replace
from shoal.model.containers.container import CommitRequest, Container, HistoryStep, ImageParts, ImageRecord, ImageUser

_HEX = frozenset("0123456789abcdef")


class LocalImages(SwarmExchange):
    """The images below `root`.

    Args:
        root: the image root, which several daemons may share.
        daemon_id: names this daemon's lease file, which protects images in use from all daemons.
        machine: `x86_64`, `aarch64`…; determines the platform to pull.
        clock: source of time.
        containers_using: returns this daemon's containers created from an image id.
        events: receives events about images.
        insecure_registries: registries besides those on loopback that may use plain HTTP or an untrusted certificate.
        registry_mirrors: URLs tried before Docker Hub for Docker Hub's images.
    """

    def __init__(
        self,
        root: Path,
        daemon_id: str,
        machine: str,
        clock: Clock,
        containers_using: Callable[[str], tuple[ImageUser, ...]],
        events: NodeEvents,
        insecure_registries: tuple[str, ...] = (),
        registry_mirrors: tuple[str, ...] = (),
    ) -> None:
        registries = Registries(parse_settings(insecure_registries, registry_mirrors))
        super().__init__(root, machine, clock, events, registries)
        self._lease = root / "leases" / f"{daemon_id}.json"
        self._containers_using = containers_using
        self._slimming = SharedLock()
        self._mark = root / "daemons" / daemon_id

    def set_registries(
        self, insecure_registries: tuple[str, ...], registry_mirrors: tuple[str, ...], limits: TransferLimits
    ) -> None:
        """Change the settings for registries; pulls in progress keep theirs. Raises InvalidArgument."""
        self.registries.settings = parse_settings(insecure_registries, registry_mirrors, limits)

    def start_up(self) -> None:
        """Remove what a killed daemon left incomplete, unless another daemon is writing now. Blocking."""
        # on a full disk the lease has to do
        with contextlib.suppress(OSError):
            self._mark.parent.mkdir(exist_ok=True)
            self._mark.touch()
        descriptor = self._open_lock()
        try:
            if try_lock(descriptor):
                self.content.clean()
        finally:
            os.close(descriptor)

    def close(self) -> None:
        """Close the index."""
        self.content.index.close()

    def list(self) -> tuple[ImageRecord, ...]:
        """Return all images, newest first."""
        records = [_familiar(record) for record in self.content.index.records().values()]
        return tuple(sorted(records, key=lambda record: -record.created_at_ns))

    def get(self, reference: str) -> ImageRecord:
        """Return an image by name, digest, id or unique prefix of an id."""
        return _familiar(self._find(reference))

    def of_container(self, image_id: str) -> ImageRecord:
        """Return an image that a container uses, by id, even if it was removed since."""
        retired = self.content.index.retired().get(image_id)
        return retired if retired is not None else self.get(image_id)

    def _find(self, reference: str) -> ImageRecord:
        records = self.content.index.records()
        image_id = self._find_name(reference)
        if image_id is not None and image_id in records:
            return records[image_id]
        hexadecimal = reference.removeprefix("sha256:")
        if not set(hexadecimal) <= _HEX:
            # raises a specific error for an invalid name
            parse_reference(reference)
        elif hexadecimal:
            found = [record for key, record in records.items() if key.removeprefix("sha256:").startswith(hexadecimal)]
            if len(found) == 1:
                return found[0]
            if found:
                raise InvalidArgument(f"image ID prefix {reference} is ambiguous: use more characters")
        raise NotFound(f"No such image: {_shown(reference)}")

    async def import_root(
        self,
        archive: AsyncIterator[bytes],
        reference: str,
        changes: tuple[str, ...] = (),
        message: str = "",
        platform: str = "",
    ) -> ImageRecord:
        """Create an image from a tar of a root filesystem, which may be compressed, like `docker import`."""
        target = parse_reference(reference).with_default_tag() if reference else None
        if target is not None and target.digest:
            raise InvalidArgument("cannot import digest reference")
        settings = apply_changes(changes)
        wanted = parse_platform(platform) if platform else platform_of(self._machine)
        if wanted.os != "linux":
            raise InvalidArgument("operating system is not supported")
        architecture = wanted.architecture or platform_of(self._machine).architecture
        async with self._whole_or_nothing(), self.scratch() as directory:
            path = directory / "layer"
            digest = await receive(archive, path)

            if not path.stat().st_size:
                # an image without files
                path.write_bytes(EMPTY_TAR)
                digest = digest_of_file(path)

            def enter() -> str:
                has_changed = make_fit_for_manifest(path)
                diff_id = digest_of_content(path)
                blob: Blob = self.content.layer_blob(path, diff_id if has_changed else digest)
                self.content.adopt_blob(path, blob.digest)
                config = make_config(diff_id, self._clock.now_ns(), architecture, message, settings)
                self.content.put_blob(config)
                image_id = self.content.add_image(make_manifest(config, (blob,)))
                if target is not None:
                    self.content.index.set_tag(target.canonical, image_id, self._clock.now_ns())
                return image_id

            image_id = await self._write(enter)
        self._emit("import", image_id, target.familiar if target is not None else "")
        return self.get(image_id)

    async def commit(
        self, container: Container, request: CommitRequest, write_layer: Callable[[Path], None]
    ) -> ImageRecord:
        """Create an image from a container's image and one more layer.

        Args:
            container: its configuration becomes part of the image's settings.
            request: the options of `docker commit`.
            write_layer: writes the layer as a tar; called in a thread.

        Raises:
            InvalidArgument: an invalid reference or change.
        """
        target = parse_reference(request.reference).with_default_tag() if request.reference else None
        if target is not None and target.digest:
            raise InvalidArgument("refusing to create a tag with a digest reference")
        base = self.content.index.config(container.image_id)
        settings = settings_of_container(settings_of(base), container.config)
        settings = apply_changes(request.changes, merged_settings(settings, request.settings))
        step = {"created_by": " ".join(container.arguments), "author": request.author, "comment": request.comment}
        async with self._kept_whole((container.image_id,)), self._whole_or_nothing(), self.scratch() as directory:
            path = directory / "layer"
            await asyncio.to_thread(write_layer, path)
            base_digest = self.content.index.manifest_digest(container.image_id)
            manifest = parse_manifest(self.content.read_blob(base_digest))

            def enter() -> str:
                diff_id = digest_of_file(path)
                blob = self.content.layer_blob(path, diff_id)
                self.content.adopt_blob(path, diff_id)
                step_words = {key: value for key, value in step.items() if value}
                config = extend_config(base, diff_id, self._clock.now_ns(), settings, request.author, step_words)
                self.content.put_blob(config)
                image_id = self.content.add_image(make_manifest(config, (*manifest.layers, blob)))
                if target is not None:
                    self.content.index.set_tag(target.canonical, image_id, self._clock.now_ns())
                return image_id

            image_id = await self._write(enter)
        return self.get(image_id)

    async def load(
        self,
        archive_stream: AsyncIterator[bytes],
        platform: Platform | None = None,
        check_name: Callable[[str], None] | None = None,
    ) -> tuple[str, ...]:
        """Load a `docker save` or OCI archive; returns the references or ids loaded."""
        wanted = platform or platform_of(self._machine)
        async with self._whole_or_nothing(), self.scratch() as directory:
            path = directory / "archive"
            await receive(archive_stream, path)

            def enter() -> tuple[str, ...]:
                loaded: list[str] = []
                contained = list(archive.load_archive(self.content, path, directory, wanted))
                if check_name is not None:
                    for name in (name for _, names in contained for name in names):
                        check_name(name.familiar)
                for image_id, names in contained:
                    record = self.content.index.records()[image_id]
                    found = Platform(architecture=record.architecture, os=record.os, variant=record.variant)
                    if platform is not None and not platform.fits(found):
                        raise InvalidArgument(
                            f"requested platform ({platform.text}) not found: the image is for {found.text}"
                        )
                    for name in names:
                        # also if it has that name here already: another node may have taken the tag since
                        self.content.index.set_tag(name.canonical, image_id, self._clock.now_ns())
                        loaded.append(name.familiar)
                    if not names:
                        loaded.append(image_id)
                return tuple(loaded)

            names = await self._write(enter)
        for name in names:
            self._emit("load", self._find(name).id, name)
        return names

    async def save(self, references: tuple[str, ...]) -> AsyncIterator[bytes]:
        """Stream a `docker save` archive of the images."""
        chosen: dict[str, list[Reference]] = {}
        for reference in references:
            record = self._find(reference)
            names = chosen.setdefault(record.id, [])
            if not record.id.removeprefix("sha256:").startswith(reference.removeprefix("sha256:")):
                names.append(parse_reference(reference).with_default_tag())
        with self.content.scratch() as directory:
            path = directory / "archive"
            async with self._kept_whole(chosen):
                await asyncio.to_thread(archive.save_archive, self.content, path, chosen)
            for image_id in chosen:
                self._emit("save", image_id, image_id)
            with path.open("rb") as file:
                while chunk := await asyncio.to_thread(file.read, 1 << 20):
                    yield chunk

    @contextlib.asynccontextmanager
    async def _kept_whole(self, image_ids: Iterable[str]) -> AsyncIterator[None]:
        """Give images all their blobs, and keep them from getting slim meanwhile."""
        async with self._slimming.take(alone=False):
            for image_id in image_ids:
                await self.restore_blobs(image_id)
            yield

    async def add_blob(self, stream: AsyncIterator[bytes], digest: str) -> None:
        """Store a part of an image that a builder sends. Hold blobs meanwhile: no image refers to it yet.

        Raises InvalidArgument if it doesn't match its digest.
        """
        async with self._whole_or_nothing(), self.scratch() as directory:
            path = directory / "blob"
            found = await receive(stream, path)
            if found != digest:
                raise InvalidArgument(f"blob {digest} arrived with the digest {found}")
            self.content.adopt_blob(path, digest)

    async def add_built(self, manifest: bytes, names: tuple[str, ...]) -> str:
        """Add an image whose parts have been stored, under these names; return its id. Raises InvalidArgument."""
        return await self._name_built(lambda: self.content.add_image(manifest), names)

    async def add_built_again(self, image_id: str, names: tuple[str, ...]) -> None:
        """Like `add_built`, for an image that this node has. Raises NotFound if it doesn't any more."""

        def find() -> str:
            if self._find(image_id).id in self.content.index.fetched():
                self._claim(image_id)
            return image_id

        await self._name_built(find, names)

    async def _name_built(self, add: Callable[[], str], names: tuple[str, ...]) -> str:
        targets = [parse_reference(name).with_default_tag() for name in names]

        def enter() -> str:
            image_id = add()
            for target in targets:
                self.content.index.set_tag(target.canonical, image_id, self._clock.now_ns())
            return image_id

        async with self._whole_or_nothing():
            image_id = await self._write(enter)
            # a builder doesn't send the layers of a base image from here
            await self.restore_blobs(image_id)
        self._emit("create", image_id, image_id)
        for target in targets:
            self._emit("tag", image_id, target.familiar)
        return image_id

    async def collect(self) -> None:
        """Delete parts that no image refers to, after a build that failed."""
        await self._write(self.content.collect)

    def tagging_for_deployment(self, references: Iterable[str]) -> AbstractContextManager[None]:
        names = [parse_reference(reference).with_default_tag().canonical for reference in references]
        return self.content.index.tagging_for_deployment(names)

    async def tag(self, reference: str, new_reference: str) -> None:
        """Add a name to an image."""
        record = self._find(reference)
        target = parse_reference(new_reference)
        if target.digest:
            raise InvalidArgument("refusing to create a tag with a digest reference")
        if target.familiar_name == "sha256":
            raise InvalidArgument("refusing to create an ambiguous tag using digest algorithm as name")
        name = target.with_default_tag().canonical
        await self._make_shareable(record.id)
        # looked up again, as an image without a name may have been collected meanwhile
        await self._write(lambda: self.content.index.set_tag(name, self._find(record.id).id, self._clock.now_ns()))
        self._emit("tag", record.id, target.with_default_tag().familiar)

    async def record_digest(self, reference: str, pinned: str) -> None:
        """Let an image be found, on every node, by the digest that it had in a registry. Nothing can verify that."""
        record, target = self._find(reference), parse_reference(pinned)
        if not target.digest:
            raise InvalidArgument(f'reference "{pinned}" has no digest: use NAME@sha256:DIGEST')
        name = f"{target.name}@{target.digest}"
        if (known := self.content.index.find_name(name)) == record.id:
            return
        if known is not None:
            raise Conflict(f"{pinned} is the image {short_digest(known)} already: remove that first")
        await self._make_shareable(record.id)
        await self._write(lambda: self.content.index.set_digest(name, record.id, is_from_swarm=True))
        self._emit("tag", record.id, parse_reference(name).familiar)

    async def _make_shareable(self, image_id: str) -> None:
        """Other nodes may ask for the blobs of an image that has a name of its own."""
        async with self._kept_whole((image_id,)):
            if image_id in self.content.index.fetched():
                await self._write(lambda: self._claim(image_id))

    async def remove(self, reference: str, force: bool = False) -> tuple[tuple[str, str], ...]:
        """Remove a name, and the image with its last name."""
        record = self._find(reference)
        digest = self.content.index.manifest_digest(record.id)
        removed, _ = await self._write(lambda: self._remove(reference, force))
        for name in (name for what, name in removed if what == "Untagged"):
            self.end_tag(name, digest)
        self._emit_removed(record, removed)
        return removed

    def _claim(self, image_id: str) -> None:
        """Make an image that was pulled for tasks a user's. Raises NotFound if it was collected just now."""
        self.content.index.unmark_fetched(self._find(image_id).id)

    def is_held(self, image_id: str) -> bool:
        """Whether a container or a pull of this daemon relies on an image."""
        return image_id in self._being_pulled or bool(self._containers_using(image_id))

    def has_other_daemons(self) -> bool:
        """Whether another daemon has used this image root."""
        traces = (*self._mark.parent.glob("*"), *self._lease.parent.glob("*.json"))
        return any(trace not in (self._mark, self._lease) for trace in traces)

    async def remove_fetched(self, image_id: str) -> bool:
        """Remove an image if it is still only here for tasks, and not held; return whether it was. Raises Conflict."""
        record = self._find(image_id)

        def remove() -> tuple[tuple[str, str], ...]:
            is_for_tasks = image_id in self.content.index.fetched() or image_id in self.superseded()
            is_spare = is_for_tasks and not self.is_held(image_id)
            return self._remove(image_id, force=True)[0] if is_spare else ()

        removed = await self._write(remove)
        self._emit_removed(record, removed)
        return bool(removed)

    async def slim_fetched(self) -> None:
        """Drop the blobs of layers that only images for tasks use (`slimming.py`)."""
        if not self.content.index.fetched():
            return
        from shoal.engine.images import slimming

        # this takes as long as unpacking, so other writes go on meanwhile
        for diff_id, blob in (await self._write(lambda: slimming.layers_to_slim(self.content))).items():
            with self.content.holding_layers((diff_id,)):
                await asyncio.to_thread(slimming.make_skeleton, self.content, diff_id, blob)
        async with self._slimming.take(alone=True):
            await self._write(lambda: slimming.drop_blobs(self.content))

    def _emit_removed(self, record: ImageRecord, removed: tuple[tuple[str, str], ...]) -> None:
        for what, name in removed:
            # like Docker, both events have the image as actor
            if what == "Untagged":
                self._events.emit_image_event("untag", record.id, record.id, record.labels)
            elif name == record.id:
                self._events.emit_image_event("delete", record.id, record.id)

    async def prune(self, is_wanted: Callable[[ImageRecord], bool]) -> tuple[tuple[tuple[str, str], ...], int]:
        """Remove the unused images for which `is_wanted` returns True; return what was removed and the bytes freed."""
        removed: list[tuple[str, str]] = []
        freed_bytes = await self._write(lambda: self.content.remove_downloads(0))
        for record in self.list():
            users = self._containers_using(record.id)
            if is_wanted(record) and users:
                removed += await self._remove_spare_names(record, users)
            elif is_wanted(record):
                # in use by another daemon, or just removed
                with contextlib.suppress(Conflict, NotFound):
                    steps, freed = await self._write(lambda image_id=record.id: self._remove(image_id, force=True))  # type: ignore[misc]
                    self._emit_removed(record, steps)
                    removed += steps
                    freed_bytes += freed
        return tuple(removed), freed_bytes

    async def _remove_spare_names(
        self, record: ImageRecord, users: tuple[ImageUser, ...]
    ) -> tuple[tuple[str, str], ...]:
        """Remove those names of a used image that no container was created with, except the last one."""
        spare = spare_names(record.tags, [user.image for user in users])
        steps: tuple[tuple[str, str], ...] = ()
        for name in spare:
            done, _ = await self._write(lambda name=name: self._remove(name, force=False))  # type: ignore[misc]
            steps += done
        self._emit_removed(record, steps)
        return steps

    def usage(self) -> ImagesUsage:
        """Return how much each image shares with others."""
        sizes = {layer.diff_id: layer.size for layer in self.content.index.layers()}
        records = self.content.index.records().values()
        owners = Counter(diff_id for record in records for diff_id in set(record.layers))
        shared = {
            record.id: sum(sizes.get(diff_id, 0) for diff_id in record.layers if owners[diff_id] > 1)
            for record in records
        }
        return ImagesUsage(shared_bytes=shared)

    async def parts(self) -> ImageParts:
        """Measure everything that images occupy on the disk."""
        return await asyncio.to_thread(measure_parts, self.content)

    def history(self, reference: str) -> tuple[HistoryStep, ...]:
        """Return the history of an image, newest step first."""
        record = self._find(reference)
        sizes = {layer.diff_id: layer.size for layer in self.content.index.layers()}
        return history_of(self.content.index.config(record.id), sizes)

    def _remove(self, reference: str, force: bool) -> tuple[tuple[tuple[str, str], ...], int]:
        record = self._find(reference)
        by_name = self._find_name(reference) == record.id
        done: list[tuple[str, str]] = []
        if by_name:
            parsed = parse_reference(reference)
            gone_names = names_to_remove(parsed, record)
            if len(gone_names) < len(record.tags) + len(record.digests):
                for name in gone_names:
                    self.content.index.remove_name(name)
                return tuple(("Untagged", parse_reference(name).familiar) for name in gone_names), 0
        users = self._containers_using(record.id)
        if by_name and force and any(user.is_running for user in users):
            # as in Docker, the image loses its name, but stays for the containers
            for name in (*record.tags, *record.digests):
                self.content.index.remove_name(name)
            return tuple(("Untagged", parse_reference(name).familiar) for name in (*record.tags, *record.digests)), 0
        if reason := why_not_removed(record, users, by_name=by_name, force=force):
            start = f'remove repository reference "{reference}"' if by_name else f"delete {short_digest(record.id)}"
            raise Conflict(f"conflict: unable to {start} {reason}")
        self._refuse_if_used_elsewhere(record)
        done += [("Untagged", parse_reference(name).familiar) for name in (*record.tags, *record.digests)]
        if users:
            # its layers stay until the last of these stopped containers is removed
            self.content.index.retire(record.id)
            return (*done, ("Deleted", record.id)), 0
        self.content.index.remove_image(record.id)
        blob_bytes = size_of_blobs(self.content)
        gone = self.content.collect()
        freed_bytes = sum(layer.size for layer in gone) + max(0, blob_bytes - size_of_blobs(self.content))
        return (*done, ("Deleted", record.id), *(("Deleted", layer.diff_id) for layer in reversed(gone))), freed_bytes

    def _refuse_if_used_elsewhere(self, record: ImageRecord) -> None:
        if self._is_used_elsewhere(record.id):
            raise Conflict(
                f"conflict: unable to delete {short_digest(record.id)} (cannot be forced) - another daemon that "
                "shares this image root uses it"
            )

    def _is_used_elsewhere(self, image_id: str) -> bool:
        leases = (lease for lease in self._lease.parent.glob("*.json") if lease != self._lease)
        for lease in leases:
            try:
                image_ids = json.loads(lease.read_bytes())
            except FileNotFoundError:
                continue  # its daemon has just removed it, and so uses no image
            if image_id in image_ids:
                return True
        return False

    async def delete_retired(self) -> None:
        """Delete what was kept of removed images for containers that are gone by now."""

        def delete() -> None:
            for image_id in tuple(self.content.index.retired()):
                if not self._containers_using(image_id) and not self._is_used_elsewhere(image_id):
                    self.content.index.remove_image(image_id)
            self.content.collect()

        if any(not self._containers_using(image_id) for image_id in self.content.index.retired()):
            await self._write(delete)

    def write_lease(self, image_ids: frozenset[str]) -> None:
        """Record which images this daemon's containers use. Blocking."""
        if image_ids:
            write_atomically(self._lease, json.dumps(sorted(image_ids)).encode())
        else:
            self._lease.unlink(missing_ok=True)


def _familiar(record: ImageRecord) -> ImageRecord:
    return replace(
        record,
        tags=tuple(parse_reference(name).familiar for name in record.tags),
        digests=tuple(parse_reference(name).familiar for name in record.digests),
    )


def _shown(reference: str) -> str:
    try:
        parsed = parse_reference(reference)
    except InvalidArgument:
        return reference
    return reference if parsed.tag or parsed.digest else f"{reference}:{DEFAULT_TAG}"
