"""Both ends of a stream between a manager and a node that runs a container: typed frames over any transport."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import TypeVar

import msgspec

from shoal.errors import ShoalError, Unimplemented, make_error
from shoal.lib.supervise import cancel_and_wait
from shoal.model.base import Call, Done
from shoal.model.relay import Failed, InputTaken, KeepAlive, OutputChunk, Response, StreamOpened, ToManager, ToNode
from shoal.rpc.link import Frames, LinkClosed, LinkSilent

# how long a manager waits for a node to open a requested stream
OPEN_SECONDS = 5.0
# The node sends keep-alives; if it has sent nothing at all for this long, it hangs. A pause of 10 s fails no backup.
BEAT_SECONDS = 2.0
SILENCE_SECONDS = 13.0
# frames between two ends in one process; between hosts, TCP's flow control is the limit
MAX_FRAMES_QUEUED = 16

A = TypeVar("A", bound=Response)
_encoder = msgspec.msgpack.Encoder()
_node_decoder: msgspec.msgpack.Decoder[ToNode] = msgspec.msgpack.Decoder(ToNode)
_manager_decoder: msgspec.msgpack.Decoder[ToManager] = msgspec.msgpack.Decoder(ToManager)


class NodeEnd:
    """The node's end."""

    def __init__(self, frames: Frames) -> None:
        self._frames = frames

    async def send(self, frame: ToManager) -> None:
        """Send a frame; wait while the manager is too slow. Raises LinkClosed."""
        await self._frames.send(_encoder.encode(frame))

    async def receive(self) -> ToNode:
        """Return the next frame. Raises LinkClosed, or Unimplemented if a newer manager sent an unknown call."""
        data = await self._frames.receive()
        try:
            return _node_decoder.decode(data)
        except msgspec.DecodeError as error:
            raise Unimplemented(f"this node's version of Shoal does not support this request: {error}") from error

    def close(self) -> None:
        """Close the stream."""
        self._frames.close()


class ManagerEnd:
    """The manager's end; `node_name` is for error messages. `is_idle`: the last call has ended for certain."""

    def __init__(self, frames: Frames, node_name: str) -> None:
        self._frames = frames
        self._node_name = node_name
        self.is_idle = True

    async def send(self, frame: ToNode | Call[A]) -> None:
        """Send a frame; wait while the node is too slow. Raises LinkClosed."""
        self.is_idle = False
        try:
            await self._frames.send(_encoder.encode(frame))
        except LinkClosed as error:
            raise self._no_response(error) from error

    def _no_response(self, error: LinkClosed) -> LinkClosed:
        return LinkClosed(f"node {self._node_name} no longer answers: {error.message}")

    async def receive(self) -> Response | OutputChunk | InputTaken:
        """Return the next frame.

        Raises:
            LinkClosed, LinkSilent: the stream is closed, or the node hangs.
            Unimplemented: the node's answer is unknown to this version.
            ShoalError: the node's refusal of a call.
        """
        while True:
            try:
                async with asyncio.timeout(SILENCE_SECONDS):
                    data = await self._frames.receive()
            except LinkClosed as error:
                raise self._no_response(error) from error
            except TimeoutError:
                raise LinkSilent(f"node {self._node_name} has not answered for {SILENCE_SECONDS:g} s") from None
            try:
                frame = _manager_decoder.decode(data)
            except msgspec.DecodeError as error:
                raise Unimplemented(
                    f"the node runs a different version of Shoal, whose answer is unknown: {error}"
                ) from error
            if isinstance(frame, Failed):
                raise make_error(frame.status, frame.message)
            if not isinstance(frame, KeepAlive):
                return frame

    async def request(self, call: Call[A]) -> A:
        """Make a call that has a single response. Raises like `receive`."""
        await self.send(call)
        response = expect(await self.receive(), call.response_type())
        self.is_idle = not isinstance(response, StreamOpened)
        return response

    async def replies(self, call: Call[A]) -> AsyncIterator[A]:
        """Make a call that has a series of responses, which ends with `Done`. Raises like `receive`."""
        await self.send(call)
        while not isinstance(response := await self.receive(), Done):
            yield expect(response, call.response_type())

    def close(self) -> None:
        """Close the stream."""
        self.is_idle = False
        self._frames.close()


def expect(frame: object, kind: type[A]) -> A:
    """Return a frame that must be of a kind. Raises ShoalError."""
    if not isinstance(frame, kind):
        raise ShoalError(f"the node answered with {type(frame).__name__} instead of {kind.__name__}")
    return frame


async def splice(one: Frames, other: Frames) -> None:
    """Forward frames in both directions until either end is closed. Each direction runs at its receiver's speed."""

    async def carry(source: Frames, target: Frames) -> None:
        is_target_open = True
        with contextlib.suppress(LinkClosed):
            while True:
                frame = await source.receive()
                try:
                    if is_target_open:
                        await target.send(frame)
                except LinkClosed:
                    # frames that this end sent before are still to be forwarded: the other direction closes both ends
                    is_target_open = False

    directions = [asyncio.create_task(carry(one, other)), asyncio.create_task(carry(other, one))]
    try:
        done, _ = await asyncio.wait(directions, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel_and_wait(*directions)
    for direction in done:
        direction.result()
