"""Backups that have failed or are overdue: the findings about them, and their ages."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.cluster.recovery import holds_backups, is_rehearsal
from shoal.core.data.backups.external import external_findings
from shoal.core.data.backups.rehearsals import rehearsal_node, rehearsal_obstacle
from shoal.core.data.backups.subjects import Subject, subjects
from shoal.core.data.volumes.homes import Homes
from shoal.core.services.cron import due_runs
from shoal.core.view import SwarmView
from shoal.language.texts import age_text
from shoal.lib.units import SECOND_NS
from shoal.model.backups import BACKUPS, BackupState
from shoal.model.base import replace
from shoal.model.status.diagnosis import GOOD, CheckResult
from shoal.model.status.finding import FAILURE, RISK, Finding
from shoal.model.status.kinds import BACKUP

# how long a backup may take, or wait for others
OVERDUE_NS = 2 * 3600 * SECOND_NS


def backup_findings(view: SwarmView, now_ns: int) -> Iterator[Finding]:
    """Yield the findings about all that is backed up, by the wall clock."""
    yield from external_findings(view, now_ns)
    if holds_backups(view):
        yield from _hold_findings(view)
        return
    for subject, state in backup_states(view):
        if (finding := _finding(subject, state, now_ns)) is not None:
            yield finding


def _hold_findings(view: SwarmView) -> Iterator[Finding]:
    """Yield why a restored swarm makes no backups."""
    first = next(subjects(view), None)
    finding = Finding(kind=BACKUP, subject_id="(restored)", subject="swarm", check="backups of the restored swarm")
    if is_rehearsal(view):
        text = "this swarm is a rehearsal: it runs no backups, scheduled jobs, certificate orders or notifications"
        yield replace(finding, severity=RISK, text=text, remedy="when you are done: docker swarm leave --force")
    elif first is not None:
        yield replace(
            finding,
            text="all backups are on hold, since this swarm was restored and the original may still be running",
            remedy=f"if this swarm replaces it, restore the volumes, then: {first.backup_command}",
            over_text="the restored swarm makes backups again",
        )


def rehearsal_findings(view: SwarmView) -> Iterator[Finding]:
    """Yield the backups whose rehearsal has failed, or that have never been restored."""
    homes = Homes(view)
    for subject, state in backup_states(view):
        settings, name = subject.settings, f"{subject.name}.{subject.slot}"
        rehearse = f"shoal volume rehearse {subject.names[0]}"
        expects_proof = subject.service is not None and (settings.rehearses_weekly or settings.rehearsal_schedule)
        if state.rehearsal.error:
            severity, cause = FAILURE, f"the rehearsal of its backup failed: {state.rehearsal.error}"
            remedy = f"remove the cause (a service that needs a network takes --backup-check files), then: {rehearse}"
        elif expects_proof and state.snapshots and not state.proven_at_ns:
            severity, cause = RISK, "its backup has never been restored"
            remedy = rehearsal_obstacle(subject, rehearsal_node(view, homes, subject)) or f"try it: {rehearse}"
        else:
            continue
        yield Finding(
            kind=BACKUP,
            subject_id=f"{name}/rehearsal",
            subject=f"{name}/rehearsal",
            severity=severity,
            since_ns=state.rehearsal.last_due_ns or state.since_ns,
            text=f"{name}: {cause}",
            remedy=remedy,
            over_text=f"rehearsals of the backup of {name} no longer fail",
            services=(subject.name,),
            check=f"rehearsal of {name}",
        )


def backup_states(view: SwarmView) -> Iterator[tuple[Subject, BackupState]]:
    """Yield all that is backed up, once the leader has noticed it."""
    for subject in sorted(subjects(view), key=lambda each: (each.name, each.slot)):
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
    schedule, since_ns = subject.settings.schedule, state.succeeded_at_ns or state.since_ns
    age, severity, advice = _last_success(state, now_ns), FAILURE, "remove the cause, then"
    if state.error:
        cause, since_ns = f"the last backup failed: {state.error}; {age}", state.failed_at_ns
    elif (
        schedule is not None and due_runs(schedule, since_ns, max(since_ns, now_ns - OVERDUE_NS)).latest_ns is not None
    ):
        cause = f"a backup has been due for more than {OVERDUE_NS // SECOND_NS // 3600} hours; {age}"
        advice = "see what it waits for"
    elif state.warning:
        cause, severity = f"{age}, but {state.warning}", RISK
    elif not state.succeeded_at_ns:
        cause, severity, advice = age, RISK, "try one now"
    else:
        return None
    name = f"{subject.name}.{subject.slot}" if subject.slot else "swarm"
    what = name if subject.slot else "the swarm's state"
    return Finding(
        kind=BACKUP,
        subject_id=name,
        subject=name,
        severity=severity,
        since_ns=since_ns,
        text=f"{what}: {cause}",
        remedy=f"{advice}: {subject.backup_command}",
        over_text=f"backups of {what} no longer fail",
        services=(subject.name,) if subject.slot else (),
        check=_check(subject),
    )


def _check(subject: Subject) -> str:
    return f"backup of {subject.name}.{subject.slot}" if subject.slot else "backup of the swarm"


def _last_success(state: BackupState, now_ns: int) -> str:
    if not state.succeeded_at_ns:
        return "none has succeeded yet"
    return f"the last success was {age_text(age_seconds(state, now_ns)).lower()} ago"
