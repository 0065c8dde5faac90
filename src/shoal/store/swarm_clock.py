"""The time that all managers of a swarm share.

Delays, deadlines and windows count from times in the store. If a machine's clock is set back, or a new leader's clock
is behind the old one's, these times would be in the future, and nothing would be due until the clock had caught up. So
the swarm's time never goes back. Instead, it continues from the latest known time at half speed until the machine's
clock has caught up.
"""

from __future__ import annotations

from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS

CATCHING_UP_SPEED = 0.5


class SwarmClock(Clock):
    """The swarm's time, derived from the machine's `clock`."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # the latest known time, and the monotonic time at which it was current
        self._latest_ns = 0
        self._seen_at = 0.0

    def see(self, at_ns: int) -> None:
        """Note a time that another manager has written."""
        if at_ns > self.now_ns():
            self._latest_ns, self._seen_at = at_ns, self._clock.monotonic()

    def now_ns(self) -> int:
        """The swarm's time, in nanoseconds since the Unix epoch."""
        now, machine_ns = self._clock.monotonic(), self._clock.now_ns()
        going_on_ns = self._latest_ns + int((now - self._seen_at) * CATCHING_UP_SPEED * SECOND_NS)
        if machine_ns < going_on_ns:
            return going_on_ns
        self._latest_ns, self._seen_at = machine_ns, now
        return machine_ns

    def wall_ns(self) -> int:
        """The machine's time."""
        return self._clock.now_ns()

    def speed(self) -> float:
        """How many of the swarm's seconds pass in a real one at present."""
        return CATCHING_UP_SPEED if self.now_ns() > self.wall_ns() + SECOND_NS else 1.0

    def seconds_until(self, at_ns: int) -> float:
        """Return the seconds until the swarm's time is `at_ns`, running with the machine's clock or behind it at half
        speed.
        """
        now_ns, machine_seconds = self.now_ns(), self._clock.seconds_until(at_ns)
        return min(machine_seconds, (at_ns - now_ns) / SECOND_NS / CATCHING_UP_SPEED)

    def monotonic(self) -> float:
        """Seconds since a fixed point; never goes back."""
        return self._clock.monotonic()
