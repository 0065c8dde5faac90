"""The response times that a node's gateway keeps, and the call with which a manager asks for them."""

from __future__ import annotations

from shoal.model.base import Call, Struct


class Timing(Struct):
    """Some requests. The counts are estimates if a busy gateway has measured only `samples` of them.

    `histogram`: the timed requests by bucket, see core/top/histogram.py. `milliseconds`: the sum of their times.
    """

    requests: int = 0
    errors: int = 0
    samples: int = 0
    milliseconds: int = 0
    histogram: dict[int, int] = {}


class PathTiming(Struct):
    """`source`: in a node's files the id of a task, in its answer the name of a release. Empty if there is none."""

    service_id: str
    path: str
    source: str
    timing: Timing


class SavedPeriod(Struct):
    """A file of a node. `first_seen_seconds`: when each task has got its first request, by its id."""

    timings: tuple[PathTiming, ...] = ()
    first_seen_seconds: dict[str, int] = {}


class ServiceReleases(Struct):
    """The name of the release of each task that the store has, and when each has begun, oldest first."""

    of_tasks: dict[str, str] = {}
    beginnings: tuple[tuple[int, str], ...] = ()


class ServiceUse(Struct):
    """`past_memory_bytes`: in the periods of the last hour in which it had any, by their start."""

    cpu_cores: float = 0.0
    memory_bytes: int = 0
    past_memory_bytes: dict[int, int] = {}


class TopRead(Struct, tag="top-read"):
    """`recent`: since the time that was asked for. `week`: all that is kept, by release."""

    uses: dict[str, ServiceUse] = {}
    recent: tuple[PathTiming, ...] = ()
    week: tuple[PathTiming, ...] = ()


class ReadTop(Struct, Call[TopRead], tag="read-top"):
    """`services`: by id. `since_seconds`: the start of a period of `core/top/periods.py`."""

    services: dict[str, ServiceReleases]
    since_seconds: int
    period_seconds: int
