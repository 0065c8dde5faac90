"""A TCP connection to a container's port, made from inside its network namespace, so its image needs no tools."""

from __future__ import annotations

import asyncio
import fcntl
import socket
import struct
from contextlib import suppress
from pathlib import Path

from shoal.engine.streams.execs import check_runs
from shoal.errors import Conflict
from shoal.lib.system_calls import setns
from shoal.lib.threads import in_own_thread
from shoal.model.containers.container import Container
from shoal.model.containers.streams import Output

CONNECT_SECONDS = 5.0
READ_BYTES = 1 << 16
# for a container without an address of its own
OTHER_LOOPBACK = "127.0.0.2"
# IPv6 has no second address for loopback. This one is of the block that RFC 6666 reserves, so no real host has it.
OTHER_IPV6_LOOPBACK = "100::2"
_SIOCADDRT, _RTN_LOCAL, _RTF_LOCAL, _IP_FREEBIND = 0x890B, 2, 0x80000000, 15
# struct in6_rtmsg: destination, source, gateway, type, the lengths of both prefixes, metric, info, flags, interface
_ROUTE = struct.Struct("16s16s16sIHHILIi")


class PortStream:
    """See `protocol.ContainerStream`."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read(self) -> Output | None:
        with suppress(ConnectionError):
            if data := await self._reader.read(READ_BYTES):
                return Output(stream="stdout", data=data)
        return None

    async def write(self, data: bytes) -> None:
        if not self._writer.is_closing():
            self._writer.write(data)
            with suppress(ConnectionError):
                await self._writer.drain()

    async def close_input(self) -> None:
        if not self._writer.is_closing():
            self._writer.write_eof()

    async def close(self) -> None:
        self._writer.close()


async def connect_port(container: Container, port: int) -> PortStream:
    """Raises Conflict if the container isn't running, or doesn't listen on the port."""
    check_runs(container)
    return PortStream(*await asyncio.open_connection(sock=await in_own_thread(_connect, container, port)))


def _connect(container: Container, port: int) -> socket.socket:
    """The calling thread stays in the container's namespace."""
    with suppress(FileNotFoundError), Path(f"/proc/{container.state.pid}/ns/net").open("rb") as namespace:
        setns(namespace.fileno())
        for source, address in _ways_in(container):
            try:
                return _connect_from(source, address, port)
            except TimeoutError:
                # a later way might make the client look local
                raise Conflict(f"TCP port {port} in {container.config.name} accepts no connection in time") from None
            except OSError:
                continue
    raise Conflict(f"nothing listens on TCP port {port} in {container.config.name}")


def _connect_from(source: str, address: str, port: int) -> socket.socket:
    client = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
    try:
        if source == OTHER_IPV6_LOOPBACK:
            _make_local(client, source)
        client.settimeout(CONNECT_SECONDS)
        client.bind((source, 0))
        client.connect((address, port))
    except OSError:
        client.close()
        raise
    return client


def _make_local(client: socket.socket, address: str) -> None:
    """Let a socket use an address that only a route leads to. A real one would make programs ask DNS for IPv6."""
    packed = socket.inet_pton(socket.AF_INET6, address)
    route = _ROUTE.pack(packed, b"", b"", _RTN_LOCAL, 128, 0, 0, 0, _RTF_LOCAL, socket.if_nametoindex("lo"))
    with suppress(FileExistsError):
        fcntl.ioctl(client, _SIOCADDRT, route)
    client.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)


def _ways_in(container: Container) -> list[tuple[str, str]]:
    """Return the source and the destination of each attempt.

    Databases let in clients at 127.0.0.1 and ::1 without a password, and every user of a laptop reaches a forwarded
    port. So the client has the container's own address, even for a server that listens only on loopback.
    """
    own = [address.partition("/")[0] for address in container.config.addresses]
    ipv4 = next((address for address in own if ":" not in address), OTHER_LOOPBACK)
    ipv6 = next((address for address in own if ":" in address), OTHER_IPV6_LOOPBACK)
    return [*((address, address) for address in own), (ipv4, "127.0.0.1"), (ipv6, "::1")]
