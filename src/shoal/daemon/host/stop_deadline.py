"""Ends the process if its orderly stop takes too long.

A daemon that is stopping renews no lease, and its successor can't start yet. If it waited for a thread that copies
thousands of files, its containers would be killed and failed over. All such work is safe against a crash.
"""

from __future__ import annotations

import os
import threading

import structlog

_log = structlog.get_logger(__name__)

# together with the next start, well within the advised lease of 12 seconds
MAX_STOP_SECONDS = 4.0


def set_stop_deadline(exit_code: int) -> None:
    def end_process() -> None:
        _log.warning("exiting without waiting for unfinished work", after_seconds=MAX_STOP_SECONDS)
        os._exit(exit_code)

    # not a timer of the event loop, since Python waits for some threads after that has ended
    timer = threading.Timer(MAX_STOP_SECONDS, end_process)
    timer.daemon = True
    timer.start()
