"""Shared by all `logs` commands: the query from their flags, and printing a raw stream."""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping
from typing import Any

from shoal.cli.moments import moment_text
from shoal.client.exchange import CHUNK_BYTES, Response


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
