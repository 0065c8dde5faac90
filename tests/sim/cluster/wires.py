"""Replacements for the dialer and the node port that use the simulated network instead of sockets and TLS.

They behave like `rpc.dialer` and `daemon.node_port.routes`: the same paths, the same access rules, the same errors.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any

import msgspec

from shoal.daemon.node_port.routes import (
    CERTIFICATE_PATH,
    JOIN_PATH,
    RENEW_PATH,
    SESSION_PATH,
    STREAM_PATH,
    check_member,
)
from shoal.daemon.swarm.node_runtime import NodeTransport
from shoal.errors import Forbidden, NotFound, NotLeader, ShoalError, Unauthenticated, Unavailable
from shoal.manager.group.former_address import HELLO_PATH
from shoal.manager.group.raft_transport import RAFT_PATH, SNAPSHOT_PATH
from shoal.manager.manager import HEALTH_PATH, Manager
from shoal.model.messages import Message
from shoal.model.node_port import Acknowledged, CertificateCall, Identity, JoinGroupCall
from shoal.model.states import Role
from shoal.rpc.dialer import CALL_TIMEOUT_SECONDS, MAX_REDIRECTS, Dialer
from shoal.rpc.link import LinkClosed
from shoal.rpc.paths import ManagerPaths
from shoal.rpc.port import Admits
from shoal.rpc.websocket import WATCH_PERIOD_SECONDS
from tests.sim.cluster.network import Connection, Listener, Machine, Network, Serve
from tests.sim.virtual_loop import Process

API_PATH = "/docker"
END = b""

_message_encoder = msgspec.msgpack.Encoder()
_message_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)

# Replaces Docker's API: called with the request on the leader, returns the response.
AnswerApi = Callable[[Manager, object], Awaitable[object]]


class Answer(msgspec.Struct):
    """The response to a call: an encoded result, or an error with its class."""

    content: bytes = b""
    error: str = ""
    message: str = ""
    leader_address: str = ""


ERRORS: dict[str, type[ShoalError]] = {}


def _collect(kind: type[ShoalError]) -> None:
    ERRORS[kind.__name__] = kind
    for child in kind.__subclasses__():
        _collect(child)


_collect(ShoalError)


class MessageLink:
    """Like `rpc.websocket.WebSocketLink`, over a simulated connection."""

    notices_silence = False
    intermediary = ""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def send(self, message: Message) -> None:
        await self._connection.send(_message_encoder.encode(message))

    async def receive(self) -> Message:
        return _message_decoder.decode(await self._connection.receive())

    def close(self) -> None:
        self._connection.close()


class SimulatedDialer(Dialer):
    """Connects over the simulated network, with the identity in the node's certificate."""

    def __init__(self, network: Network, machine: Machine, identity: Callable[[], Identity]) -> None:
        self._network = network
        self._machine = machine
        self._read_identity = identity
        self._identity = identity()
        self.paths = ManagerPaths()

    def has_successor(self, address: str, path: str) -> bool:
        return False

    def renew(self, context: object) -> None:
        self._identity = self._read_identity()

    async def close(self) -> None:
        pass

    async def call(self, address: str, path: str, body: Any, answer: Any, timeout_seconds: float = 0) -> Any:
        data = msgspec.msgpack.encode(body)
        tried = set()
        while True:
            tried.add(address)
            try:
                content = await self._post(address, path, data, timeout_seconds or CALL_TIMEOUT_SECONDS)
                return msgspec.msgpack.decode(content, type=answer)
            except NotLeader as error:
                if not error.leader_address or error.leader_address in tried or len(tried) > MAX_REDIRECTS:
                    raise
                address = error.leader_address

    async def ask_api(self, address: str, request: object) -> object:
        """Forward an API request. Raises Refused if nothing was sent, otherwise the error of the request."""
        connection = await self._network.connect(self._machine, self._identity, address, API_PATH)
        try:
            # everything is in one process, so requests needn't be encoded
            connection.peer.handed_over = request
            await connection.send(b"request")
            raw = await connection.receive()
        except LinkClosed as error:
            raise Unavailable("the leader went away before it answered") from error
        finally:
            connection.close()
        return msgspec.msgpack.decode(_opened(raw))

    async def is_listening(self, address: str, timeout_seconds: float) -> bool:
        # the kernel accepts connections for a stopped process, too
        target = self._network.machines.get(address)
        round_trip = 2 * self._network.delay(self._machine, target) if target is not None else timeout_seconds
        await asyncio.sleep(min(round_trip, timeout_seconds))
        if target is None or round_trip > timeout_seconds or target.listener is None:
            return False
        return self._network.carries_both_ways(self._machine, target) and target.listener.process.is_alive

    async def post_stream(self, address: str, path: str, chunks: AsyncIterable[bytes], timeout_seconds: float) -> None:
        await self._post(address, path, chunks, timeout_seconds)

    async def _post(self, address: str, path: str, data: Any, timeout_seconds: float) -> bytes:
        try:
            async with asyncio.timeout(timeout_seconds):
                connection = await self._network.connect(self._machine, self._identity, address, path)
                try:
                    if isinstance(data, bytes):
                        await connection.send(data)
                    else:
                        async for chunk in data:
                            await connection.send(chunk)
                        await connection.send(END)
                    return _opened(await connection.receive())
                finally:
                    connection.close()
        except TimeoutError:
            raise Unavailable(f"the manager at {address} did not answer in time") from None
        except LinkClosed as error:
            raise Unavailable(f"the manager at {address} closed the connection: {error}") from error

    async def open_link(
        self, address: str, path: str, silence_timeout: Callable[[], float] | None = None, timeout_seconds: float = 0
    ) -> Any:
        connection = await self._network.connect(self._machine, self._identity, address, path)
        if silence_timeout is not None:
            asyncio.get_running_loop().create_task(watch(connection, silence_timeout), name="link watch")
        return MessageLink(connection)

    async def open_frames(self, address: str, path: str, may_stall: bool = False) -> Any:
        return await self._network.connect(self._machine, self._identity, address, path)


