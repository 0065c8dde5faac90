"""Sends independent requests side by side, so that a distant daemon costs one round trip for all of them."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

# below the ten logins at a time that sshd accepts, which a host with Docker needs
MAX_AT_ONCE = 8


def in_parallel(*calls: Callable[[], Any]) -> list[Any]:
    """Return the results in order, or raise the first error. Unlike a thread pool, it lets Ctrl-C end the process."""
    results: list[Any] = [None] * len(calls)
    errors: list[Exception] = []
    left = enumerate(calls)

    def work() -> None:
        try:
            for number, call in left:
                results[number] = call()
        except Exception as error:
            errors.append(error)

    threads = [threading.Thread(target=work, daemon=True) for _ in calls[:MAX_AT_ONCE]]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]
    return results
