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