async def watch(connection: Connection, silence_timeout: Callable[[], float]) -> None:
    """Close a connection whose peer is alive but sends nothing, not even a pong, for longer than `silence_timeout`."""
    loop = asyncio.get_running_loop()
    heard_at = loop.time()
    while connection.ended is None:
        await asyncio.sleep(WATCH_PERIOD_SECONDS)
        if not connection.peer.process.is_stopped:
            heard_at = loop.time()
        elif loop.time() - heard_at > silence_timeout():
            connection.abort()


def _opened(raw: bytes) -> bytes:
    answer = msgspec.msgpack.decode(raw, type=Answer)
    if not answer.error:
        return answer.content
    kind = ERRORS[answer.error]
    if kind is NotLeader:
        raise NotLeader(answer.message, answer.leader_address)
    raise made(kind, answer.message)


def made(kind: type[ShoalError], message: str) -> ShoalError:
    """Create an error of this class, whatever its constructor requires."""
    error = kind.__new__(kind)
    ShoalError.__init__(error, message)
    return error


def sealed(error: ShoalError) -> bytes:
    address = error.leader_address if isinstance(error, NotLeader) else ""
    kind = type(error).__name__ if type(error).__name__ in ERRORS else "Unavailable"
    return msgspec.msgpack.encode(Answer(error=kind, message=error.message, leader_address=address))


