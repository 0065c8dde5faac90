"""Sorts HAProxy's lines about requests into the logs. Part of the supervisor, so it imports almost nothing.

Failed and slow requests are always kept, since nobody switches a log on before the trouble.
"""

from __future__ import annotations

import _random

FAILED_LOG, SLOW_LOG = "failed.log", "slow.log"
SLOW_MILLISECONDS = 5000
# Each service gets so many lines at once, and then one a second, so that a flood pushes out neither its own beginning
# nor the errors of other services for hours.
BURST_LINES = 1000
MAX_ALLOWANCES = 2000
# of a route without `shoal.https.log`
NO_CLIENT = b'"client":"-"'
_STATUS = b'","status":'
# of the lines about requests that a task has left unanswered, which HAProxy's converter `debug` writes
UNANSWERED_LABEL = "unanswered"
_DEBUG_START, _DEBUG_END = f"[debug] {UNANSWERED_LABEL}: type=str <".encode(), b">\n"
# in the directory above a generation's, until the daemon takes it
SAMPLES_FILE = "samples"
# Each time that so many samples were kept within the window, half as many of the further ones are.
SAMPLES_PER_HALVING, WINDOW_SECONDS = 3000, 10
# the rest of a larger answer takes as long as the visitor's line needs
MAX_TIMED_BYTES = 1 << 20


def unwrapped(line: bytes) -> bytes:
    """Return a line of HAProxy without what `debug` has put around it."""
    return line[len(_DEBUG_START) : -len(_DEBUG_END)] + b"\n" if line.startswith(_DEBUG_START) else line


def log_of(line: bytes) -> str:
    """Return the log for a request's line, beside the access log; empty if there is none."""
    try:
        status, _, milliseconds, _, ended = line.rpartition(_STATUS)[2].split(b",")
        is_error, is_slow = int(status) >= 500, int(milliseconds.partition(b":")[2]) >= SLOW_MILLISECONDS
    except ValueError:
        # a full pipe has cut it
        return ""
    # CH: the client left while it waited for the answer
    if is_error or (is_slow and b'"CH"' in ended):
        return FAILED_LOG
    return SLOW_LOG if is_slow and NO_CLIENT in line else ""


class LineLimiter:
    def __init__(self) -> None:
        # by log and service: how many lines it may have, as of when, and how many were left out since its last
        self._allowances: dict[tuple[str, bytes], tuple[float, float, int]] = {}

    def admit(self, lines: list[bytes], now_seconds: float) -> dict[str, list[bytes]]:
        """Return the lines to keep, by their logs. `count` in a line includes those that were left out before it."""
        kept: dict[str, list[bytes]] = {}
        if len(self._allowances) > MAX_ALLOWANCES:
            self._allowances.clear()
        for line in lines:
            if not (log := log_of(line)):
                continue
            key = log, line.partition(b'"service":"')[2].partition(b'"')[0]
            allowed, at_seconds, skipped = self._allowances.get(key, (BURST_LINES, now_seconds, 0))
            allowed = min(allowed + now_seconds - at_seconds, BURST_LINES)
            if allowed < 1:
                self._allowances[key] = allowed, now_seconds, skipped + 1
                continue
            self._allowances[key] = allowed - 1, now_seconds, 0
            head, _, tail = line.rpartition(_STATUS)
            # The path is the end of the head. What follows these characters in it can be the id of a session.
            front, mark, path = head.partition(b'"path":"')
            path = path.partition(b";")[0].partition(b"#")[0]
            count = b',"count":%d' % (skipped + 1) if skipped else b""
            kept.setdefault(log, []).append(b"".join((front, mark, path, _STATUS, tail[:-2], count, b"}\n")))
        return kept


class Sampler:
    """Splits HAProxy's lines into those for the logs and the samples for `timing_journal.py`.

    After its JSON, a line has the service's id, how many requests it stands for, the milliseconds until the task's
    answer began, and whether that is a stream of events.
    """

    def __init__(self) -> None:
        self._random = _random.Random()
        self._window = self._kept_count = 0

    def split(self, lines: list[bytes], now_seconds: int) -> tuple[list[bytes], list[bytes]]:
        if now_seconds // WINDOW_SECONDS != self._window:
            self._window, self._kept_count = now_seconds // WINDOW_SECONDS, 0
        logged, samples = [], []
        for line in lines:
            request, _, measurement = line.rpartition(b"}|")
            try:
                service_id, weight, began_after, is_stream = measurement.split(b",")
                head, _, tail = request.rpartition(_STATUS)
                status, size, milliseconds, task, _ = tail.split(b",")
                waited = int(began_after) if began_after.isdigit() else None
                if waited is None or waited >= SLOW_MILLISECONDS or int(status) >= 500 or NO_CLIENT not in head:
                    logged.append(request + b"}\n")
                # HAProxy samples only quick answers, and no flood of others may fill the memory
                thinning = 1 << self._kept_count // SAMPLES_PER_HALVING
                if self._random.random() * thinning >= 1:
                    continue
                time = _time_of(waited, int(milliseconds.partition(b":")[2]), int(size.partition(b":")[2]))
                fields = (
                    b"%d" % now_seconds,
                    service_id,
                    b"" if b"<" in task else task.split(b'"')[3].partition(b".")[0],
                    b"%d" % (int(weight) * thinning),
                    status,
                    b"" if time is None or status == b"101" or is_stream.startswith(b"1") else b"%d" % time,
                    head.partition(b'"path":"')[2].replace(b"\\/", b"/"),
                )
            except (ValueError, IndexError):
                # a full pipe has cut it
                continue
            self._kept_count += 1
            samples.append(b"\t".join((*fields, b"\n")))
        return logged, samples


def _time_of(waited_milliseconds: int | None, milliseconds: int, size_bytes: int) -> int | None:
    """Return how long an answer has taken; None if it has gone on for so long that it is a stream."""
    if waited_milliseconds is None:
        return max(milliseconds, 0)
    if size_bytes > MAX_TIMED_BYTES:
        return waited_milliseconds
    return max(milliseconds, 0) if milliseconds - waited_milliseconds < SLOW_MILLISECONDS else None
