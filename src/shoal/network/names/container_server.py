"""Serves the DNS queries of one container: answers them or has them forwarded, within the container's rate limit.

Beyond the limit, queries wait in the kernel's socket buffer, and those that do not fit are dropped there at no cost. So
no container can slow down the others or use up the processor.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections.abc import Awaitable, Callable

from shoal.network.names import codec
from shoal.network.names.answers import Answers, ForwardQuery
from shoal.network.names.codec import Question
from shoal.network.names.container_sockets import ContainerSockets
from shoal.network.names.token_bucket import MAX_TOKENS, TokenBucket

READS_PER_ROUND = 32
ACCEPTS_PER_ROUND = 4
MAX_QUERY_BYTES = 4096
MAX_CONNECTIONS = 32
MAX_FORWARDED = 100
IDLE_SECONDS = 10.0
# by the time that each takes, compared with an answer from the tables, which costs one token
FORWARD_TOKENS, CONNECTION_TOKENS = 8, 10
_LENGTH = struct.Struct(">H")

Forward = Callable[[bytes, Question, bool], Awaitable[bytes]]


class ContainerServer:
    """Serves the sockets of one container until `close`.

    Args:
        sockets: in the container's namespace.
        answers: what the container's networks know.
        forward: asks a name server; takes the query, its question, and whether to use TCP.
    """

    def __init__(self, sockets: ContainerSockets, answers: Answers, forward: Forward) -> None:
        self._loop = asyncio.get_running_loop()
        self._sockets = sockets
        self._forward = forward
        self.answers = answers
        self._bucket = TokenBucket(self._loop.time())
        self._forwarded: set[asyncio.Task[None]] = set()
        self._connections: set[asyncio.Task[None]] = set()
        self._pause: asyncio.TimerHandle | None = None
        self._is_closed = False
        self._resume()

    @property
    def inode(self) -> int:
        """The inode of the namespace that it serves."""
        return self._sockets.inode

    @property
    def ports(self) -> tuple[int, int]:
        """The ports for UDP and TCP."""
        return self._sockets.ports

    def close(self) -> None:
        """Stop, and close the sockets."""
        self._is_closed = True
        if self._pause is not None:
            self._pause.cancel()
        self._unwatch()
        for task in (*self._forwarded, *self._connections):
            task.cancel()
        self._sockets.close()

    def _resume(self) -> None:
        self._pause = None
        self._loop.add_reader(self._sockets.datagrams.fileno(), self._read)
        self._watch_streams()

    def _watch_streams(self) -> None:
        if len(self._connections) < MAX_CONNECTIONS and self._pause is None:
            self._loop.add_reader(self._sockets.streams.fileno(), self._accept)

    def _unwatch(self) -> None:
        self._loop.remove_reader(self._sockets.datagrams.fileno())
        self._loop.remove_reader(self._sockets.streams.fileno())

    def _has_tokens(self) -> bool:
        """Tell whether the container has tokens left. If not, its sockets are not read for a while."""
        if self._bucket.refill(self._loop.time()) >= 1:
            return True
        if self._pause is None:
            self._unwatch()
            self._pause = self._loop.call_later(self._bucket.wait_seconds(), self._resume)
        return False

    def _read(self) -> None:
        if not self._has_tokens():
            return
        datagrams, answer = self._sockets.datagrams, self.answers.answer
        count = 0
        # the buffer is full or the client is gone: the answer is lost, as any datagram may be
        with contextlib.suppress(OSError):
            while count < READS_PER_ROUND:
                query, client = datagrams.recvfrom(MAX_QUERY_BYTES)
                count += 1
                response = answer(query)
                if isinstance(response, bytes):
                    datagrams.sendto(response, client)
                elif response is not None:
                    self._forward_query(query, response, client)
        self._bucket.spend(count)

    def _forward_query(self, query: bytes, forward: ForwardQuery, client: tuple[str, int]) -> None:
        if len(self._forwarded) >= MAX_FORWARDED:
            response = codec.respond(query, forward.question, codec.REFUSED, (), codec.MIN_UDP_BYTES)
            self._sockets.datagrams.sendto(response, client)
            return
        self._bucket.spend(FORWARD_TOKENS)
        task = self._loop.create_task(self._relay(query, forward.question, client))
        self._forwarded.add(task)
        task.add_done_callback(self._forwarded.discard)

    async def _relay(self, query: bytes, question: Question, client: tuple[str, int]) -> None:
        response = await self._forward(query, question, False)
        with contextlib.suppress(OSError):
            self._sockets.datagrams.sendto(response, client)

    def _accept(self) -> None:
        if not self._has_tokens():
            return
        for _ in range(ACCEPTS_PER_ROUND):
            if len(self._connections) >= MAX_CONNECTIONS:
                self._loop.remove_reader(self._sockets.streams.fileno())
                return
            try:
                connection, _ = self._sockets.streams.accept()
            except BlockingIOError:
                return
            except OSError:
                # no descriptors left: the socket stays readable, so leave it alone for a while
                self._bucket.spend(MAX_TOKENS)
                return
            connection.setblocking(False)
            self._bucket.spend(CONNECTION_TOKENS)
            task = self._loop.create_task(self._serve_connection(connection))
            self._connections.add(task)
            task.add_done_callback(self._connection_closed)

    def _connection_closed(self, task: asyncio.Task[None]) -> None:
        self._connections.discard(task)
        if not self._is_closed:
            self._watch_streams()

    async def _serve_connection(self, connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError, EOFError):
            while True:
                async with asyncio.timeout(IDLE_SECONDS):
                    (length,) = _LENGTH.unpack(await self._receive(connection, _LENGTH.size))
                    query = await self._receive(connection, length)
                if self._bucket.refill(self._loop.time()) < 1:
                    await asyncio.sleep(self._bucket.wait_seconds())
                self._bucket.spend(1)
                response = self.answers.answer(query, is_stream=True)
                if isinstance(response, ForwardQuery):
                    response = await self._forward(query, response.question, True)
                if response is None:
                    return
                async with asyncio.timeout(IDLE_SECONDS):
                    await self._loop.sock_sendall(connection, _LENGTH.pack(len(response)) + response)

    async def _receive(self, connection: socket.socket, count: int) -> bytes:
        found = b""
        while len(found) < count:
            data = await self._loop.sock_recv(connection, count - len(found))
            if not data:
                raise EOFError("the container closed the connection")
            found += data
        return found
