"""Repeats a request while the managers elect a leader, or can't be reached."""

from __future__ import annotations

import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Any

from shoal.client.connection import DaemonUnreachable, RemoteError

OUTAGE_SECONDS, RETRY_SECONDS = 30.0, 1.0


def despite_outages(request: Callable[[], Any], seconds: float = OUTAGE_SECONDS) -> Any:
    """Return the answer. Raises the last error after that time, and any refusal at once."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return request()
        except (DaemonUnreachable, RemoteError) as error:
            if not is_outage(error) or time.monotonic() >= deadline:
                raise
        time.sleep(RETRY_SECONDS)


def is_outage(error: DaemonUnreachable | RemoteError) -> bool:
    return not isinstance(error, RemoteError) or error.http_status == HTTPStatus.SERVICE_UNAVAILABLE
