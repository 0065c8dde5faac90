"""Forwards queries to name servers, and returns their answers unchanged.

Each query is sent from a socket of its own with a random id, which makes forged answers hard. If a server fails or
stays silent, the next one is asked. The caller decides in which namespace the sockets are made.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
from collections.abc import Callable, Sequence
from pathlib import Path

from shoal.network.names import codec
from shoal.network.names.codec import Question
from shoal.network.names.messages import LISTEN_ADDRESS

PORT = 53
# in total: clients give up after 5 s (glibc), and the next server should have had its turn by then
ALL_SECONDS = 4.5
MIN_SERVER_SECONDS = 1.5
MAX_SERVERS = 3
WITHOUT_RESOLV_CONF = ("127.0.0.1",)
# asked after that one, as in Docker
PUBLIC_SERVERS = ("8.8.8.8", "8.8.4.4")
_FAILED_CODES = (codec.FORMAT_ERROR, codec.SERVER_FAILURE, codec.NOT_IMPLEMENTED, codec.REFUSED)
_LENGTH = struct.Struct(">H")

MakeSocket = Callable[[int, int], socket.socket]


class HostServers:
    """The host's own name servers, read again when their file changes. If it names none, public ones are tried, too."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._state: tuple[int, int, int] | None = None
        self._servers: tuple[str, ...] = ()

    def servers(self) -> tuple[str, ...]:
        """Return their addresses."""
        try:
            status = self._file.stat()
        except OSError:
            return (*WITHOUT_RESOLV_CONF, *PUBLIC_SERVERS)
        state = (status.st_ino, status.st_mtime_ns, status.st_size)
        if state != self._state:
            text = self._file.read_text("utf-8", "replace")
            self._servers = _named_servers(text) or (*WITHOUT_RESOLV_CONF, *PUBLIC_SERVERS)
            self._state = state
        return self._servers


def read_servers(text: str) -> tuple[str, ...]:
    """Return the name servers in a resolv.conf, as many as a C library uses; without any, the host itself."""
    return _named_servers(text) or WITHOUT_RESOLV_CONF


def _named_servers(text: str) -> tuple[str, ...]:
    words = (line.split() for line in text.splitlines())
    found = [line[1] for line in words if len(line) > 1 and line[0] == "nameserver"]
    return tuple(found[:MAX_SERVERS])


async def forward(
    query: bytes, question: Question, servers: Sequence[str], make_socket: MakeSocket, is_stream: bool
) -> bytes:
    """Return the first successful answer, or a failure if no server has one.

    Args:
        query: as the container has sent it.
        question: its parsed question.
        servers: addresses, in order.
        make_socket: makes a non-blocking socket of a family and kind.
        is_stream: use TCP, as the container did.
    """
    number = os.urandom(2)
    asked = number + query[2:]
    seconds = max(MIN_SERVER_SECONDS, ALL_SECONDS / max(1, len(servers)))
    failure: bytes | None = None
    for server in servers[:MAX_SERVERS]:
        if server == LISTEN_ADDRESS:
            # it would ask itself, again and again
            continue
        try:
            async with asyncio.timeout(seconds):
                exchange = _by_stream if is_stream else _by_datagram
                response = await exchange(asked, question, _address(server), make_socket)
        except (OSError, EOFError):  # TimeoutError is an OSError
            continue
        if codec.code_of(response) not in _FAILED_CODES:
            return query[:2] + response[2:]
        failure = failure or query[:2] + response[2:]
    return failure or codec.respond(query, question, codec.SERVER_FAILURE, (), codec.MIN_UDP_BYTES)


def _address(server: str) -> tuple[int, tuple[object, ...]]:
    """Return the family and address of a server. Raises OSError if it is not a numeric address."""
    flags = socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
    family, _, _, _, address = socket.getaddrinfo(server, PORT, type=socket.SOCK_DGRAM, flags=flags)[0]
    return family, address


async def _by_datagram(
    query: bytes, question: Question, server: tuple[int, tuple[object, ...]], make_socket: MakeSocket
) -> bytes:
    loop = asyncio.get_running_loop()
    with make_socket(server[0], socket.SOCK_DGRAM) as channel:
        # on a connected socket the kernel rejects datagrams from others, and reports if no one listens
        channel.connect(server[1])
        channel.send(query)
        while True:
            response = await loop.sock_recv(channel, codec.MAX_TCP_BYTES)
            if codec.answers_query(response, query, question):
                return response


async def _by_stream(
    query: bytes, question: Question, server: tuple[int, tuple[object, ...]], make_socket: MakeSocket
) -> bytes:
    loop = asyncio.get_running_loop()
    with make_socket(server[0], socket.SOCK_STREAM) as channel:
        await loop.sock_connect(channel, server[1])
        await loop.sock_sendall(channel, _LENGTH.pack(len(query)) + query)
        (length,) = _LENGTH.unpack(await _receive(loop, channel, _LENGTH.size))
        response = await _receive(loop, channel, length)
        if not codec.answers_query(response, query, question):
            raise EOFError("the name server answers another question")
        return response


async def _receive(loop: asyncio.AbstractEventLoop, channel: socket.socket, count: int) -> bytes:
    found = b""
    while len(found) < count:
        data = await loop.sock_recv(channel, count - len(found))
        if not data:
            raise EOFError("the name server closed the connection")
        found += data
    return found
