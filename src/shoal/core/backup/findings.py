"""Backups that have failed or are overdue, for `shoal doctor`, notifications and metrics."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.backup.subjects import Subject, subjects
from shoal.core.services.cron import look
from shoal.core.view import SwarmView
from shoal.language.texts import age_text
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.data.backups import BACKUPS, BackupState
from shoal.model.diagnosis import GOOD, NOTE, PROBLEM, Finding

# how long a backup may take, or wait for others
OVERDUE_NS = 2 * 3600 * SECOND_NS


class BackupTrouble(Struct):
    """`service` is a name, or `(swarm)` with slot 0 for the swarm's state. `cause` doesn't change as time passes."""

    service: str
    slot: int
    cause: str
    next_step: str


def backup_troubles(view: SwarmView, now_ns: int) -> tuple[BackupTrouble, ...]:
    """Return the backups whose last attempt has failed, or that should have succeeded by now, by the wall clock."""
    found = (_trouble(subject, state, now_ns) for subject, state in backup_states(view))
    return tuple(each for each in found if each is not None)


def backup_states(view: SwarmView) -> Iterator[tuple[Subject, BackupState]]:
    """Yield all that is backed up, once the leader has noticed it."""
    for subject in sorted(subjects(view), key=lambda each: (each.name, each.slot)):
        if (state := BACKUPS.get(view, subject.key)) is not None:
            yield subject, state


def age_seconds(state: BackupState, now_ns: int) -> float:
    """Return the age of the last success; without one, for how long there should have been backups."""
    return max(0, now_ns - (state.succeeded_at_ns or state.since_ns)) / SECOND_NS


def examine_backups(view: SwarmView, now_ns: int) -> Iterator[Finding]:
    """Yield a finding for all that is backed up."""
    for subject, state in backup_states(view):
        check = f"backup of {subject.name}.{subject.slot}" if subject.slot else "backup of the swarm"
        age = f"the last success was {age_text(age_seconds(state, now_ns)).lower()} ago"
        age = age if state.succeeded_at_ns else "none has succeeded yet"
        if (trouble := _trouble(subject, state, now_ns)) is not None:
            yield Finding(check=check, level=PROBLEM, text=f"{trouble.cause}; {age}", remedy=trouble.next_step)
        elif state.warning:
            remedy = f"remove the cause, then: {_command(subject)}"
            yield Finding(check=check, level=NOTE, text=f"{age}, but {state.warning}", remedy=remedy)
        elif state.succeeded_at_ns:
            yield Finding(check=check, level=GOOD, text=age)
        else:
            yield Finding(check=check, level=NOTE, text=age, remedy=f"try one now: {_command(subject)}")


def _trouble(subject: Subject, state: BackupState, now_ns: int) -> BackupTrouble | None:
    schedule, since_ns = subject.settings.schedule, state.succeeded_at_ns or state.since_ns
    if state.error:
        cause, next_step = f"the last backup failed: {state.error}", f"remove the cause, then: {_command(subject)}"
    elif schedule is not None and look(schedule, since_ns, max(since_ns, now_ns - OVERDUE_NS)).latest_ns is not None:
        cause = f"a backup has been due for more than {OVERDUE_NS // SECOND_NS // 3600} hours"
        next_step = f"see what it waits for: {_command(subject)}"
    else:
        return None
    return BackupTrouble(service=subject.name, slot=subject.slot, cause=cause, next_step=next_step)


def _command(subject: Subject) -> str:
    return f"shoal volume backup {subject.names[0] if subject.slot else '--swarm'}"
