"""What the results of the checks `shoal.ready` and `shoal.primary` mean for a task's status. Pure."""

from __future__ import annotations

from shoal.model.base import replace
from shoal.model.objects import TaskStatus

PERIOD_SECONDS = 1.0
TIMEOUT_SECONDS = 5.0
FAILURES_UNTIL_UNREADY = 3
NOT_READY_TEXT = "not ready: the command in shoal.ready"


def after_ready_check(status: TaskStatus, exit_code: int | None, failures_in_a_row: int) -> TaskStatus:
    """Return the status after a check; `exit_code` is None if it timed out. Only the first reason is kept."""
    if exit_code == 0:
        return replace(status, unready_because="")
    if status.unready_because or failures_in_a_row < FAILURES_UNTIL_UNREADY:
        return status
    outcome = f"takes more than {TIMEOUT_SECONDS:g} s" if exit_code is None else f"exits with {exit_code}"
    return replace(status, unready_because=f"{NOT_READY_TEXT} {outcome}", primary_claim=0)


def after_primary_check(status: TaskStatus, exit_code: int | None, now_ns: int) -> TaskStatus:
    """Return the status after a check. One failure ends a claim, and the next success begins another."""
    is_claiming = exit_code == 0 and not status.unready_because
    return replace(status, primary_claim=(status.primary_claim or now_ns) if is_claiming else 0)
