"""Logs the failures of a leader loop, and remembers since when each of its keys has been failing."""

from __future__ import annotations

from collections.abc import Hashable

import structlog

from shoal.errors import ShoalError
from shoal.lib.clock import Clock

_log = structlog.get_logger(__name__)


class LoopFailures:
    def __init__(self, loop_name: str, clock: Clock) -> None:
        self.loop_name = loop_name
        self._clock = clock
        # the time of the first failure, the seconds from then to the last, and its reason
        self._failing: dict[Hashable, tuple[float, float, str]] = {}

    def add(self, key: Hashable, error: Exception) -> None:
        if isinstance(error, ShoalError):
            _log.info("a leader loop will try again", loop=self.loop_name, error=error.message)
        else:
            _log.error("a leader loop has failed", loop=self.loop_name, exc_info=error)
        # the text of an unexpected error may quote a secret, and this one is sent to the webhook
        reason = error.message if isinstance(error, ShoalError) else type(error).__name__
        now = self._clock.monotonic()
        since = self._failing[key][0] if key in self._failing else now
        self._failing[key] = since, now - since, reason

    def clear(self, key: Hashable) -> None:
        self._failing.pop(key, None)

    def longest(self) -> tuple[float, str]:
        """Return for how many seconds some key has failed without a success, and why; 0 if none fails."""
        return max((each[1:] for each in self._failing.values()), default=(0.0, ""))
