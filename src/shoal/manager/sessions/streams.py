"""Streams from a node to the leader: requested through the node's session, opened by the node, used by the caller.

Each session has its own streams, which end with it unless the network is the cause. A stream's id is a secret known
only to that session's node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from shoal.errors import NotFound, Unavailable
from shoal.lib.ids import Ids
from shoal.model.messages import OpenStream, StreamRefused
from shoal.rpc.link import Frames, Link
from shoal.rpc.relay import OPEN_SECONDS


class NodeStream:
    """A stream opened by a node. The caller that requested it must close it."""

    def __init__(self, frames: Frames, on_close: Callable[[NodeStream], None]) -> None:
        self._frames = frames
        self._on_close = on_close
        self.ends_with_session = False
        self._closed = asyncio.Event()

    async def send(self, frame: bytes) -> None:
        """Send a frame, waiting while the node is slow. Raises LinkClosed."""
        await self._frames.send(frame)

    async def receive(self) -> bytes:
        """Return the next frame. Raises LinkClosed."""
        return await self._frames.receive()

    def close(self) -> None:
        """Close the stream for both sides."""
        self._frames.close()
        self._closed.set()
        self._on_close(self)

    async def wait_closed(self) -> None:
        """Wait until the caller has closed the stream."""
        await self._closed.wait()


class NodeStreams:
    """The streams of one session.

    Args:
        link: carries the session.
        ids: generates the streams' secret ids.
    """

    def __init__(self, link: Link, ids: Ids) -> None:
        self._link = link
        self._ids = ids
        self._awaited: dict[str, asyncio.Future[NodeStream]] = {}
        self._open: set[NodeStream] = set()
        self._begun = asyncio.Event()

    def begin(self) -> None:
        """Allow requests: the node knows about the session now."""
        self._begun.set()

    async def open(self) -> NodeStream:
        """Ask the node to open a stream, and wait for it.

        Raises:
            Unavailable: the node refuses or does not respond in time, or its session ends.
        """
        stream_id = self._ids.new()
        awaited: asyncio.Future[NodeStream] = asyncio.get_running_loop().create_future()
        self._awaited[stream_id] = awaited
        try:
            async with asyncio.timeout(OPEN_SECONDS):
                await self._begun.wait()
                await self._link.send(OpenStream(stream_id=stream_id))
                return await awaited
        except BaseException as error:
            if awaited.done() and not awaited.cancelled() and awaited.exception() is None:
                # the stream arrived just as the wait was cancelled
                awaited.result().close()
            if isinstance(error, TimeoutError):
                raise Unavailable(f"the node did not open a stream within {OPEN_SECONDS:g} s") from None
            raise
        finally:
            del self._awaited[stream_id]

    def check_expected(self, stream_id: str) -> None:
        """Raise NotFound unless a request for this stream is pending."""
        awaited = self._awaited.get(stream_id)
        if awaited is None or awaited.done():
            raise NotFound("no request is pending for this stream")

    def take(self, stream_id: str, frames: Frames) -> NodeStream:
        """Hand a stream opened by the node to the waiting caller. Raises NotFound like `check_expected`."""
        self.check_expected(stream_id)
        stream = NodeStream(frames, self._open.discard)
        self._open.add(stream)
        self._awaited[stream_id].set_result(stream)
        return stream

    def refuse(self, refused: StreamRefused) -> None:
        """Fail the request for a stream that the node refuses to open."""
        self._fail(refused.stream_id, refused.message)

    def _fail(self, stream_id: str, reason: str) -> None:
        awaited = self._awaited.get(stream_id)
        if awaited is not None and not awaited.done():
            awaited.set_exception(Unavailable(reason))

    def detach(self) -> None:
        """Let the open streams outlast the session. Each has its own connection, which may sit out a blip."""
        self._open -= {stream for stream in self._open if not stream.ends_with_session}

    def close(self, reason: str) -> None:
        """End all streams because the session has ended."""
        for stream_id in tuple(self._awaited):
            self._fail(stream_id, reason)
        for stream in tuple(self._open):
            stream.close()
