"""Trouble that has a start and an end."""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.status.finding import FAILURE

# kinds of incidents beside those of findings
REQUESTS = "requests"
HOST_CRASH, DAEMON_CRASH, SHUTDOWN, NO_LEADER = "host-crash", "daemon-crash", "shutdown", "no-leader"


class Incident(Struct):
    """One spell of a finding, or of a route's failed requests. A finding keeps the text with which it began.

    `ended_ns`: 0 while it lasts. `failed_requests` of all `requests`, until `last_ns`: only for a route.
    `explained_by`: the key of its cause. `visitors`: what they noticed, if it is a cause.
    """

    kind: str
    subject: str
    began_ns: int
    ended_ns: int = 0
    severity: str = FAILURE
    text: str = ""
    remedy: str = ""
    services: tuple[str, ...] = ()
    occurrence: int = 0
    failed_requests: int = 0
    requests: int = 0
    last_ns: int = 0
    explained_by: str = ""
    visitors: str = ""


class Absence(Struct):
    """A time in which a node was off, or had no leader, by its own clock. No leader may have seen it."""

    kind: str
    began_ns: int
    ended_ns: int


class Absences(Struct):
    """The last ones that a node has reported."""

    absences: tuple[Absence, ...] = ()
