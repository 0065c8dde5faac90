"""Exchanges images with other nodes of the swarm: those that no registry has, or delivers at present.

Managers serve them in the protocol of registries, on their node ports.
"""

from __future__ import annotations

from pathlib import Path

import msgspec
import structlog

from shoal.core.images.lending import digest_as_tag
from shoal.core.images.shared import MAX_SHARED
from shoal.core.pruning.images import is_superseded, newest_builds
from shoal.engine.images.formats import parse_manifest
from shoal.engine.images.registry.client import RegistryHttp
from shoal.engine.images.registry.hosts import RegistryEndpoint
from shoal.engine.images.registry.remote import Repository
from shoal.engine.images.transfers import RegistryTransfers
from shoal.engine.protocol import SwarmRegistry
from shoal.errors import NotFound, ShoalError, Unavailable
from shoal.language.image_reference import Reference, parse_reference
from shoal.language.platform import Platform, platform_of, unsuitability
from shoal.model.base import replace
from shoal.model.containers.container import ImageRecord
from shoal.model.containers.project_files import (
    ANY_ARCHITECTURE,
)
from shoal.model.containers.swarm_images import BuildInputs, SharedImage

_log = structlog.get_logger(__name__)

# images may be dated to the year 1 or 9999, and messages have 64 bits for a time
_LATEST_NS = 2**63 - 1


