"""When the heartbeat must stop, and the findings about it. Pure.

A swarm that is dead can't call a webhook. So the leader calls an outside monitor regularly, which raises the alarm when
the calls stop. The leader also stops them on purpose, for example while the webhook refuses its messages.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.status.notifications.ledger import UNSENT
from shoal.core.status.notifications.settings import heartbeat_of, settings_of
from shoal.core.status.notifications.waits import waits_of
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import Struct
from shoal.model.findings import causes
from shoal.model.records import RecordKind
from shoal.model.status.finding import Finding


class HeartbeatFailure(Struct):
    error: str


# has one record, while calls fail
FAILURES = RecordKind("heartbeat-failure", HeartbeatFailure)
_KEY = "last"


def reason_to_withhold(view: SwarmView, unwatched_ns: int, now_ns: int) -> str:
    """Return why only silence can raise the alarm now. `unwatched_ns`: how long the leader has failed to survey."""
    overdue_ns = waits_of(view).overdue_ns
    if any(unsent.error and now_ns - unsent.at_ns >= overdue_ns for unsent in UNSENT.all(view).values()):
        return "notifications can't be delivered"
    if unwatched_ns >= overdue_ns:
        return "the leader fails to make notifications"
    return ""


def plan_result(view: SwarmView, error: str) -> list[Action]:
    """Return the action that stores the error of a call, or that it had none, if that is news."""
    if error == (FAILURES.get(view, _KEY) or HeartbeatFailure(error="")).error:
        return []
    if error:
        return [FAILURES.put(view, _KEY, HeartbeatFailure(error=error))]
    return [FAILURES.remove(view, _KEY)]


def heartbeat_findings(view: SwarmView) -> Iterator[Finding]:
    settings = heartbeat_of(view.cluster())
    failure = FAILURES.get(view, _KEY)
    if settings is None and settings_of(view.cluster()) is not None:
        yield causes.NO_HEARTBEAT.about("swarm")
    elif settings is not None and failure is not None:
        yield causes.FAILING_HEARTBEAT.about(
            "swarm", FAILURES.created_at_ns(view, _KEY), why=failure.error, secret=settings.secret_name
        )
