"""Reads the calls on a stream from a manager, and passes each to its handler. The agent opens the streams."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import NoReturn

import structlog

from shoal.agent.streams.handlers import Handler, handler_table
from shoal.agent.streams.stream import Stream
from shoal.engine.protocol import Engine
from shoal.errors import InvalidArgument, ShoalError, Unimplemented
from shoal.lib.supervise import cancel_and_wait
from shoal.model.relay import MAX_INPUT_FRAMES, Failed, Input, InputEnded, KeepAlive, ToNode
from shoal.rpc.link import Frames, LinkClosed
from shoal.rpc.relay import BEAT_SECONDS, NodeEnd
from shoal.rpc.unexpected_errors import unexpected_error_text

_log = structlog.get_logger(__name__)

# the connection to a manager that exceeds its limit is closed
_MAX_INBOX_FRAMES = MAX_INPUT_FRAMES + 2

_Inbox = asyncio.Queue[ToNode | ShoalError]


class StreamServer:
    """Serves managers' calls with `handlers`; by default, only the calls that need nothing but the engine."""

    def __init__(self, engine: Engine, node_id: str, handlers: Mapping[type, Handler] | None = None) -> None:
        self._engine = engine
        self._node_id = node_id
        self._handlers = handlers or handler_table()

    async def serve(self, frames: Frames) -> None:
        """Serve one request after another until the manager closes the stream: only it knows when it has read
        everything.
        """
        end = NodeEnd(frames)
        inbox: _Inbox = asyncio.Queue(_MAX_INBOX_FRAMES)
        tasks = [
            asyncio.create_task(_read(end, inbox), name="stream input"),
            asyncio.create_task(self._handle_all(end, inbox), name="stream calls"),
            asyncio.create_task(_beat(end), name="stream beat"),
        ]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel_and_wait(*tasks)
            frames.close()
        for task in done:
            error = task.exception()
            if error is not None and not isinstance(error, LinkClosed):
                _log.warning("a stream to a manager failed", reason=str(error))

    async def _handle_all(self, end: NodeEnd, inbox: _Inbox) -> NoReturn:
        stream = Stream(end, inbox, self._engine, self._node_id)
        while True:
            call = await inbox.get()
            try:
                if isinstance(call, ShoalError):
                    raise call
                await self._handle(stream, call)
            except LinkClosed:
                raise
            except ShoalError as error:
                await end.send(Failed(status=error.status, message=error.message))
            except Exception as error:
                _log.exception("a manager's request failed", call=type(call).__name__)
                await end.send(Failed(status=500, message=unexpected_error_text(error)))

    async def _handle(self, stream: Stream, call: ToNode) -> None:
        if isinstance(call, Input | InputEnded):
            # input sent before the manager knew that the process had exited
            return
        handler = self._handlers.get(type(call))
        if handler is None:
            raise Unimplemented(f"this node does not expect {type(call).__name__}")
        await handler(stream, call)


async def _read(end: NodeEnd, inbox: _Inbox) -> NoReturn:
    """Keep reading, to notice the end at once. The manager limits how much it sends without acknowledgement."""
    while True:
        frame: ToNode | ShoalError
        try:
            frame = await end.receive()
        except LinkClosed:
            raise
        except ShoalError as error:
            frame = error
        try:
            inbox.put_nowait(frame)
        except asyncio.QueueFull:
            raise InvalidArgument("the manager sent more input than it was allowed to") from None


async def _beat(end: NodeEnd) -> NoReturn:
    while True:
        await asyncio.sleep(BEAT_SECONDS)
        await end.send(KeepAlive())
