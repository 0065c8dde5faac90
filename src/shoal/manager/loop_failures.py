"""Logs the failures of a leader loop, and remembers since when each of its keys has been failing."""

from __future__ import annotations

from collections.abc import Hashable, Mapping

import structlog

from shoal.core.confinement import public_reason
from shoal.core.status.loops import Failing
from shoal.errors import ShoalError
from shoal.lib.clock import Clock

_log = structlog.get_logger(__name__)


class LoopFailures:
    def __init__(self, loop_name: str, clock: Clock) -> None:
        self.loop_name = loop_name
        self._clock = clock
        # each with the time of its first failure
        self._failing: dict[Hashable, tuple[float, Failing]] = {}
        # by step and object: the time of the first failure, and the reason of the last
        self._confined: dict[str, dict[str, tuple[float, str]]] = {}

    def add(self, key: Hashable, error: Exception, object_id: str = "") -> None:
        now, reason = self._clock.monotonic(), public_reason(error)
        since, before = self._failing.get(key, (now, None))
        if before is None or before.reason != reason:
            self._log(object_id, error)
        self._failing[key] = since, Failing(now - since, reason, object_id)

    def clear(self, key: Hashable) -> None:
        self._failing.pop(key, None)

    def set_confined(self, step: str, errors: Mapping[str, Exception]) -> None:
        """Note the objects that a step had to leave out. They count as failing until it is taken without an error."""
        before = self._confined.pop(step, {})
        for object_id, error in errors.items():
            since, reason = before.get(object_id, (self._clock.monotonic(), ""))
            if reason != public_reason(error):
                self._log(object_id, error)
            self._confined.setdefault(step, {})[object_id] = since, public_reason(error)

    def all(self) -> list[Failing]:
        now = self._clock.monotonic()
        return [failing for _, failing in self._failing.values()] + [
            Failing(now - since, reason, object_id)
            for objects in self._confined.values()
            for object_id, (since, reason) in objects.items()
        ]

    def longest(self) -> Failing:
        """Return what has failed for the longest time without a success; 0 seconds if nothing fails."""
        return max(self.all(), default=Failing(0.0, ""))

    def _log(self, object_id: str, error: Exception) -> None:
        if isinstance(error, ShoalError):
            _log.info("a leader loop will try again", loop=self.loop_name, object=object_id, error=error.message)
        else:
            _log.error("a leader loop has failed", loop=self.loop_name, object=object_id, exc_info=error)
