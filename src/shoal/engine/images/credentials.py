"""Registry credentials in the header `X-Registry-Auth`: base64url-encoded JSON. Pure functions."""

from __future__ import annotations

import base64

import msgspec

from shoal.engine.protocol import RegistryCredentials


class _Sent(msgspec.Struct):
    username: str = ""
    password: str = ""
    identitytoken: str = ""


def decode_credentials(header: str) -> RegistryCredentials | None:
    """Decode an X-Registry-Auth header; None if it contains no credentials.

    As in Docker, that includes a header that can't be decoded: clients send `{}` or a word in order to send anything.
    """
    try:
        raw = base64.urlsafe_b64decode(header + "=" * (-len(header) % 4))
        sent = msgspec.json.decode(raw, type=_Sent | None)
    except (ValueError, msgspec.DecodeError):
        return None
    if sent is None or not (sent.username or sent.identitytoken):
        return None
    return RegistryCredentials(username=sent.username, password=sent.password, identity_token=sent.identitytoken)
