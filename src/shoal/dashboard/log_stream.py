"""The logs of a service's tasks: as they are written, between two times, or the last lines of one that has ended."""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any

from shoal.client.connection import Client, Query
from shoal.client.exchange import Response
from shoal.client.streams import parse_details, read_frames
from shoal.errors import ShoalError
from shoal.model.base import Struct
from shoal.model.containers.container import TASK_ID_LABEL

LINES_AT_FIRST = 200
# the page keeps no more, so of a faster or longer log only the last are sent
MAX_LINES = 2000
MAX_LINE_CHARACTERS = 10_000
LAST_LINES = 10
BATCH_SECONDS = 0.1
# only a write shows that the page is gone
KEEP_ALIVE_BATCHES = 20
NODE_DETAIL = "com.docker.swarm.node.id"
_QUERY = {"stdout": True, "stderr": True, "timestamps": True, "details": True}
Line = Mapping[str, Any]
Send = Callable[[Mapping[str, Any]], Awaitable[None]]


class LogChoice(Struct):
    """The lines that a page wants: of a service or one of its tasks, between times in seconds since the epoch."""

    service_id: str
    task_id: str = ""
    since: str = ""
    until: str = ""


async def follow_log(client: Client, choice: LogChoice, send: Send) -> None:
    """Send the last of the chosen lines, then new ones, until the page is gone or there will be no more."""
    tail = "all" if choice.until else str(MAX_LINES if choice.since else LINES_AT_FIRST)
    query: Query = {"follow": not choice.until, "tail": tail, "since": choice.since, "until": choice.until}
    stream, has_terminal = await asyncio.to_thread(_open, client, choice, query)
    lines: deque[Line] = deque(maxlen=MAX_LINES)
    lock = threading.Lock()

    def read() -> None:
        for line in _lines(stream, has_terminal):
            with lock:
                lines.append(line)

    reading, idle_count = asyncio.create_task(asyncio.to_thread(read)), 0
    try:
        while True:
            has_ended, _ = await asyncio.wait([reading], timeout=BATCH_SECONDS)
            with lock:
                batch = list(lines)
                lines.clear()
            idle_count = 0 if batch else idle_count + 1
            if has_ended or batch or idle_count % KEEP_ALIVE_BATCHES == 0:
                await send({"lines": batch})
            if has_ended:
                reading.result()
                return
    finally:
        stream.close()
        await asyncio.gather(reading, return_exceptions=True)


def last_lines(client: Client, choice: LogChoice) -> list[Line]:
    """Return the end of a log. Blocking."""
    stream, has_terminal = _open(client, choice, {"tail": str(LAST_LINES)})
    try:
        return list(_lines(stream, has_terminal))
    finally:
        stream.close()


def _open(client: Client, choice: LogChoice, query: Query) -> tuple[Response, bool]:
    """Return the stream of a log, and whether it is from a terminal, which has no frames."""
    path = f"/tasks/{choice.task_id}" if choice.task_id else f"/services/{choice.service_id}"
    spec = client.get(path)["Spec"]
    has_terminal = bool((spec.get("TaskTemplate", spec).get("ContainerSpec") or {}).get("TTY"))
    given = {name: value for name, value in query.items() if value}
    return client.follow(f"{path}/logs", {**_QUERY, **given}), has_terminal


def _lines(stream: Response, has_terminal: bool) -> Iterator[Line]:
    frames = ((1, line) for line in iter(stream.readline, b"")) if has_terminal else read_frames(stream)
    try:
        for number, payload in frames:
            yield parse_line(number, payload)
    except (OSError, ValueError) as error:
        raise ShoalError(f"the log was cut short: {error}") from error


def parse_line(number: int, payload: bytes) -> Line:
    """Split a line into its time, its task and its text."""
    text = payload.decode(errors="replace").rstrip("\r\n")
    at, _, rest = text.partition(" ")
    details, _, message = rest.partition(" ")
    found = parse_details(details)
    return {
        "at": at,
        "task": found.get(TASK_ID_LABEL, ""),
        "node": found.get(NODE_DETAIL, ""),
        "stream": number,
        "text": (message if TASK_ID_LABEL in found else rest.strip())[:MAX_LINE_CHARACTERS],
    }
