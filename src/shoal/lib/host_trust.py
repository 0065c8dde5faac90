"""The authorities that this host trusts. They take 2 MB, and are read when a connection first needs them."""

from __future__ import annotations

import ssl
from functools import cache


@cache
def host_context() -> ssl.SSLContext:
    """Return the TLS context for servers outside the swarm."""
    return ssl.create_default_context()
