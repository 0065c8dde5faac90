"""Shared by all `logs` commands: the query from their flags, and printing a stream."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Mapping
from itertools import groupby, starmap
from operator import itemgetter
from typing import Any

from shoal.cli.moments import moment_text
from shoal.client.exchange import CHUNK_BYTES, Response
from shoal.client.streams import STDERR, read_frame_batches


def log_query(given: Mapping[str, Any]) -> dict[str, str | bool | None]:
    """Return the query for the flags --follow, --timestamps, --details, --tail, --since and --until."""
    return {
        "stdout": True,
        "stderr": True,
        "follow": bool(given.get("follow")),
        "timestamps": bool(given.get("timestamps")),
        "details": bool(given.get("details")),
        "tail": given.get("tail") or "all",
        "since": moment_text("--since", given["since"], time.time_ns()) if given.get("since") else None,
        "until": moment_text("--until", given["until"], time.time_ns()) if given.get("until") else None,
    }


def print_raw(response: Response) -> None:
    """Print a stream unchanged."""
    while part := response.read(CHUNK_BYTES):
        sys.stdout.buffer.write(part)
        sys.stdout.buffer.flush()


def print_frames(response: Response, format_line: Callable[[int, bytes], bytes] = lambda _stream, line: line) -> None:
    """Print each frame to its stream, in their order, and all that have arrived with few writes."""
    for frames in read_frame_batches(response):
        for stream, run in groupby(frames, itemgetter(0)):
            target = sys.stderr if stream == STDERR else sys.stdout
            target.buffer.write(b"".join(starmap(format_line, run)))
            target.buffer.flush()
