"""When backups are due, and what is recorded about them. A due time that was missed is made up for once.

Nothing here makes a backup. At 03:00, the plan sets `is_wanted` in the slot's record, so any leader can take the work
up. It ends as `succeeded` or `failed`. A scheduled backup gets three attempts, 15 minutes apart.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from shoal.core.cluster.recovery import holds_backups
from shoal.core.confinement import UNCONFINED, Confinement
from shoal.core.data.backups.coverage import plan_coverage
from shoal.core.data.backups.known_repositories import with_address_warning
from shoal.core.data.backups.losses import with_loss
from shoal.core.data.backups.rehearsals import rehearsed, with_due_rehearsal
from shoal.core.data.backups.retention import plan_retentions
from shoal.core.data.backups.saved_data import saved_like, with_snapshots
from shoal.core.data.backups.subject import Subject
from shoal.core.data.backups.subjects import subjects
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.homes import Homes
from shoal.core.orchestrate.plan import Plan
from shoal.core.services.cron import counted_from_ns, due_runs
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Action
from shoal.model.backups import BACKUPS, SAVED_DATA, BackupState, Snapshot
from shoal.model.base import replace
from shoal.model.objects import Secret

# few, since each attempt may interrupt the service
MAX_ATTEMPTS = 3
RETRY_NS = 15 * 60 * SECOND_NS


def plan_backups(
    view: SwarmView, now_ns: int, secrets: Iterable[Secret] = (), confinement: Confinement = UNCONFINED
) -> Plan:
    """Mark the backups and rehearsals that are due, and remove the records of slots that are no longer backed up."""
    plan, states, homes = Plan(), BACKUPS.all(view), Homes(view)
    secrets_by_name = {secret.spec.name: secret for secret in secrets}
    backed_up = list(subjects(view, confinement))
    keys = {subject.key for subject in backed_up}
    left_behind = {key: state for key, state in states.items() if key not in keys}
    for subject in backed_up:
        before = states.get(subject.key)
        with confinement.to(subject.service.id if subject.service is not None else subject.key):
            state = with_loss(view, homes, subject, before or taken_over(view, subject, left_behind.values(), now_ns))
            state = with_address_warning(state, secrets_by_name.get(subject.settings.repository))
            if not holds_backups(view):
                state = _due(plan, subject, state, now_ns)
                if subject.service is not None:
                    state = with_due_rehearsal(plan, homes, view, subject, state, now_ns)
                elif before is None or not before.is_wanted:
                    state = _due_after_changes(view, state, secrets_by_name.values())
            if state != before:
                plan.add(BACKUPS.put(view, subject.key, state), f"{subject.key}: backup scheduled")
    # a record without a subject may be that of a service that was left out
    if not confinement.errors:
        for key in left_behind:
            plan.add(BACKUPS.remove(view, key), f"{key}: no longer backed up")
    left_out = {service.spec.name for service in map(view.service, confinement.errors) if service is not None}
    plan_coverage(plan, view, backed_up, left_out, now_ns)
    plan_retentions(plan, view, backed_up)
    return plan


def first_state(now_ns: int) -> BackupState:
    """Return the state of a schedule that starts now."""
    return BackupState(since_ns=now_ns, last_due_ns=now_ns)


def taken_over(view: SwarmView, subject: Subject, others: Iterable[BackupState], now_ns: int) -> BackupState:
    """Return the state of a backup that has none yet: its volumes may have had one under another slot's name."""
    saved = saved_like(view, Catalog(view), subject)
    known = list(filter(None, saved))
    ids = {copy.snapshot.id for copy in known}
    for state in others:
        if any(snapshot.id in ids for snapshot in state.snapshots):
            return state
    if not known or len(known) < len(saved):
        return first_state(now_ns)
    # so that a backup which was missed meanwhile is made up for
    saved_at_ns = min(now_ns, *(copy.snapshot.at_ns for copy in known))
    return replace(
        first_state(saved_at_ns),
        succeeded_at_ns=saved_at_ns,
        snapshots=tuple(copy.snapshot for copy in known),
        proven_at_ns=min(copy.proven_at_ns for copy in known),
        repository_id=known[0].repository_id,
    )


