"""What the witness knows. All times are seconds of this machine's monotonic clock."""

from __future__ import annotations

import math
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Request:
    """A request for the site's release, or an order, which stores `number` as a row. Status 0: there was no answer."""

    number: int
    node: str
    scheme: str
    is_order: bool
    began: float
    ended: float
    status: int
    answer: str

    @property
    def succeeded(self) -> bool:
        return self.status == 200

    def __str__(self) -> str:
        what = f"{'order' if self.is_order else 'request'} {self.number} by {self.scheme} to {self.node}"
        return f"{what} got {self.status or 'no answer'} after {self.ended - self.began:.1f} s: {self.answer[:80]!r}"


@dataclass(frozen=True)
class Command:
    """A line that was typed, and what came of it."""

    line: str
    exit_code: int
    output: str = ""
    errors: str = ""

    @property
    def succeeded(self) -> bool:
        return self.exit_code == 0

    def __str__(self) -> str:
        return f"`{self.line}` exited with {self.exit_code}: {(self.errors or self.output)[-600:]}"


@dataclass
class Excuse:
    """A time in which requests may fail: all of them, or only orders, or only those sent to one node."""

    began: float
    ended: float = math.inf
    only_orders: bool = False
    only_node: str = ""


@dataclass(frozen=True)
class Claim:
    """If `command` reported success, `check` must print `expected`."""

    command: Command
    check: Command
    expected: str


@dataclass
class ReleaseClaim:
    """A time in which only this release may answer, according to a command."""

    command: Command
    release: str
    began: float
    ended: float = math.inf


@dataclass(frozen=True)
class Wait:
    """A time in which nobody touched the swarm, and the site had to answer `streak` requests in a row."""

    began: float
    ended: float
    streak: int


@dataclass(frozen=True)
class Listing:
    """The rows that the site listed."""

    asked_at: float
    rows: tuple[int, ...]


@dataclass(frozen=True)
class Period:
    began: float
    ended: float


@dataclass(frozen=True)
class StatusCheck:
    """What `shoal status` said during an outage."""

    asked_at: float
    command: Command


@dataclass(frozen=True)
class Survival:
    """What identifies a task's run, before and after a fault that must not touch it."""

    before: str
    after: str


@dataclass(frozen=True)
class Symptom:
    """What `shoal status` said after a host or task had been sick for long enough. It must match `pattern`."""

    pattern: str
    status: Command


@dataclass(frozen=True)
class ListedOutage:
    kind: str
    text: str
    began: float
    ended: float


@dataclass(frozen=True)
class Timeline:
    """What `shoal status --since` listed."""

    asked_at: float
    outages: tuple[ListedOutage, ...]


@dataclass
class Evidence:
    """Everything since the drill began.

    Attributes:
        calls: the times, paths and bodies of notifications, heartbeats and the job's reports.
        backups: when the operator's backups ended, and whether they succeeded.
        given_up: from a backup to the loss or replacement of the data.
        planned: work that succeeded while nothing was wrong.
        reachable: series of requests to an only task, over links that worked.
        troubles: the other steps.
    """

    requests: list[Request] = field(default_factory=list)
    excuses: list[Excuse] = field(default_factory=list)
    claims: list[Claim] = field(default_factory=list)
    releases: list[ReleaseClaim] = field(default_factory=list)
    waits: list[Wait] = field(default_factory=list)
    listing: Listing | None = None
    calls: list[tuple[float, str, str]] = field(default_factory=list)
    backups: list[tuple[float, bool]] = field(default_factory=list)
    given_up: list[Period] = field(default_factory=list)
    planned: list[Period] = field(default_factory=list)
    troubles: list[Period] = field(default_factory=list)
    timeline: Timeline | None = None
    checks: list[StatusCheck] = field(default_factory=list)
    reachable: list[Command] = field(default_factory=list)
    paused_jobs: list[Survival] = field(default_factory=list)
    crowded_databases: list[Survival] = field(default_factory=list)
    symptoms: list[Symptom] = field(default_factory=list)
