"""The authorities that this host trusts. They take 2 MB, and are read when a connection first needs them."""

from __future__ import annotations

import ssl
from functools import cache
from pathlib import Path


@cache
def host_context() -> ssl.SSLContext:
    """Return the TLS context for servers outside the swarm."""
    return verifying_context()


def verifying_context(cafile: Path | str | None = None, cadata: str | None = None) -> ssl.SSLContext:
    """Return a client's context that trusts the given authorities, or else the host's."""
    context = ssl.create_default_context(cafile=cafile, cadata=cadata)  # noqa: TID251
    # Python 3.13 began to demand extensions that private authorities often omit; a new Python must not cut a node off
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def host_authorities(further_file: str | None = None) -> bytes:
    """Return in PEM what `host_context` trusts, for a library that takes only one file."""
    paths = ssl.get_default_verify_paths()
    files = [Path(name) for name in (paths.cafile, further_file) if name]
    # OpenSSL finds the certificates of a folder by the hashes in their names
    files += Path(paths.capath).glob("????????.[0-9]") if paths.capath else ()
    return b"\n".join(file.read_bytes() for file in files if file.is_file())
