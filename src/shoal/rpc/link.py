"""A link: an ordered, bidirectional stream of messages between two parties. Closing one end closes both.

Each frame is one message in msgpack. Within a process, frames go through memory; between nodes, over a WebSocket. Users
of a link don't need to know which.
"""

from __future__ import annotations

import asyncio
from typing import Protocol

import msgspec

from shoal.errors import Unavailable
from shoal.model.messages import Message

MAX_FRAMES_QUEUED = 1000

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


class LinkClosed(Unavailable):
    """The link is closed: no more frames can be sent or received."""


class LinkSilent(LinkClosed):
    """The link is closed because the peer's host, or the network to it, is dead."""


class PeerHangs(LinkSilent):
    """The link is closed because the peer's process is silent, although its host responds."""


def may_be_network_fault(error: BaseException | None) -> bool:
    """Whether a link may have ended although nothing is wrong with its peer."""
    return isinstance(error, LinkClosed) and not isinstance(error, PeerHangs)


class Link(Protocol):
    """One end of a link.

    Attributes:
        notices_silence: whether the link closes by itself when the peer's process hangs.
    """

    notices_silence: bool

    async def send(self, message: Message) -> None:
        """Send a message; wait while the peer is too slow. Raises LinkClosed."""

    async def receive(self) -> Message:
        """Return the next message. Raises LinkClosed when the peer has closed the link."""

    def close(self) -> None:
        """Close the link for both ends. The peer still receives everything sent before."""


class Frames(Protocol):
    """One end of a stream of bytes frames, the transport of a link."""

    async def send(self, frame: bytes) -> None:
        """Send a frame; wait while the peer is too slow. Raises LinkClosed."""

    async def receive(self) -> bytes:
        """Return the next frame. Raises LinkClosed when the peer has closed the stream."""

    def close(self) -> None:
        """Close the stream for both ends. The peer still receives everything sent before."""


class MemoryFrames:
    """One end of a stream within this process."""

    def __init__(self, outgoing: asyncio.Queue[bytes], incoming: asyncio.Queue[bytes]) -> None:
        self._outgoing = outgoing
        self._incoming = incoming
        self._peer: MemoryFrames | None = None
        self._closed = asyncio.Event()

    async def send(self, frame: bytes) -> None:
        """Send a frame; wait while the peer is too slow. Raises LinkClosed."""
        if self._closed.is_set():
            raise LinkClosed("the link is closed")
        if not self._outgoing.full():
            self._outgoing.put_nowait(frame)
            return
        closed = asyncio.ensure_future(self._closed.wait())
        putting = asyncio.ensure_future(self._outgoing.put(frame))
        try:
            await asyncio.wait({closed, putting}, return_when=asyncio.FIRST_COMPLETED)
            if not putting.done():
                raise LinkClosed("the link was closed while a frame was waiting to be sent")
        finally:
            closed.cancel()
            putting.cancel()

    async def receive(self) -> bytes:
        """Return the next frame. Raises LinkClosed when the peer has closed the stream."""
        if not self._incoming.empty():
            return self._incoming.get_nowait()
        closed = asyncio.ensure_future(self._closed.wait())
        getting = asyncio.ensure_future(self._incoming.get())
        try:
            await asyncio.wait({closed, getting}, return_when=asyncio.FIRST_COMPLETED)
            if not getting.done():
                raise LinkClosed("the link is closed")
            return getting.result()
        finally:
            closed.cancel()
            getting.cancel()

    def close(self) -> None:
        """Close the stream for both ends. The peer still receives everything sent before."""
        self._closed.set()
        if self._peer is not None:
            self._peer._closed.set()


class MemoryLink:
    """One end of a link within this process. It encodes messages, too, so that the ends share no objects."""

    notices_silence = False

    def __init__(self, frames: MemoryFrames) -> None:
        self._frames = frames

    async def send(self, message: Message) -> None:
        """Send a message; wait while the peer is too slow. Raises LinkClosed."""
        await self._frames.send(_encoder.encode(message))

    async def receive(self) -> Message:
        """Return the next message. Raises LinkClosed when the peer has closed the link."""
        return _decoder.decode(await self._frames.receive())

    def close(self) -> None:
        """Close the link for both ends. The peer still receives everything sent before."""
        self._frames.close()


def make_frame_pair(max_queued: int = MAX_FRAMES_QUEUED) -> tuple[MemoryFrames, MemoryFrames]:
    """Return both ends of a stream within this process. A sender waits while `max_queued` frames are unread."""
    there: asyncio.Queue[bytes] = asyncio.Queue(max_queued)
    back: asyncio.Queue[bytes] = asyncio.Queue(max_queued)
    one, other = MemoryFrames(there, back), MemoryFrames(back, there)
    one._peer, other._peer = other, one
    return one, other


def make_pair() -> tuple[MemoryLink, MemoryLink]:
    """Return both ends of a link within this process."""
    one, other = make_frame_pair()
    return MemoryLink(one), MemoryLink(other)
