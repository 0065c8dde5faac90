"""Decides when handshakes that haven't completed are started anew. Pure.

Two nodes learn of a new key at the same moment, and handshakes that cross on the way cancel each other out. WireGuard
would hold all traffic between them for five seconds, and then try again on both sides at nearly the same moment.
"""

from __future__ import annotations

from shoal.model.base import Struct

# They grow to outlast long round trips. After the last one, WireGuard's own timer takes over.
DELAYS_SECONDS = (0.25, 0.5, 1.0)


class HandshakeRetry(Struct):
    """The next look at the handshakes. `attempt` counts from 0, and `due_seconds` is on the monotonic clock."""

    attempt: int
    due_seconds: float


def plan_retry(attempt: int, now_seconds: float, jitter: float) -> HandshakeRetry | None:
    """Return None after the last attempt. `jitter`: a random number from 0 to 1, which sets two nodes apart."""
    if attempt >= len(DELAYS_SECONDS):
        return None
    return HandshakeRetry(attempt=attempt, due_seconds=now_seconds + DELAYS_SECONDS[attempt] * (1 + jitter))
