"""Reads this node's logs of requests for `shoal route logs`. Blocking; its memory doesn't grow with the logs."""

from __future__ import annotations

import contextlib
import heapq
import os
from collections import Counter, deque
from collections.abc import Iterator
from pathlib import Path

import msgspec

from shoal.core.top.ids import without_ids
from shoal.lib.units import SECOND_NS, format_time
from shoal.model.routes import LoggedRequest, ReadRouteLog, RouteLogRead
from shoal.network.routes.request_log import FAILED_LOG, SLOW_LOG

MAX_COUNTED = 10_000
MAX_COMMONEST = 50
_DECODER = msgspec.json.Decoder(LoggedRequest)


def read_route_log(access_log: Path, call: ReadRouteLog) -> RouteLogRead:
    failed_log = access_log.with_name(FAILED_LOG)
    requests = _requests_in(failed_log, call)
    if not call.only_failed:
        # those with a client are in the access log too
        others = (_requests_in(path, call) for path in (access_log, access_log.with_name(SLOW_LOG)))
        requests = iter(
            heapq.merge((each for each in requests if each.client == "-"), *others, key=lambda each: each.time)
        )
    last, total = deque[LoggedRequest](maxlen=call.tail), 0
    paths, tasks, clients = Counter[str](), Counter[str](), Counter[str]()
    for each in requests:
        last.append(each)
        total += each.count
        path = each.host + without_ids(each.path)
        for counter, key in ((paths, path), (tasks, each.task_id), (clients, each.client.strip("-"))):
            if key and (key in counter or len(counter) < MAX_COUNTED):
                counter[key] += each.count
    return RouteLogRead(
        requests=tuple(last),
        total=total,
        paths=dict(paths.most_common(MAX_COMMONEST)),
        tasks=dict(tasks.most_common(MAX_COMMONEST)),
        clients=tuple(clients),
    )


def _requests_in(log: Path, call: ReadRouteLog) -> Iterator[LoggedRequest]:
    # lines begin with their time, so most needn't be decoded
    first = b'{"time":"' + format_time(call.since_ns // SECOND_NS * SECOND_NS).encode()
    for line in _lines_of(log):
        if line >= first and (request := _decoded(line)) is not None and _is_wanted(request, call):
            yield request


def _lines_of(log: Path) -> Iterator[bytes]:
    # Both files are opened before either is read, the newer first. A rotation then hides none, but may show one twice.
    with contextlib.ExitStack() as stack:
        by_inode = {}
        for path in (log, log.with_name(f"{log.name}.1")):
            with contextlib.suppress(FileNotFoundError):
                file = stack.enter_context(path.open("rb"))
                by_inode[os.fstat(file.fileno()).st_ino] = file
        for file in reversed(by_inode.values()):
            yield from file


def _decoded(line: bytes) -> LoggedRequest | None:
    try:
        return _DECODER.decode(line)
    except (msgspec.DecodeError, UnicodeError):
        return None


def _is_wanted(request: LoggedRequest, call: ReadRouteLog) -> bool:
    host, slash, path = call.address.partition("/")
    has_host = host in ("", request.host, f"*.{request.host.partition('.')[2]}")
    is_visible = call.service_names is None or request.service in call.service_names
    return is_visible and has_host and request.path.startswith(slash + path)
