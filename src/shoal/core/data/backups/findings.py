"""Backups that have failed or are overdue: the findings about them, and their ages.

A backup that hangs, or never starts, leaves no error. So one that was due at 03:00 also counts as failed if it hasn't
succeeded by 05:00.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.cluster.recovery import holds_backups, is_rehearsal
from shoal.core.data.backups.external import external_findings
from shoal.core.data.backups.rehearsals import rehearsal_node, rehearsal_obstacle, warning_of
from shoal.core.data.backups.subject import Subject
from shoal.core.data.backups.subjects import subjects
from shoal.core.data.volumes.homes import Homes
from shoal.core.services.cron import CronSettings, due_runs
from shoal.core.view import SwarmView
from shoal.language.texts import age_text
from shoal.lib.units import SECOND_NS
from shoal.model.backups import BACKUPS, BackupState
from shoal.model.findings import causes
from shoal.model.status.diagnosis import GOOD, CheckResult
from shoal.model.status.finding import FAILURE, RISK, Finding
from shoal.model.status.remedies import RemedyStep

# how long a backup may take, or wait for others
OVERDUE_NS = 2 * 3600 * SECOND_NS


def backup_findings(view: SwarmView, now_ns: int) -> Iterator[Finding]:
    """Yield the findings about all that is backed up, by the wall clock."""
    yield from external_findings(view, now_ns)
    if holds_backups(view):
        yield from _hold_findings(view)
        return
    for subject, state in backup_states(view):
        finding = _finding(subject, state, now_ns)
        if finding is not None:
            yield finding


def _hold_findings(view: SwarmView) -> Iterator[Finding]:
    """Yield why a restored swarm makes no backups."""
    if is_rehearsal(view):
        yield causes.REHEARSED_SWARM.about("swarm")
    elif (first := next(subjects(view), None)) is not None:
        step = RemedyStep("if this swarm replaces it, restore the volumes, then:", first.backup_command)
        yield causes.HELD_BACKUPS.about("swarm", advice=[step])


def rehearsal_findings(view: SwarmView) -> Iterator[Finding]:
    """Yield the backups whose rehearsal has failed, or that have never been restored."""
    homes = Homes(view)
    for subject, state in backup_states(view):
        settings, name = subject.settings, subject.title
        expects_proof = subject.service is not None and (settings.rehearses_weekly or settings.rehearsal_schedule)
        if state.rehearsal.error:
            cause, obstacle = causes.FAILED_REHEARSAL, ""
        elif expects_proof and state.snapshots and not state.proven_at_ns:
            cause, obstacle = causes.UNPROVEN_BACKUP, rehearsal_obstacle(subject, rehearsal_node(view, homes, subject))
        else:
            continue
        yield cause.about(
            f"{name}/rehearsal",
            state.rehearsal.last_due_ns or state.since_ns,
            slot=name,
            why=state.rehearsal.error,
            obstacle=obstacle,
            volume="" if obstacle else subject.names[0],
            services=(subject.name,),
        )


def backup_states(view: SwarmView) -> Iterator[tuple[Subject, BackupState]]:
    """Yield all that is backed up, once the leader has noticed it."""
    for subject in sorted(subjects(view), key=lambda subject: (subject.name, subject.slot)):
        if (state := BACKUPS.get(view, subject.key)) is not None:
            yield subject, state


def age_seconds(state: BackupState, now_ns: int) -> float:
    """Return the age of the last success; without one, for how long there should have been backups."""
    return max(0, now_ns - (state.succeeded_at_ns or state.since_ns)) / SECOND_NS


def good_backups(view: SwarmView, now_ns: int) -> Iterator[CheckResult]:
    """Yield a line of `shoal doctor` for each backup without a finding."""
    for subject, state in backup_states(view):
        if not holds_backups(view) and _finding(subject, state, now_ns) is None:
            yield CheckResult(check=_check(subject), level=GOOD, text=_last_success(state, now_ns))


def _finding(subject: Subject, state: BackupState, now_ns: int) -> Finding | None:
    """Return the worst that is true of a backup: it has failed, is overdue, has a warning, or has never run."""
    schedule, since_ns = subject.settings.schedule, state.succeeded_at_ns or state.since_ns
    age, severity, advice = _last_success(state, now_ns), FAILURE, "remove the cause, then"
    if state.error:
        cause, since_ns = f"the last backup failed: {state.error}; {age}", state.failed_at_ns
    elif schedule is not None and _is_overdue(schedule, since_ns, now_ns):
        cause = f"a backup has been due for more than {OVERDUE_NS // SECOND_NS // 3600} hours; {age}"
        advice = "see what it waits for"
    elif warning := warning_of(state):
        cause, severity = f"{age}, but {warning}", FAILURE if state.is_incomplete else RISK
    elif not state.succeeded_at_ns:
        cause, severity, advice = age, RISK, "try one now"
    else:
        return None
    what = subject.title if subject.service is not None else "the swarm's state"
    return causes.FAILED_BACKUP.about(
        subject.title,
        since_ns,
        what=what,
        why=cause,
        check=_check(subject),
        advice=[RemedyStep(f"{advice}:", subject.backup_command)],
        is_risk=severity == RISK,
        services=(subject.name,) if subject.service is not None else (),
    )


def _is_overdue(schedule: CronSettings, since_ns: int, now_ns: int) -> bool:
    """Whether a backup has become due since the last success, and long enough ago to have ended."""
    until_ns = max(since_ns, now_ns - OVERDUE_NS)
    return due_runs(schedule, since_ns, until_ns).latest_ns is not None


def _check(subject: Subject) -> str:
    return f"backup of {subject.title}" if subject.service is not None else "backup of the swarm"


def _last_success(state: BackupState, now_ns: int) -> str:
    if not state.succeeded_at_ns:
        return "no backup has succeeded yet"
    return f"the last success was {age_text(age_seconds(state, now_ns)).lower()} ago"
