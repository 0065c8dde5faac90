"""Asks a registry what a tag means now, without pulling anything."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Collection

from shoal.engine.images.formats import checked_digest, is_index, parse_manifest, runs_on
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.engine.images.registry.remote import Registries, Repository
from shoal.errors import NotFound, Unavailable
from shoal.language.image_reference import parse_reference
from shoal.language.platform import platform_of

TIMEOUT_SECONDS = 60.0


class TagLookup:
    """Its methods take an image's name and an X-Registry-Auth header, and raise ShoalError."""

    def __init__(self, registries: Registries) -> None:
        self._registries = registries

    async def digest(self, name: str, registry_auth: str) -> str:
        """Return the digest of a tag. Docker Hub doesn't count that as a pull."""
        async with self._open(name, registry_auth) as repository:
            # only the response to a GET says why it was refused
            return checked_digest(await repository.current_digest() or (await repository.manifest()).digest)

    async def manifests(self, name: str, registry_auth: str, machines: Collection[str]) -> dict[str, str]:
        """Return the digest of the manifest that each machine (`x86_64`…) would pull; without those that have none."""
        found = {}
        async with self._open(name, registry_auth) as repository:
            top = await repository.manifest()
            config = b"" if is_index(top.content) else await repository.read_blob(parse_manifest(top.content).config)
            for machine in machines:
                if not config or runs_on(config, platform_of(machine)):
                    with contextlib.suppress(NotFound):
                        found[machine] = (await repository.manifest_for(top, platform_of(machine))).digest
        return found

    @contextlib.asynccontextmanager
    async def _open(self, name: str, registry_auth: str) -> AsyncIterator[Repository]:
        reference = parse_reference(name)
        try:
            async with (
                asyncio.timeout(TIMEOUT_SECONDS),
                self._registries.open_repository(reference, decode_credentials(registry_auth)) as repository,
            ):
                yield repository
        except TimeoutError:
            raise Unavailable(f"registry {reference.registry} did not answer within {TIMEOUT_SECONDS:g} s") from None
