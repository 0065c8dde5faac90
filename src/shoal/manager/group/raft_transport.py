"""Carries Raft messages between managers: one outgoing link per member, and a separate stream for each snapshot.

Delivery is best effort, as Raft allows: messages that can't be sent are dropped and the driver is notified.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
from typing import Protocol

import msgspec
import structlog
from aiohttp import ClientConnectorError

from shoal.errors import Forbidden, InvalidArgument, ShoalError
from shoal.lib.addresses import EVERYWHERE, host_of
from shoal.lib.backoff import Backoff
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.threads import CONSENSUS_THREADS
from shoal.manager.group.former_address import has_twin
from shoal.model.base import replace
from shoal.model.node_port import Identity, MemberHello
from shoal.raft.core.messages import Message
from shoal.rpc.dialer import Dialer
from shoal.rpc.link import LinkClosed
from shoal.rpc.websocket import FrameSocket

_log = structlog.get_logger(__name__)

RAFT_PATH = "/raft"
SNAPSHOT_PATH = "/raft/snapshot"
MAX_MESSAGES_QUEUED = 4096
MAX_MESSAGES_PER_FRAME = 256
RETRY_FIRST_SECONDS = 0.1
MAX_RETRY_SECONDS = 1.0
# a handshake takes one round trip; longer than that between continents
SEARCH_SECONDS = 0.3
SNAPSHOT_TIMEOUT_SECONDS = 600.0
LENGTH_BYTES = 4
MAX_CHUNK_BYTES = 64 << 20

_encoder = msgspec.msgpack.Encoder()
_batch_decoder: msgspec.msgpack.Decoder[tuple[Message, ...]] = msgspec.msgpack.Decoder(tuple[Message, ...])
_message_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)
_hello_decoder: msgspec.msgpack.Decoder[MemberHello] = msgspec.msgpack.Decoder(MemberHello)


class TransportDriver(Protocol):
    """The Raft driver as used by the transport."""

    def receive(self, message: Message) -> None:
        """Handle a message from another member."""

    async def receive_snapshot(self, message: Message, chunks: AsyncIterator[bytes]) -> None:
        """Handle a snapshot from the leader."""

    def report_unreachable(self, raft_id: int) -> None:
        """Note that a message could not be sent."""

    def report_exit(self, raft_id: int) -> None:
        """Report that a member's process has exited, or that its host is down."""

    def report_reachable(self, raft_id: int) -> None:
        """Note that a link to a member has opened."""

    def report_snapshot(self, raft_id: int, ok: bool) -> None:
        """Note whether a snapshot was sent successfully."""


