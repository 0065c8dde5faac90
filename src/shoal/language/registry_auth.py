"""The header `X-Registry-Auth`, which is base64url-encoded JSON, and the registry that its login belongs to."""

from __future__ import annotations

import base64
from typing import Any

import msgspec

from shoal.errors import InvalidArgument
from shoal.language.image_reference import DEFAULT_REGISTRY, parse_reference

_DOCKER_HUB = frozenset({"index.docker.io", "registry-1.docker.io", "registry.hub.docker.com", "hub.docker.com"})


def decode_auth(header: str) -> dict[str, Any]:
    """Return the fields of a header; none if it can't be decoded."""
    try:
        raw = base64.urlsafe_b64decode(header + "=" * (-len(header) % 4))
        return msgspec.json.decode(raw, type=dict[str, Any] | None) or {}
    except (ValueError, RecursionError, msgspec.DecodeError):
        return {}


def registry_of(image: str) -> str:
    """Return the registry of an image in a form that can be compared; empty if the image has no valid name."""
    try:
        return _host(parse_reference(image).registry)
    except InvalidArgument:
        return ""


def auth_for_image(header: str, image: str) -> str:
    """Return a stored header, unless it names another registry than the image's.

    A revision never changes, so one that has kept a login when its image moved can't be corrected in the store.
    """
    address = next((value for key, value in decode_auth(header).items() if key.lower() == "serveraddress"), None)
    return "" if address and _host(str(address)) != registry_of(image) else header


def _host(address: str) -> str:
    host = address.lower().rpartition("://")[2].partition("/")[0].removesuffix(":443")
    return DEFAULT_REGISTRY if host in _DOCKER_HUB else host
