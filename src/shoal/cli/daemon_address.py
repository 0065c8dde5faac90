"""Chooses the daemon to connect to: by flags, else by SHOAL_HOST and SHOAL_TOKEN, else by docker's own variables."""

from __future__ import annotations

import os
from collections.abc import Mapping
from functools import cache
from typing import TYPE_CHECKING, Any

from shoal.cli.token_variable import TOKEN_VARIABLE
from shoal.client.connection import DEFAULT_HOST
from shoal.errors import InvalidArgument

if TYPE_CHECKING:
    from shoal.client.dialing import TlsFiles

HOST_VARIABLES = ("SHOAL_HOST", "DOCKER_HOST")
LAB_VARIABLE = "SHOAL_LAB"
VERIFY_VARIABLE = "DOCKER_TLS_VERIFY"
CERTIFICATES_VARIABLE = "DOCKER_CERT_PATH"
CERTIFICATES = "~/.docker"


def chosen_host(given: Mapping[str, Any], environment: Mapping[str, str] = os.environ) -> str:
    """Return the daemon's address.

    Args:
        given: the flags in front of the command.
        environment: holds SHOAL_HOST and DOCKER_HOST.
    """
    if TOKEN_VARIABLE in environment:
        own, _ = _unpacked_token(environment[TOKEN_VARIABLE])
        # not DOCKER_HOST, which CI systems set for their own engine
        return given.get("host") or environment.get(HOST_VARIABLES[0]) or own
    named = next((environment[name] for name in HOST_VARIABLES if environment.get(name)), "")
    return given.get("host") or named or DEFAULT_HOST


def chosen_tls(given: Mapping[str, Any], environment: Mapping[str, str] = os.environ) -> TlsFiles | None:
    """Return the certificates to use, or None for a connection without TLS. Takes the arguments of `chosen_host`."""
    verifies = bool(given.get("tlsverify") or environment.get(VERIFY_VARIABLE))
    named = [given.get(name) for name in ("tlscacert", "tlscert", "tlskey")]
    if TOKEN_VARIABLE in environment and not any(named):
        return _unpacked_token(environment[TOKEN_VARIABLE])[1]
    if not (verifies or given.get("tls") or any(named)):
        return None
    from pathlib import Path

    from shoal.client.dialing import TlsFiles

    folder = Path(environment.get(CERTIFICATES_VARIABLE) or CERTIFICATES).expanduser()
    authority, certificate, key = (
        Path(path) if path else folder / f"{name}.pem" for path, name in zip(named, ("ca", "cert", "key"), strict=True)
    )
    return TlsFiles(authority, certificate, key, verifies)


@cache
def _unpacked_token(text: str) -> tuple[str, TlsFiles]:
    """Return a token's host, and its certificates in a private folder that lasts as long as this process.

    An empty variable is an error: a CI job whose secret is missing must not deploy to another daemon.
    """
    import atexit
    import base64
    import tempfile
    from pathlib import Path

    from shoal.cli.docker_contexts import TLS_FILES, unpack_context
    from shoal.client.dialing import TlsFiles

    folder = tempfile.TemporaryDirectory(prefix="shoal-token-")
    atexit.register(folder.cleanup)
    try:
        host = unpack_context(base64.b64decode(text), Path(folder.name))
    except ValueError:
        problem = "incomplete, or not a token" if text else "empty"
        raise InvalidArgument(
            f"{TOKEN_VARIABLE} is {problem}: use the line that `shoal token create --base64` prints"
        ) from None
    authority, certificate, key = (Path(folder.name, name) for name in TLS_FILES)
    return host, TlsFiles(authority, certificate, key, verifies=True)
