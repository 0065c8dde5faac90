"""The logs of all tasks of a service, as they are written."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from shoal.client.connection import Client
from shoal.client.following import FollowedResponse
from shoal.client.streams import parse_details, read_frames
from shoal.errors import ShoalError
from shoal.model.container import TASK_ID_LABEL

LINES_AT_FIRST = 200
NODE_DETAIL = "com.docker.swarm.node.id"
Send = Callable[[Mapping[str, Any]], Awaitable[None]]


async def follow_log(client: Client, service_id: str, send: Send) -> None:
    """Send the last lines of a service's tasks, then new ones, until the page or the service is gone."""
    query = {"stdout": True, "stderr": True, "follow": True, "timestamps": True, "details": True}
    path = f"/services/{service_id}/logs"
    stream = await asyncio.to_thread(client.follow, path, query | {"tail": str(LINES_AT_FIRST)})
    lines: asyncio.Queue[Mapping[str, Any] | None] = asyncio.Queue()
    loop = asyncio.get_running_loop()

    def read(stream: FollowedResponse) -> None:
        try:
            for number, payload in read_frames(stream):
                loop.call_soon_threadsafe(lines.put_nowait, parse_line(number, payload))
        except (ShoalError, OSError, ValueError) as error:
            loop.call_soon_threadsafe(lines.put_nowait, {"text": str(error), "stream": 2})
        finally:
            loop.call_soon_threadsafe(lines.put_nowait, None)

    reading = asyncio.create_task(asyncio.to_thread(read, stream))
    try:
        while (line := await lines.get()) is not None:
            batch = [line]
            while not lines.empty() and (more := lines.get_nowait()) is not None:
                batch.append(more)
            await send({"lines": batch})
    finally:
        stream.stop()
        await asyncio.gather(reading, return_exceptions=True)
        stream.close()


def parse_line(number: int, payload: bytes) -> Mapping[str, Any]:
    """Split a line into its time, its task and its text."""
    text = payload.decode(errors="replace").rstrip("\n")
    at, _, rest = text.partition(" ")
    details, _, rest = rest.partition(" ")
    found = parse_details(details)
    return {
        "at": at,
        "task": found.get(TASK_ID_LABEL, ""),
        "node": found.get(NODE_DETAIL, ""),
        "stream": number,
        "text": rest,
    }
