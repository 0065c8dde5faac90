"""Registry credentials in the header `X-Registry-Auth`: base64url-encoded JSON. Pure functions."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from typing import Any

import msgspec

from shoal.engine.protocol import RegistryCredentials


class _Sent(msgspec.Struct):
    username: str = ""
    password: str = ""
    identitytoken: str = ""
    registrytoken: str = ""


def credentials_in(sent: Mapping[str, Any]) -> RegistryCredentials:
    """Read Docker's `AuthConfig`. Clients rely on Go, which ignores the case of keys and takes null for nothing."""
    fields = {key.lower(): value for key, value in sent.items() if value and isinstance(value, str)}
    found = msgspec.convert(fields, type=_Sent)
    return RegistryCredentials(
        username=found.username,
        password=found.password,
        identity_token=found.identitytoken,
        registry_token=found.registrytoken,
    )


def decode_credentials(header: str) -> RegistryCredentials | None:
    """Decode an X-Registry-Auth header; None if it contains no credentials.

    As in Docker, that includes a header that can't be decoded: clients send `{}` or a word in order to send anything.
    """
    try:
        raw = base64.urlsafe_b64decode(header + "=" * (-len(header) % 4))
        found = credentials_in(msgspec.json.decode(raw, type=dict[str, Any] | None) or {})
    except (ValueError, RecursionError, msgspec.DecodeError):
        return None
    return found if found.username or found.identity_token or found.registry_token else None
