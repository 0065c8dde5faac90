"""Asks where the swarm has some images from."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from shoal.cli.registry_logins import read_logins
from shoal.client.connection import Client
from shoal.model.containers.image_lookups import ImageLookups, ImageSources


def sources_of(client: Client, images: Iterable[str]) -> dict[str, ImageSources]:
    """One request for all. Raises RemoteError: a manager that can't answer hasn't said that an image is missing."""
    names = tuple(sorted(set(images)))
    return _ask(client, ImageLookups(names=names)) if names else {}


def registry_digest_of(client: Client, image: str) -> str:
    """Empty if the registry lacks the image, or doesn't answer."""
    auth = "".join(read_logins().headers(image).values())
    lookup = ImageLookups(names=(image,), registry_auths={image: auth}, asks_registry=True)
    return _ask(client, lookup)[image].registry_digest


def _ask(client: Client, lookups: ImageLookups) -> dict[str, ImageSources]:
    found = client.post("/shoal/distribution/sources", msgspec.json.encode(lookups))
    return msgspec.convert(found, dict[str, ImageSources])
