"""Carries the bytes of an rsync over a stream. Each side acknowledges pieces, so memory stays the same at any size."""

from __future__ import annotations

import asyncio
import contextlib
import socket

from shoal.agent.data.requests import Receive
from shoal.engine.copies.rsync import Channel
from shoal.errors import InvalidArgument
from shoal.lib.supervise import cancel_and_wait
from shoal.model.data.calls import MAX_COPY_FRAMES, CopyPiece, CopyPieceTaken
from shoal.rpc.relay import NodeEnd

PIECE_BYTES = 1 << 20


async def carry(end: NodeEnd, receive: Receive, channel: Channel) -> None:
    """Carry pieces until both rsyncs have closed their side. An empty piece says so, and is the last frame but for
    acknowledgements, which the next run on the stream must not find.
    """
    loop = asyncio.get_running_loop()
    window = asyncio.Semaphore(MAX_COPY_FRAMES)
    arrived: asyncio.Queue[bytes] = asyncio.Queue()

    async def send() -> None:
        data = b"-"
        while data:
            await window.acquire()
            data = await _read(channel.reading)
            await end.send(CopyPiece(data=data))
        for _ in range(MAX_COPY_FRAMES):
            await window.acquire()

    async def write() -> None:
        while data := await arrived.get():
            # an rsync that has failed says why
            with contextlib.suppress(ConnectionError):
                await loop.sock_sendall(channel.writing, data)
            await end.send(CopyPieceTaken())
        with contextlib.suppress(OSError):
            channel.writing.shutdown(socket.SHUT_WR)
        await end.send(CopyPieceTaken())

    async def sort() -> None:
        # apart from `write`, so that an rsync that isn't reading doesn't keep acknowledgements from `send`
        while True:
            match await receive():
                case CopyPiece(data=data) if arrived.qsize() < MAX_COPY_FRAMES:
                    arrived.put_nowait(data)
                case CopyPieceTaken():
                    window.release()
                case _:
                    raise InvalidArgument("only the pieces of a copy can be sent to rsync, and few at a time")

    sorting = asyncio.create_task(sort())
    carrying = {asyncio.create_task(send()), asyncio.create_task(write())}
    try:
        while carrying:
            done, _ = await asyncio.wait({sorting, *carrying}, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                carrying.discard(task)
                task.result()
    finally:
        await cancel_and_wait(sorting, *carrying)


async def _read(connection: socket.socket) -> bytes:
    try:
        return await asyncio.get_running_loop().sock_recv(connection, PIECE_BYTES)
    except ConnectionError:
        return b""
