"""Connections that have left HTTP behind."""

import asyncio
import socket

from shoal.api.hijack import HijackedConnection, finishing
from shoal.errors import Conflict


def test_an_error_for_a_client_that_has_left_is_dropped():
    async def main():
        ours, theirs = socket.socketpair()
        transport, _ = await asyncio.get_running_loop().create_unix_connection(asyncio.Protocol, sock=ours)
        theirs.close()
        async with finishing(HijackedConnection(transport), multiplexed=True):
            raise Conflict("the container has stopped")
        assert transport.is_closing()

    asyncio.run(main())