class RaftTransport:
    """Exchanges messages with the other members.

    Args:
        dialer: connects to their node ports.
        hello: identifies this member.
        known_address: returns a member's address from the store, empty if unknown.
    """

    def __init__(self, dialer: Dialer, hello: MemberHello, known_address: Callable[[int], str]) -> None:
        self._dialer = dialer
        self._hello = hello
        self._known_address = known_address
        self._attached_driver: TransportDriver | None = None
        # by member: the address it announced when it connected, and its address in the store at that time
        self._announced: dict[int, tuple[str, str]] = {}
        # by member; also kept for those that the log doesn't list, as the leader may be one
        self._node_ids: dict[int, str] = {}
        self._queues: dict[int, asyncio.Queue[Message]] = {}
        self._peers: dict[int, asyncio.Task[None]] = {}
        self._background: set[asyncio.Task[None]] = set()
        self._incoming: set[FrameSocket] = set()
        self._linked: set[int] = set()
        # members whose host refused the last connection: the host is up, but the daemon has exited or is restarting
        self._refusing: set[int] = set()
        # as in the run loop
        self.tick_factor = 1.0

    @property
    def hello(self) -> MemberHello:
        return self._hello

    def attach(self, member: TransportDriver) -> None:
        """Set the driver. Must be called once, before messages are exchanged."""
        self._attached_driver = member

    @property
    def _driver(self) -> TransportDriver:
        assert self._attached_driver is not None, "the driver is set before messages are sent"
        return self._attached_driver

    async def stop(self) -> None:
        """Close all links."""
        for frames in self._incoming:
            frames.close()
        await cancel_and_wait(*self._peers.values(), *self._background)
        self._peers.clear()

    def is_linked(self, raft_id: int) -> bool:
        """Return whether a member's host responds, be it by refusing connections while the daemon restarts."""
        return raft_id in self._linked or raft_id in self._refusing

    def forget_except(self, raft_ids: Iterable[int]) -> None:
        """Disconnect from former members."""
        for raft_id in set(self._peers) - set(raft_ids):
            self._peers.pop(raft_id).cancel()
            self._queues.pop(raft_id, None)
            self._announced.pop(raft_id, None)

    def node_id_of(self, raft_id: int) -> str:
        """Return the node that has connected as a member, which the store may not know yet; empty if none has."""
        return self._node_ids.get(raft_id, "")

    def address_of(self, raft_id: int) -> str:
        """Return a member's address, empty if unknown.

        The address announced by the member itself applies until the store has a newer one: a manager that has just
        joined has an empty store, and without a leader a changed address can't be written to the store.
        """
        known = self._known_address(raft_id)
        announced, known_before = self._announced.get(raft_id, ("", ""))
        return announced if announced and known == known_before else known

    def announce(self, address: str) -> None:
        """Tell all members that this one has a new address."""
        if address == self._hello.address:
            return
        self._hello = replace(self._hello, address=address)
        for raft_id in list(self._peers):
            # the next message opens a new link, which starts with the new hello
            self._peers.pop(raft_id).cancel()
            self._queues.pop(raft_id, None)

    def redirect(self, raft_id: int, address: str) -> None:
        """Reach a member at this address, as if it had announced it."""
        if address == self.address_of(raft_id):
            return
        self._announced[raft_id] = (address, self._known_address(raft_id))
        # its link may be open, and lead to another member that has the former address now
        if (sending := self._peers.pop(raft_id, None)) is not None:
            sending.cancel()
            del self._queues[raft_id]

    # -- outgoing

    def send(self, messages: Iterable[Message]) -> None:
        """Queue messages for sending."""
        for message in messages:
            try:
                self._queue_for(message.to).put_nowait(message)
            except asyncio.QueueFull:
                self._driver.report_unreachable(message.to)

    def connect_to(self, raft_ids: Iterable[int]) -> None:
        """Keep links to these members, even before there is anything to send."""
        for raft_id in sorted(raft_ids):
            self._queue_for(raft_id)

    def _queue_for(self, raft_id: int) -> asyncio.Queue[Message]:
        if raft_id not in self._queues:
            queue = self._queues[raft_id] = asyncio.Queue(MAX_MESSAGES_QUEUED)
            self._peers[raft_id] = asyncio.create_task(self._keep_sending(raft_id, queue), name=f"raft to {raft_id:x}")
        return self._queues[raft_id]

    def look_for(self, raft_id: int) -> None:
        """Report a member's exit if nothing answers at its address."""
        address = self.address_of(raft_id)
        if address:
            self._run(self._look_for(raft_id, address), f"looking for {raft_id:x}")

    async def _look_for(self, raft_id: int, address: str) -> None:
        if not await self._dialer.is_listening(address, SEARCH_SECONDS * self.tick_factor):
            _log.info("raft member is silent and nothing answers at its address", member=raft_id, address=address)
            self._driver.report_exit(raft_id)

    def _run(self, work: Coroutine[None, None, None], name: str) -> None:
        """Run something in the background until it ends or the transport stops."""
        task = asyncio.create_task(work, name=name)
        self._background.add(task)
        task.add_done_callback(self._background.discard)

    async def _keep_sending(self, raft_id: int, queue: asyncio.Queue[Message]) -> None:
        backoff = Backoff(RETRY_FIRST_SECONDS, MAX_RETRY_SECONDS)
        lost = ""
        while True:
            try:
                address = self.address_of(raft_id)
                if not address:
                    raise LinkClosed("its address is unknown")
                frames = await self._dialer.open_frames(address, RAFT_PATH)
                try:
                    await frames.send(_encoder.encode(self._hello))
                    _log.info("raft link opened", member=raft_id, address=address)
                    lost = ""
                    backoff.reset()
                    self._driver.report_reachable(raft_id)
                    self._refusing.discard(raft_id)
                    self._linked.add(raft_id)
                    await self._send_until_closed(frames, queue)
                finally:
                    self._linked.discard(raft_id)
                    frames.close()
            except ShoalError as error:
                if error.message != lost:
                    lost = error.message
                    _log.info("raft link lost", member=raft_id, reason=lost)
                if is_refused(error):
                    self._refusing.add(raft_id)
                    self._driver.report_exit(raft_id)
                else:
                    self._refusing.discard(raft_id)
            self._driver.report_unreachable(raft_id)
            while not queue.empty():
                queue.get_nowait()
            await asyncio.sleep(backoff.next_delay_seconds())
            # messages queued while waiting are stale, and Raft sends current ones as soon as the member responds
            while not queue.empty():
                queue.get_nowait()

    async def _send_until_closed(self, frames: FrameSocket, queue: asyncio.Queue[Message]) -> None:
        async def send() -> None:
            while True:
                batch = [await queue.get()]
                while not queue.empty() and len(batch) < MAX_MESSAGES_PER_FRAME:
                    batch.append(queue.get_nowait())
                await frames.send(_encoder.encode(batch))

        async def await_end() -> None:
            # the other side sends nothing on this link: receive() ends by raising LinkClosed
            while True:
                await frames.receive()

        tasks = [asyncio.create_task(send()), asyncio.create_task(await_end())]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel_and_wait(*tasks)
        for task in done:
            task.result()

    def send_snapshot(self, message: Message, chunks: Iterator[bytes]) -> None:
        """Send a snapshot in the background; the driver is notified once of the result."""
        self._run(self._send_snapshot(message, chunks), f"snapshot to {message.to:x}")

    async def _send_snapshot(self, message: Message, chunks: Iterator[bytes]) -> None:
        ok = False
        try:
            address = self.address_of(message.to)
            if not address:
                raise LinkClosed("its address is unknown")
            stream = _frames_of(message, chunks)
            await self._dialer.post_stream(address, SNAPSHOT_PATH, stream, SNAPSHOT_TIMEOUT_SECONDS)
            ok = True
        except Exception as error:
            _log.warning("snapshot could not be sent", member=message.to, reason=str(error))
        finally:
            self._driver.report_snapshot(message.to, ok)

    # -- incoming

    async def serve(self, frames: FrameSocket, identity: Identity) -> None:
        """Receive messages from a member until its link closes. Raises Forbidden, InvalidArgument, LinkClosed."""
        self._incoming.add(frames)
        try:
            hello = _hello_decoder.decode(await frames.receive())
            if hello.node_id != identity.node_id:
                raise Forbidden(f"node {identity.node_id} can't send raft messages for another node")
            if await self._is_from_clone(hello):
                raise Forbidden(f"another host is node {hello.node_id}")
            self._node_ids[hello.raft_id] = hello.node_id
            if host_of(hello.address) not in EVERYWHERE:
                self._announced[hello.raft_id] = (hello.address, self._known_address(hello.raft_id))
            while True:
                for message in _batch_decoder.decode(await frames.receive()):
                    self._driver.receive(message)
        except msgspec.DecodeError as error:
            raise InvalidArgument(f"malformed raft message: {error}") from error
        finally:
            self._incoming.discard(frames)
            frames.close()

    async def _is_from_clone(self, hello: MemberHello) -> bool:
        known = self._known_address(hello.raft_id)
        if not known or host_of(known) == host_of(hello.address):
            return False
        try:
            return await has_twin(self._dialer, known, hello.node_id, hello.run_id)
        except ShoalError:
            return False

    async def serve_snapshot(self, stream: AsyncIterator[bytes]) -> None:
        """Receive a snapshot from the leader. Raises InvalidArgument."""
        chunks = _chunks_of(stream)
        try:
            message = _message_decoder.decode(await anext(chunks))
        except (StopAsyncIteration, msgspec.DecodeError) as error:
            raise InvalidArgument("malformed snapshot: it must begin with its message") from error
        await self._driver.receive_snapshot(message, chunks)


