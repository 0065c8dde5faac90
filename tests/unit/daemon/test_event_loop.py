"""Each descriptor is closed once, however a connection fails."""

from __future__ import annotations

import asyncio
import os
import socket
import ssl

import pytest

from shoal.daemon.event_loop import EventLoop


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_UNIX])
def test_the_socket_of_a_connection_that_was_reset_at_once_closes_no_other_file(family: int) -> None:
    async def connect() -> None:
        loop, given = asyncio.get_running_loop(), socket.socket(family)
        with socket.socket(family) as server:
            server.bind(("127.0.0.1", 0) if family == socket.AF_INET else "")
            server.listen()
            given.connect(server.getsockname())
        number = given.fileno()
        create = loop.create_connection if family == socket.AF_INET else loop.create_unix_connection
        with pytest.raises(ConnectionError):
            await create(asyncio.Protocol, sock=given, ssl=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), server_hostname="a")
        kept = given.detach()
        assert kept == -1, "the garbage collector would close this number again"
        with pytest.raises(OSError, match="Bad file descriptor"):
            os.fstat(number)

    with asyncio.Runner(loop_factory=EventLoop) as runner:
        runner.run(connect())
