"""Registry credentials in the header `X-Registry-Auth`: base64url-encoded JSON. Pure functions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from shoal.engine.protocol import RegistryCredentials
from shoal.language.registry_auth import decode_auth


class _Sent(msgspec.Struct):
    username: str = ""
    password: str = ""
    identitytoken: str = ""
    registrytoken: str = ""


# what BuildKit calls Docker Hub, and what clients call it in their credentials
_HUB_HOSTS = ("docker.io", "registry-1.docker.io")
_HUB_KEYS = ("https://index.docker.io/v1/", "index.docker.io", "docker.io")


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
    found = credentials_in(decode_auth(header))
    return found if found.username or found.identity_token or found.registry_token else None


def credentials_for(host: str, credentials: Mapping[str, RegistryCredentials]) -> RegistryCredentials:
    """Choose among the logins that a build has got."""
    keys = _HUB_KEYS if host in _HUB_HOSTS else (host,)
    # keys may be URLs, as old versions of `docker login` saved them
    known = {key.rpartition("://")[2].partition("/")[0]: each for key, each in credentials.items()} | dict(credentials)
    return next((known[key] for key in keys if key in known), RegistryCredentials())
