"""Makes aiohttp's connections to managers: directly or, if that gets no answer, through a tunnel."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import ssl
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from aiohttp import (
    AddrInfoType,
    ClientConnectorCertificateError,
    ClientConnectorError,
    ClientRequest,
    ClientTimeout,
    TCPConnector,
)
from aiohttp.client_proto import ResponseHandler

from shoal.lib.addresses import join_address
from shoal.lib.tcp.short_queues import keep_queue_short
from shoal.rpc.attempts import connect_insistently, first_success
from shoal.rpc.paths import ManagerPaths
from shoal.rpc.tunnel import TunnelEnd
from shoal.rpc.websocket import SILENCE_SECONDS, STALLABLE_SILENCE_SECONDS

# longer than a round trip between continents
ATTEMPT_INTERVAL_SECONDS = 0.3
DIRECT_ATTEMPTS = round(SILENCE_SECONDS / ATTEMPT_INTERVAL_SECONDS)

# takes the addresses of the intermediary and of the target. Raises ShoalError, OSError.
OpenTunnel = Callable[[str, str], Coroutine[Any, Any, TunnelEnd]]


class ManagerConnector(TCPConnector):
    """Without `open_tunnel`, all connections are direct. `may_stall`: they sit out a blip, as for FrameSocket."""

    def __init__(self, paths: ManagerPaths, open_tunnel: OpenTunnel | None, may_stall: bool) -> None:
        super().__init__(limit=0)
        self._paths = paths
        self._open_tunnel = open_tunnel
        self._silence_seconds = STALLABLE_SILENCE_SECONDS if may_stall else SILENCE_SECONDS

    # aiohttp has no public way to supply a connected socket; aiohttp-socks overrides this method too
    async def _wrap_create_connection(
        self,
        *args: Any,
        addr_infos: list[AddrInfoType],
        req: ClientRequest,
        timeout: ClientTimeout,
        client_error: type[Exception] = ClientConnectorError,
        **kwargs: Any,
    ) -> tuple[asyncio.Transport, ResponseHandler]:
        try:
            async with asyncio.timeout(timeout.sock_connect):
                connection = await self._connect(join_address(req.url.raw_host or "", req.port or 0), addr_infos)
                _notice_silence(connection, self._silence_seconds)
                transport, protocol = await self._loop.create_connection(*args, **kwargs, sock=connection)
        except ssl.CertificateError as error:
            raise ClientConnectorCertificateError(req.connection_key, error) from error
        except OSError as error:
            if isinstance(error, TimeoutError) and error.errno is None:
                raise
            raise client_error(req.connection_key, error) from error
        keep_queue_short(transport.get_extra_info("socket"))
        return transport, protocol

    async def _connect(self, address: str, targets: list[AddrInfoType]) -> socket.socket:
        """Return the first connection that succeeds. Raises the OSError of the direct path."""
        paths, open_tunnel = self._paths, self._open_tunnel
        direct = [partial(connect_insistently, each, DIRECT_ATTEMPTS, ATTEMPT_INTERVAL_SECONDS) for each in targets]
        ways: list[Callable[[], Coroutine[Any, Any, socket.socket | TunnelEnd]]] = [
            partial(first_success, direct, ATTEMPT_INTERVAL_SECONDS)
        ]
        if open_tunnel is not None and (intermediaries := paths.intermediaries_to_try(address)):
            tunnels = [partial(open_tunnel, each, address) for each in intermediaries]
            ways.append(partial(first_success, tunnels, ATTEMPT_INTERVAL_SECONDS))
        head_start_seconds = 0.0 if paths.intermediary_to(address) else ATTEMPT_INTERVAL_SECONDS
        failure = OSError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT))

        def is_final(error: BaseException) -> bool:
            nonlocal failure
            if not isinstance(error, ConnectionRefusedError):
                return False
            # it shows that the host is up, even if a tunnel then takes too long
            failure = error
            return open_tunnel is None or not paths.note_refusal(address)

        try:
            async with asyncio.timeout(SILENCE_SECONDS):
                made = await first_success(ways, head_start_seconds, is_final)
        except OSError as error:
            if open_tunnel is not None:
                paths.note_failure(address)
            raise (failure if isinstance(error, TimeoutError) else error) from None
        if isinstance(made, TunnelEnd):
            paths.note_connection(address, made.intermediary)
            return made.connection
        paths.note_connection(address, "")
        return made


def _notice_silence(connection: socket.socket, seconds: float) -> None:
    """Have the kernel close a connection whose peer's host has been silent for so long, even if it is idle."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(seconds * 1000))
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
        connection.setsockopt(socket.IPPROTO_TCP, option, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, int(seconds))
