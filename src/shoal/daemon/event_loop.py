"""The daemon's event loop: uvloop, kept from closing a descriptor twice.

If a connection fails just as uvloop takes over its socket, libuv closes the descriptor, but the socket object keeps the
number (uvloop 0.23). Once that object is collected, it closes whichever file or connection has the number by then.
aiohttp opens every TCP connection this way, and a peer that is being killed resets it at just that moment.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable
from typing import Any

import uvloop


class EventLoop(uvloop.Loop):
    """A socket that is given for a connection belongs to the loop, whether or not the connection succeeds."""

    async def create_connection(self, *arguments: Any, **options: Any) -> Any:
        """Connect by TCP."""
        return await _hand_over(options.get("sock"), super().create_connection(*arguments, **options))

    async def create_unix_connection(self, *arguments: Any, **options: Any) -> Any:
        """Connect by a Unix socket."""
        return await _hand_over(options.get("sock"), super().create_unix_connection(*arguments, **options))


async def _hand_over(given: socket.socket | None, connecting: Awaitable[tuple[Any, Any]]) -> tuple[Any, Any]:
    is_open = False
    try:
        transport, protocol = await connecting
        is_open = not transport.is_closing()
        return transport, protocol
    finally:
        if given is not None and not is_open:
            given.detach()
