"""Rehearsals of restores: when they are due, where they run, and which snapshots they take.

Only a restore proves that a backup is any good. By default, one is rehearsed after the first scheduled backup, and then
once a week. If it fails, it is repeated after each scheduled backup.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.core.data.backups.origins import of_complete_runs, of_one_swarm
from shoal.core.data.backups.settings import CHECK_FILES
from shoal.core.data.backups.subject import Subject
from shoal.core.data.volumes.homes import Homes
from shoal.core.orchestrate.plan import Plan
from shoal.core.services.cron import counted_from_ns, due_runs
from shoal.core.services.data_sources import is_folder
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.services.stack import follows_compose
from shoal.core.settings.service import BACKUP_CHECK, DEPENDS_ON
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import NotFound
from shoal.lib.units import SECOND_NS
from shoal.model.backups import BackupState, Snapshot
from shoal.model.base import replace
from shoal.model.objects import Node

# less than seven days, so that it follows the nightly backup of the same weekday
WEEKLY_NS = (7 * 24 - 12) * 3600 * SECOND_NS


def with_due_rehearsal(
    plan: Plan, homes: Homes, view: SwarmView, subject: Subject, state: BackupState, now_ns: int
) -> BackupState:
    """Return the state with a rehearsal wanted if one is due."""
    settings, rehearsal = subject.settings, state.rehearsal
    if rehearsal.is_wanted or not state.snapshots:
        return state
    if settings.rehearsal_schedule is not None:
        since_ns = rehearsal.last_due_ns or state.since_ns
        if counted_from_ns(settings.rehearsal_schedule, since_ns, now_ns) != since_ns:
            return replace(state, rehearsal=replace(rehearsal, last_due_ns=now_ns))
        due = due_runs(settings.rehearsal_schedule, since_ns, now_ns)
        plan.wake(due.next_ns or now_ns + WEEKLY_NS)
        is_due = due.latest_ns is not None
    else:
        # only after a scheduled backup, since that is the hour that the user has chosen for such work
        has_new_backup = max(state.since_ns, rehearsal.last_due_ns) < state.last_due_ns <= state.succeeded_at_ns
        lacks_proof = (
            bool(rehearsal.error) or not state.proven_at_ns or state.proven_at_ns + WEEKLY_NS <= state.succeeded_at_ns
        )
        is_due = settings.rehearses_weekly and has_new_backup and lacks_proof
        is_due = is_due and not rehearsal_obstacle(subject, rehearsal_node(view, homes, subject))
    if not is_due:
        return state
    return replace(state, rehearsal=replace(rehearsal, is_wanted=True, last_due_ns=now_ns))


def rehearsal_node(view: SwarmView, homes: Homes, subject: Subject, chosen_id: str = "") -> Node | None:
    """Return the chosen node, or the one with the slot's data: that has its image and whatever else it mounts."""
    service = subject.service
    assert service is not None, "only the data of services is rehearsed"
    places = [subject.node_id(homes.catalog)]
    places += [task.node_id for task in homes.slots_of(service.id).get(subject.slot, ()) if task.is_wanted]
    return view.node(chosen_id or next(filter(None, places), ""))


def rehearsal_obstacle(subject: Subject, node: Node | None) -> str:
    """Return why a slot's backup can't be rehearsed on a node, with the remedy; empty if it can."""
    settings = subject.settings
    if settings.command and not settings.load_command and settings.check != CHECK_FILES:
        return f"no command loads its dump: shoal service update --backup-load COMMAND {subject.name}"
    if node is None or is_down(node):
        return "its node is down or unknown: choose another with --node"
    return ""


def newest_run(snapshots: Sequence[Snapshot], subject: Subject, swarm_id: str) -> tuple[Snapshot, ...]:
    """Return the snapshots of a slot's newest backup. Raises NotFound, InvalidArgument."""
    wanted = {(snapshot.kind, snapshot.volume) for snapshot in subject.snapshots("")}
    found = [snapshot for snapshot in of_complete_runs(snapshots) if (snapshot.kind, snapshot.volume) in wanted]
    slots = {(subject.name, subject.slot), *subject.writers}
    of_writers = [snapshot for snapshot in found if (snapshot.service_name, snapshot.slot) in slots]
    # if there are none of these services, they may have saved them under earlier names
    own = of_one_swarm(of_writers or [snapshot for snapshot in found if snapshot.slot == subject.slot], swarm_id)
    run = tuple(snapshot for snapshot in own if snapshot.run == own[-1].run)
    missing = sorted(set(subject.names) - {snapshot.volume for snapshot in run})
    if run:
        # a backup says itself which folders it has had to leave out
        missing = [name for name in missing if not is_folder(name)]
    if missing:
        raise NotFound(f"the repository has no current snapshot of {missing[0]}: shoal volume backup {missing[0]}")
    return run


def rehearsed(state: BackupState, outcome: str, error: str, now_ns: int) -> BackupState:
    """Return the state after a rehearsal. With neither an outcome nor an error, it was cancelled."""
    before = state.rehearsal
    ended = replace(before, is_wanted=False, node_id="", results=before.results + 1, outcome=outcome)
    ended = replace(ended, is_cancelled=not outcome and not error)
    if outcome:
        return replace(state, rehearsal=replace(ended, error=""), proven_at_ns=now_ns)
    return replace(state, rehearsal=replace(ended, error=error or before.error))


def keeps_old_snapshots(state: BackupState) -> bool:
    """Whether rehearsals used to succeed and now fail, so that only an old snapshot may be any good."""
    return bool(state.proven_at_ns and state.rehearsal.error)


def warning_of(state: BackupState) -> str:
    """Return what there is to say about a backup that has succeeded."""
    kept = "old snapshots are kept until a rehearsal succeeds again" if keeps_old_snapshots(state) else ""
    return "; ".join(filter(None, (state.warning, kept)))


def rehearsal_key(key: str) -> str:
    """Return the key for the progress of a slot's rehearsal, which may run beside its backup."""
    return f"{key}/rehearsal"


def needed_service(view: SwarmView, subject: Subject) -> str:
    """Return a service without which a rehearsal shouldn't start this one, as it has no network; or nothing.

    An application with uploads would otherwise fail each week for lack of its database.
    """
    if subject.service is None or subject.settings.command:
        return ""
    services = [subject.service]
    if BACKUP_CHECK.is_set(subject.service.spec.labels) or not follows_compose(view, subject.service.spec):
        return ""
    # the list grows, so that a database is also found behind a migration
    for service in services:
        others = filter(
            None, (view.service_named(dependency.service) for dependency in DEPENDS_ON.of(service.spec.labels))
        )
        services.extend([other for other in others if other not in services])
    return next((other.spec.name for other in services[1:] if not is_meant_to_end(other)), "")
