"""What a node and the services on it have used in the last hour or week, as a manager asks for it over a stream."""

from __future__ import annotations

from shoal.model.base import Call, Struct


class UsagePoint(Struct):
    """Averages over a period, which begins at `at_seconds` since the epoch. Requests and errors are per second.

    `response_seconds`: the mean time until an answer began; None without answers. `peak_memory_bytes`: only in longer
    periods. `is_incomplete`: a node's part is missing.
    """

    at_seconds: int = 0
    cpu_cores: float = 0.0
    memory_bytes: int = 0
    requests: float = 0.0
    errors: float = 0.0
    response_seconds: float | None = None
    peak_memory_bytes: int = 0
    is_incomplete: bool = False


class DiskUsage(Struct):
    """A filesystem, by one of the node's directories on it."""

    path: str
    used_bytes: int
    free_bytes: int


class UsageRead(Struct, tag="usage-read"):
    """`past` lacks the periods in which the node's daemon didn't run. Only the host has `disks`."""

    now: UsagePoint = UsagePoint()
    past: tuple[UsagePoint, ...] = ()
    disks: tuple[DiskUsage, ...] = ()
    period_seconds: int = 30


class ReadUsage(Struct, Call[UsageRead], tag="read-usage"):
    """Asks about a service, or without an id about the host.

    `with_past`: also the last hour or, with `past_seconds`, that time in longer periods.
    """

    service_id: str = ""
    with_past: bool = False
    past_seconds: int = 0