class SwarmExchange(RegistryTransfers):
    """Lists this node's images for the swarm, and fetches those of others. See RegistryTransfers for the arguments."""

    # the result of `shared`, and the index's records from which it was made: a new object after every change
    _listed: tuple[dict[str, ImageRecord], tuple[SharedImage, ...]] | None = None
    _pulled: tuple[dict[str, ImageRecord], tuple[str, ...]] | None = None

    def shared(self) -> tuple[SharedImage, ...]:
        """Return the images that this node has and no registry, newest first, at most `MAX_SHARED`."""
        index = self.content.index
        records = index.records()
        if self._listed is None or self._listed[0] is not records:
            swarm_digests, tag_times_ns = index.swarm_digests(), index.tag_times_ns()
            found = [
                image
                for digest, record in index.records_by_manifest()
                for image in _shared_names(record, digest, swarm_digests, tag_times_ns)
            ]
            inputs = {name: msgspec.json.decode(text, type=BuildInputs) for name, text in index.build_inputs().items()}
            found = [replace(image, inputs=inputs.get(f"{image.repository}:{image.tag}")) for image in found]
            found.sort(key=lambda image: (-image.tagged_at_ns, image.repository, image.tag, image.digest))
            self._listed = records, tuple(found[:MAX_SHARED])
        return self._listed[1]

    def pulled(self) -> tuple[str, ...]:
        """Return the names by digest that registries have confirmed, for at most `MAX_SHARED` images."""
        index = self.content.index
        records = index.records()
        if self._pulled is None or self._pulled[0] is not records:
            swarm_digests = index.swarm_digests()
            newest_first = sorted(records.values(), key=lambda record: -record.created_at_ns)
            names = [name for record in newest_first for name in record.digests if name not in swarm_digests]
            self._pulled = records, tuple(names[:MAX_SHARED])
        return self._pulled[1]

    def superseded(self) -> dict[str, ImageRecord]:
        """Return the copies of other nodes' images, and the images that were made here for earlier releases, by id."""
        index = self.content.index
        swarm_digests, copies, fetched = index.swarm_digests(), index.copies(), index.fetched()
        newest_ids = newest_builds(index.records().values(), index.tag_times_ns())
        return {
            record.id: record
            for digest, record in index.records_by_manifest()
            if (record.id in copies and not record.tags and record.digests and set(record.digests) <= swarm_digests)
            or (record.id not in fetched and is_superseded(record, digest, swarm_digests, newest_ids))
        }

    async def note_inputs(self, reference: str, image_id: str, inputs: BuildInputs) -> None:
        """Record what a tag's image was built from, unless another build has taken the tag meanwhile."""
        name = parse_reference(reference).with_default_tag().canonical
        await self._write(lambda: self.content.index.set_build_inputs(name, image_id, msgspec.json.encode(inputs)))

    def blob(self, digest: str) -> Path | None:
        """Return the file of a blob, None if this node doesn't have it."""
        path = self.content.blob_path(digest)
        return path if path.exists() else None

    def manifest_of(self, reference: str) -> str:
        """Return the digest of an image's manifest on this node. `NAME@ID` is valid too. Raises NotFound."""
        image_id = self._find_name(reference) or parse_reference(reference).digest
        if image_id not in self.content.index.records():
            raise NotFound(f"No such image: {reference}")
        return self.content.index.manifest_digest(image_id)

    async def keep(self, repository: str, digest: str) -> str | None:
        """Give an image a name by digest, which it keeps when its tag moves to another image.

        Returns the image's id, or None if this node doesn't have it.
        """
        image_id = self._image_of_manifest(digest)
        name = f"{repository}@{digest}"
        if image_id is not None and self.content.index.find_name(name) is None:
            await self._write(lambda: self.content.index.set_digest(name, image_id, is_from_swarm=True))
        return image_id

    async def obtain(self, reference: str, registry: SwarmRegistry) -> str:
        """Fetch an image from the swarm unless this node has it; return its id.

        Raises:
            NotFound: no node has it.
            ShoalError: it can't be fetched, for the reason in the message.
        """
        target = parse_reference(reference).with_default_tag()
        error: ShoalError = Unavailable("no manager of the swarm is known")
        for address in registry.addresses:
            endpoints = (RegistryEndpoint(url=f"https://{address}"),)
            try:
                async with RegistryHttp(target, endpoints, None, swarm=registry) as http:
                    return await self._obtain_by_any_name(target, http)
            except Unavailable as failure:
                # another manager continues where this one stopped
                error = failure
                _log.info("a manager did not deliver an image", image=reference, manager=address, reason=error.message)
        raise error

    async def _obtain_by_any_name(self, target: Reference, http: RegistryHttp) -> str:
        try:
            return await self._obtain(target, http)
        except ShoalError as error:
            if not target.digest or isinstance(error, Unavailable):
                raise
            try:
                image_id = await self._obtain(digest_as_tag(target), http)
            except NotFound:
                raise error from None
        if image_id != target.digest:
            # the next task finds it without asking anybody
            name = f"{target.name}@{target.digest}"
            await self._write(lambda: self.content.index.set_digest(name, image_id, is_from_swarm=True))
        return image_id

    async def _obtain(self, target: Reference, http: RegistryHttp) -> str:
        # managers expect the registry as part of the repository's path, and blobs below the digest of their image
        name = target.name
        found = await Repository(replace(target, path=name), http).manifest()
        image_id = await self.keep(name, found.digest)
        if image_id is None:
            blobs = Repository(replace(target, path=found.digest), http)
            image_id = parse_manifest(found.content).config.digest
            is_new = image_id not in self.content.index.records()
            async for _ in self._fetch(blobs, found.content):
                pass
            if is_new:
                await self._write(lambda: self.content.index.mark_copy(image_id))
            digest_name = f"{name}@{found.digest}"
            await self._write(lambda: self.content.index.set_digest(digest_name, image_id, is_from_swarm=True))
            self._emit("pull", image_id, parse_reference(digest_name).familiar)
        self._check_platform(self.content.index.records()[image_id], name)
        return image_id

    def _check_platform(self, record: ImageRecord, name: str) -> None:
        its = Platform(os=record.os, architecture=record.architecture, variant=record.variant)
        ours = platform_of(self._machine)
        if its.architecture != ANY_ARCHITECTURE and unsuitability(its, ours) is None:
            raise NotFound(f"{parse_reference(name).familiar} was built for {its.text}, and this node is {ours.text}")


def _shared_names(
    record: ImageRecord, digest: str, swarm_digests: frozenset[str], tag_times_ns: dict[str, int]
) -> list[SharedImage]:
    in_registries = {name.partition("@")[0] for name in record.digests if name not in swarm_digests}
    tags = [parse_reference(tag) for tag in record.tags]
    names = [(tag.name, tag.tag, "") for tag in tags if tag.name not in in_registries]
    tagged = {name for name, _, _ in names}
    names += [
        (name, "", "" if its_digest == digest else its_digest)
        for name, _, its_digest in (each.partition("@") for each in record.digests if each in swarm_digests)
        if its_digest != digest or name not in tagged
    ]
    created_at_ns = min(max(record.created_at_ns, 0), _LATEST_NS)
    return [
        SharedImage(
            repository=name,
            tag=tag,
            digest=digest,
            architecture=record.architecture,
            os=record.os,
            variant=record.variant,
            tagged_at_ns=tag_times_ns.get(f"{name}:{tag}", 0) if tag else created_at_ns,
            former_digest=former_digest,
            is_of_deployment=f"{name}:{tag}" in record.deployment_tags,
        )
        for name, tag, former_digest in names
    ]
