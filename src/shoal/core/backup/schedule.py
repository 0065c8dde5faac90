"""When backups are due, and what is recorded about them. A due time that was missed is made up for once."""

from __future__ import annotations

from shoal.core.backup.losses import with_loss
from shoal.core.backup.subjects import Subject, subjects
from shoal.core.data.homes import Homes
from shoal.core.orchestrate.plan import Plan
from shoal.core.services.cron import counted_from_ns, look
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.data.backups import BACKUPS, BackupState, Snapshot

# few, since each attempt may restart the service
MAX_ATTEMPTS = 3
RETRY_NS = 15 * 60 * SECOND_NS


def plan_backups(view: SwarmView, now_ns: int) -> Plan:
    """Mark the backups that are due, and remove the records of slots that are no longer backed up."""
    plan, states, homes = Plan(), BACKUPS.all(view), Homes(view)
    for subject in subjects(view):
        before = states.pop(subject.key, None)
        state = _due(plan, subject, with_loss(homes, subject, before or first_state(now_ns)), now_ns)
        if state != before:
            plan.add(BACKUPS.put(view, subject.key, state), f"{subject.key}: backup scheduled")
    for key in states:
        plan.add(BACKUPS.remove(view, key), f"{key}: no longer backed up")
    return plan


def first_state(now_ns: int) -> BackupState:
    """Return the state of a schedule that starts now."""
    return BackupState(since_ns=now_ns, last_due_ns=now_ns)


def _due(plan: Plan, subject: Subject, state: BackupState, now_ns: int) -> BackupState:
    if subject.settings.schedule is None or state.is_wanted:
        return state
    state = replace(state, last_due_ns=counted_from_ns(subject.settings.schedule, state.last_due_ns, now_ns))
    due = look(subject.settings.schedule, state.last_due_ns, now_ns)
    if due.latest_ns is not None:
        return replace(state, is_wanted=True, last_due_ns=due.latest_ns, failures=0)
    if 0 < state.failures < MAX_ATTEMPTS:
        if state.failed_at_ns + RETRY_NS <= now_ns:
            return replace(state, is_wanted=True)
        plan.wake(state.failed_at_ns + RETRY_NS)
    # a schedule for the 30th of February has no next time
    plan.wake(due.next_ns or now_ns + RETRY_NS)
    return state


def succeeded(state: BackupState, snapshots: tuple[Snapshot, ...], warning: str, now_ns: int) -> BackupState:
    """Return the state after a backup."""
    return replace(_ended(state), failures=0, succeeded_at_ns=now_ns, error="", warning=warning, snapshots=snapshots)


def failed(state: BackupState, error: str, now_ns: int) -> BackupState:
    """Return the state after an attempt that has failed. One that a user has asked for isn't repeated."""
    return replace(_ended(state), failures=state.failures + (not state.is_by_hand), failed_at_ns=now_ns, error=error)


def _ended(state: BackupState) -> BackupState:
    return replace(state, is_wanted=False, is_by_hand=False, results=state.results + 1)
