"""The logs of a service's tasks, by the request of `shoal service logs`: the nodes search them, and know the times."""

from __future__ import annotations

import asyncio
import threading
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any

from shoal.client.connection import Client, Query
from shoal.client.exchange import Response
from shoal.client.streams import parse_details, read_frames
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.stack_labels import SEARCHED_HEADER
from shoal.lib.safe_text import without_colours
from shoal.model.base import Struct
from shoal.model.containers.container import TASK_ID_LABEL

# of each task, unless a filter is set
LINES_AT_FIRST = 200
# the page keeps no more, so of a faster or longer log only the last are sent
MAX_LINES = 2000
LAST_LINES = 10
BATCH_SECONDS = 0.1
NODE_DETAIL = "com.docker.swarm.node.id"
SLOT_DETAIL = "com.docker.swarm.task.slot"
_QUERY = {"stdout": True, "stderr": True, "timestamps": True, "details": True}
Line = Mapping[str, Any]
Send = Callable[[Mapping[str, Any]], Awaitable[None]]


class LogChoice(Struct):
    """The lines that a page wants: by the id of a service or one of its tasks, and seconds since the epoch."""

    service: str
    task: str = ""
    since: int | None = None
    until: int | None = None
    search: str = ""


def log_query(choice: LogChoice) -> Query:
    """Raises InvalidArgument."""
    if any(time is not None and time <= 0 for time in (choice.since, choice.until)):
        raise InvalidArgument("choose times after 1970")
    if choice.since is not None and choice.until is not None and choice.until < choice.since:
        raise InvalidArgument("the range ends before it begins")
    tail: int | str = MAX_LINES + 1 if choice.task or choice.since else LINES_AT_FIRST
    if choice.until or choice.search:
        # a tail would be taken before these filters
        tail = "all"
    # the page shows whole seconds, and a line's own time must include it
    until = choice.until and f"{choice.until}.999999999"
    times = {"since": choice.since, "until": until, "follow": choice.until is None}
    return {**times, "tail": tail, "removed": True, "grep": choice.search, "ignoreCase": bool(choice.search)}


async def follow_log(client: Client, choice: LogChoice, send: Send) -> None:
    """Send the last of the chosen lines, then new ones, until there will be no more. Raises ShoalError.

    `isPart`: there may be lines that were not sent.
    """
    query = log_query(choice)
    stream, has_terminal = await asyncio.to_thread(_open, client, choice, query)
    # Docker can't search
    wanted_text = "" if stream.header(SEARCHED_HEADER) else choice.search.lower()
    lines: deque[Line] = deque(maxlen=MAX_LINES)
    lock, counts = threading.Lock(), Counter[str]()
    limit = query["tail"] if isinstance(query["tail"], int) else MAX_LINES + 1

    def read() -> None:
        for line in _lines(stream, has_terminal):
            if wanted_text in without_colours(line["text"].encode()).decode().lower():
                with lock:
                    counts[line["task"]] += 1
                    lines.append(line)

    reading = asyncio.create_task(asyncio.to_thread(read))
    try:
        await send({"begins": True})
        while True:
            has_ended, _ = await asyncio.wait([reading], timeout=BATCH_SECONDS)
            with lock:
                batch = list(lines)
                lines.clear()
                # the tail is that of each task
                is_part = counts.total() > MAX_LINES or max(counts.values(), default=0) >= limit
            if batch:
                await send({"lines": batch, "isPart": is_part})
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
    if not all(char.isascii() and char.isalnum() for char in choice.service + choice.task):
        raise InvalidArgument("an id has only letters and digits")
    path = f"/tasks/{choice.task}" if choice.task else f"/services/{choice.service}"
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
    """Split a line into its time, its task and its text. A long one comes in pieces: all but the last are `isOpen`."""
    text = payload.decode(errors="replace").rstrip("\r\n")
    at, _, rest = text.partition(" ")
    details, _, message = rest.partition(" ")
    found = parse_details(details)
    return {
        "at": at,
        "task": found.get(TASK_ID_LABEL, ""),
        "node": found.get(NODE_DETAIL, ""),
        "slot": found.get(SLOT_DETAIL, ""),
        "stream": number,
        "text": message if TASK_ID_LABEL in found else rest.strip(),
        "isOpen": not payload.endswith(b"\n"),
    }