def is_refused(error: ShoalError) -> bool:
    """Return whether nothing listens at an address whose host responds."""
    cause = error.__cause__
    return isinstance(cause, ClientConnectorError) and cause.os_error.errno == errno.ECONNREFUSED


async def _frames_of(message: Message, chunks: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Yield length-prefixed chunks, starting with the message and ending with an empty chunk."""
    yield _with_length(_encoder.encode(message))
    while True:
        chunk = await CONSENSUS_THREADS.run(next, chunks, None)
        if chunk is None:
            break
        yield _with_length(chunk)
    yield _with_length(b"")


def _with_length(chunk: bytes) -> bytes:
    return len(chunk).to_bytes(LENGTH_BYTES, "big") + chunk


async def _chunks_of(stream: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Reassemble the chunks of a stream. Raises InvalidArgument if the stream ends before the empty chunk."""
    buffer = bytearray()
    async for piece in stream:
        buffer += piece
        while len(buffer) >= LENGTH_BYTES:
            length = int.from_bytes(buffer[:LENGTH_BYTES], "big")
            if length > MAX_CHUNK_BYTES:
                raise InvalidArgument(f"a snapshot chunk has {length} bytes, the limit is {MAX_CHUNK_BYTES}")
            if len(buffer) < LENGTH_BYTES + length:
                break
            chunk = bytes(buffer[LENGTH_BYTES : LENGTH_BYTES + length])
            del buffer[: LENGTH_BYTES + length]
            if not chunk:
                return
            yield chunk
    raise InvalidArgument("the snapshot is incomplete")