def _due(plan: Plan, subject: Subject, state: BackupState, now_ns: int) -> BackupState:
    """Return the state with a backup wanted if its time, or that of another attempt, has come."""
    if subject.settings.schedule is None or state.is_wanted:
        return state
    state = replace(state, last_due_ns=counted_from_ns(subject.settings.schedule, state.last_due_ns, now_ns))
    due = due_runs(subject.settings.schedule, state.last_due_ns, now_ns)
    if due.latest_ns is not None:
        return replace(state, is_wanted=True, last_due_ns=due.latest_ns, failures=0)
    if 0 < state.failures < MAX_ATTEMPTS:
        if state.failed_at_ns + RETRY_NS <= now_ns:
            return replace(state, is_wanted=True)
        plan.wake(state.failed_at_ns + RETRY_NS)
    # a schedule for the 30th of February has no next time
    plan.wake(due.next_ns or now_ns + RETRY_NS)
    return state


def _due_after_changes(view: SwarmView, state: BackupState, secrets: Iterable[Secret]) -> BackupState:
    """Keep the saved state from falling behind the volumes, which may need a new password or a new release."""
    current = with_digests(view, state, secrets)
    has_newer_data = any(other.succeeded_at_ns > state.succeeded_at_ns for other in BACKUPS.all(view).values())
    is_outdated = current.secrets_digest != state.secrets_digest or (current != state and has_newer_data)
    if state.is_wanted or (is_outdated and state.succeeded_at_ns):
        return replace(current, is_wanted=True)
    return state


def with_digests(view: SwarmView, state: BackupState, secrets: Iterable[Secret]) -> BackupState:
    """Note which secrets and services the backup of the swarm's state that begins now has at least."""

    def digest(versions: Iterable[tuple[str, int]]) -> str:
        return hashlib.sha256(repr(sorted(versions)).encode()).hexdigest()

    return replace(
        state,
        secrets_digest=digest((secret.id, secret.data_version) for secret in secrets),
        services_digest=digest((service.id, service.spec_version) for service in view.services()),
    )


def requested(state: BackupState, accepts_new_repository: bool) -> BackupState:
    """Return the state after a user has asked for a backup. One under way may lack what that user has just written."""
    state = replace(state, accepts_new_repository=accepts_new_repository)
    if state.is_wanted:
        return replace(state, is_queued=True)
    return replace(state, is_wanted=True, is_by_hand=True)


def superseded(state: BackupState) -> BackupState:
    """End a scheduled backup that hasn't begun, since a user has asked for one that will save the same."""
    return _ended(state)


def cancelled(state: BackupState, now_ns: int) -> BackupState:
    """End the backups and the rehearsal that are under way or waiting. None is repeated."""
    while state.is_wanted:
        state = replace(failed(state, "it was cancelled", now_ns), failures=0)
    if state.rehearsal.is_wanted:
        state = rehearsed(state, outcome="", error="", now_ns=now_ns)
    return state


def in_repository(state: BackupState, address: str, repository_id: str) -> BackupState:
    """Note where a backup has gone. A restore from another repository proves nothing about this one."""
    is_same = state.repository_id in ("", repository_id)
    return replace(
        state,
        repository_address=address,
        repository_id=repository_id,
        proven_at_ns=state.proven_at_ns if is_same else 0,
    )


def plan_success(
    view: SwarmView, subject: Subject, state: BackupState, snapshots: tuple[Snapshot, ...], warning: str, now_ns: int
) -> list[Action]:
    """Store the result of a backup, also under each of its volumes."""
    records = with_snapshots(view, subject, snapshots, state.repository_id)
    lacks_proof = any(not record.copies[-1].proven_at_ns for record in records.values())
    # after a failed rehearsal, the time of the last good one is what keeps old snapshots
    if lacks_proof and not state.rehearsal.error:
        state = replace(state, proven_at_ns=0)
    actions = [SAVED_DATA.put(view, name, record) for name, record in records.items()]
    return [*actions, BACKUPS.put(view, subject.key, succeeded(state, snapshots, warning, now_ns))]


def succeeded(state: BackupState, snapshots: tuple[Snapshot, ...], warning: str, now_ns: int) -> BackupState:
    """Return the state after a backup."""
    return replace(_ended(state), failures=0, succeeded_at_ns=now_ns, error="", warning=warning, snapshots=snapshots)


def failed(state: BackupState, error: str, now_ns: int) -> BackupState:
    """Return the state after an attempt that has failed. One that a user has asked for isn't repeated."""
    return replace(_ended(state), failures=state.failures + (not state.is_by_hand), failed_at_ns=now_ns, error=error)


def _ended(state: BackupState) -> BackupState:
    """End the present backup. One that a user has queued meanwhile takes its place."""
    return replace(
        state,
        is_wanted=state.is_queued,
        is_by_hand=state.is_queued,
        is_queued=False,
        accepts_new_repository=state.accepts_new_repository and state.is_queued,
        results=state.results + 1,
    )