class SimulatedPort:
    """A manager's node port, like `daemon.node_port.routes`, over simulated connections."""

    def __init__(self, machine: Machine, process: Process, manager: Manager, cluster_id: str, api: AnswerApi) -> None:
        self._machine = machine
        self._process = process
        self._manager = manager
        self._cluster_id = cluster_id
        self._api = api
        self._routes: dict[str, tuple[Admits, Callable[[Identity, Connection], Awaitable[None]]]] = {
            RENEW_PATH: (Admits.NODES, self._renew),
            SESSION_PATH: (Admits.NODES, self._session),
            HELLO_PATH: (Admits.KNOWN_NODES, self._hello),
            HEALTH_PATH: (Admits.MANAGERS, self._health),
            JOIN_PATH: (Admits.MANAGERS, self._join),
            RAFT_PATH: (Admits.MANAGERS, self._raft),
            SNAPSHOT_PATH: (Admits.MANAGERS, self._snapshot),
            API_PATH: (Admits.MANAGERS, self._docker),
            CERTIFICATE_PATH: (Admits.ANYONE, self._renew),
        }

    async def start(self, _host: str, _port: int, _context: object) -> None:
        self._machine.listener = Listener(self._process, self._admit)

    async def renew(self, _context: object) -> None:
        pass

    async def stop(self) -> None:
        if self._machine.listener is not None and self._machine.listener.process is self._process:
            self._machine.listener = None
        for end in sorted(self._machine.ends, key=lambda end: end.number):
            if end.process is self._process and getattr(end, "is_served", False):
                end.close()

    def _admit(self, path: str, identity: Identity | None) -> Serve:
        if (stream_id := path.removeprefix(STREAM_PATH.format(id=""))) != path:
            admits, handler = Admits.NODES, partial(self._stream, stream_id)
        elif path in self._routes:
            admits, handler = self._routes[path]
        else:
            raise NotFound(path)
        if identity is None:
            raise Unauthenticated("this requires a node certificate of the swarm: join it first")
        if identity.cluster_id != self._cluster_id:
            raise Forbidden(f"node {identity.node_id} belongs to another swarm ({identity.cluster_id})")
        if admits is Admits.MANAGERS and identity.role != Role.MANAGER:
            raise Forbidden(f"node {identity.node_id} is a {identity.role.value}: only managers may do this")
        return Serve(partial(check_member, self._manager, identity, admits), partial(self._serve, handler, identity))

    async def _serve(
        self, handler: Callable[[Identity, Connection], Awaitable[None]], identity: Identity, connection: Connection
    ) -> None:
        connection.is_served = True
        try:
            await handler(identity, connection)
        except LinkClosed:
            return
        except ShoalError as error:
            if connection.ended is None:
                await connection.send(sealed(error))

    async def _reply(self, connection: Connection, body: object) -> None:
        await connection.send(msgspec.msgpack.encode(Answer(content=msgspec.msgpack.encode(body))))

    async def _renew(self, identity: Identity, connection: Connection) -> None:
        call = msgspec.msgpack.decode(await connection.receive(), type=CertificateCall)
        self._manager.require_leader("signs certificates")
        await self._reply(connection, await self._manager.authority.renew(call, identity))

    async def _session(self, identity: Identity, connection: Connection) -> None:
        await self._manager.serve_session(MessageLink(connection), identity, connection.peer_machine.address)

    async def _stream(self, stream_id: str, identity: Identity, connection: Connection) -> None:
        await self._manager.streams_of(identity.node_id).take(stream_id, connection).wait_closed()

    async def _hello(self, _identity: Identity, connection: Connection) -> None:
        await connection.receive()
        await self._reply(connection, self._manager.transport.hello)

    async def _health(self, _identity: Identity, connection: Connection) -> None:
        await connection.receive()
        await self._reply(connection, Acknowledged())

    async def _join(self, identity: Identity, connection: Connection) -> None:
        call = msgspec.msgpack.decode(await connection.receive(), type=JoinGroupCall)
        members = self._manager.member_control
        if members is None:
            self._manager.require_leader("adds managers")
            raise Unavailable("this manager has just been elected: try again")
        await self._reply(connection, await members.join(call, identity, connection.peer_machine.address))

    async def _raft(self, identity: Identity, connection: Connection) -> None:
        await self._manager.transport.serve(connection, identity)

    async def _snapshot(self, _identity: Identity, connection: Connection) -> None:
        await self._manager.transport.serve_snapshot(_pieces(connection))
        await self._reply(connection, Acknowledged())

    async def _docker(self, _identity: Identity, connection: Connection) -> None:
        await connection.receive()
        if not self._manager.is_leader:
            raise NotLeader("this manager is no longer the leader: try again")
        await self._reply(connection, await self._api(self._manager, connection.handed_over))


async def _pieces(connection: Connection) -> AsyncIterator[bytes]:
    while piece := await connection.receive():
        yield piece


class SimulatedTransport(NodeTransport):
    """A node's transport in the simulation. `on_manager` is called with each manager before it starts."""

    def __init__(
        self,
        network: Network,
        machine: Machine,
        process: Process,
        chance: random.Random,
        on_manager: Callable[[Manager], None],
        api: AnswerApi,
    ) -> None:
        super().__init__()
        self.random_int = chance.randrange
        self._network = network
        self._machine = machine
        self._process = process
        self._on_manager = on_manager
        self._api = api

    def dialer(self, credentials: Any) -> Dialer:
        return SimulatedDialer(self._network, self._machine, credentials.identity)

    def port(self, manager: Manager, cluster_id: str, api: object, images: object) -> Any:
        self._on_manager(manager)
        return SimulatedPort(self._machine, self._process, manager, cluster_id, self._api)
