"""What users ask of the leader about backups and rehearsals: to begin and to cancel them. All raise ShoalError."""

from __future__ import annotations

import shlex

from shoal.core.cluster.recovery import RECOVERY_KEY, recovery_of
from shoal.core.data.backups import rehearsals, schedule
from shoal.core.data.backups.gaps import check_can_be_saved
from shoal.core.data.backups.subject import Subject
from shoal.core.data.backups.subjects import subjects, subjects_named
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.obstacles import conflicting_move
from shoal.core.tokens.backups import subjects_for_token
from shoal.core.tokens.scope import scope_of_actor
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.manager.lookup import find_node
from shoal.manager.volumes.requests import cancel_move
from shoal.manager.volumes.work import DataWork
from shoal.model.actions import Action
from shoal.model.backups import BACKUPS, RECOVERIES
from shoal.model.base import replace
from shoal.model.objects import Secret
from shoal.store.store import Planned
from shoal.store.view import View


async def begin_backups(
    work: DataWork, name: str, accepts_new_repository: bool = False, actor: str = ""
) -> dict[str, int]:
    """Ask for the backups of a volume or of the swarm; return their keys, each with the number of results before."""

    def plan(view: View) -> Planned[dict[str, int]]:
        scope = scope_of_actor(view, actor, work.clock.now_ns())
        named = subjects_for_token(view, scope, name, accepts_new_repository) if scope else subjects_to_save(view, name)
        actions, results = _confirming_recovery(view), {}
        for subject in named:
            state = BACKUPS.get(view, subject.key) or schedule.taken_over(view, subject, (), work.clock.now_ns())
            if state.is_by_hand or state.is_queued:
                # it may have read the data already, so it doesn't have what the user has written since
                doing = work.progress.get(subject.key)
                raise Conflict(
                    f"a backup of {name} is under way ({doing.text if doing else 'starting'}): wait for it, "
                    f"or end it with shoal volume cancel {shlex.quote(name)}"
                )
            if subject.service is None:
                state = schedule.with_digests(view, state, view.all(Secret))
            actions.append(BACKUPS.put(view, subject.key, schedule.requested(state, accepts_new_repository)))
            results[subject.key] = state.results + state.is_wanted
        return Planned(actions, results)

    return await work.store.update_with_retries(plan)


def subjects_to_save(view: View, name: str) -> list[Subject]:
    try:
        return subjects_named(view, name)
    except NotFound:
        check_can_be_saved(view, name)
        raise


def _confirming_recovery(view: View) -> list[Action]:
    recovery = recovery_of(view)
    if recovery is None or recovery.is_confirmed:
        return []
    if recovery.is_rehearsal:
        raise Conflict(
            "this swarm is a rehearsal, and never writes to a repository: "
            "to replace the real swarm, leave this one and restore it without --rehearsal"
        )
    return [RECOVERIES.put(view, RECOVERY_KEY, replace(recovery, is_confirmed=True))]


async def begin_rehearsals(work: DataWork, name: str, node_reference: str) -> dict[str, int]:
    """Ask for the rehearsals of a volume; return like `begin_backups`. One that is under way begins again."""

    def plan(view: View) -> Planned[dict[str, int]]:
        actions, results, now_ns = [], {}, work.clock.now_ns()
        chosen_id = find_node(view, node_reference).id if node_reference else ""
        for subject in subjects_to_save(view, name):
            if subject.service is None:
                raise InvalidArgument("rehearse the swarm's state on a spare host: shoal swarm restore --rehearsal")
            node = rehearsals.rehearsal_node(view, Homes(view), subject, chosen_id)
            if (obstacle := rehearsals.rehearsal_obstacle(subject, node)) or node is None:
                raise Conflict(f"cannot rehearse the restore of {name}: {obstacle}")
            state = BACKUPS.get(view, subject.key) or schedule.taken_over(view, subject, (), now_ns)
            wanted = replace(state.rehearsal, is_wanted=True, node_id=node.id, last_due_ns=now_ns)
            actions.append(BACKUPS.put(view, subject.key, replace(state, rehearsal=wanted)))
            results[subject.key] = wanted.results
        return Planned(actions, results)

    return await work.store.update_with_retries(plan)


async def cancel_work(work: DataWork, name: str) -> None:
    """End the move or the restore of a volume; without one, its backups and rehearsals."""

    def plan(view: View) -> Planned[None]:
        actions, now_ns = [], work.clock.now_ns()
        for subject in (each for each in subjects(view) if each.is_named(name)):
            state = BACKUPS.get(view, subject.key)
            if state is not None and (ended := schedule.cancelled(state, now_ns)) != state:
                actions.append(BACKUPS.put(view, subject.key, ended))
        if not actions:
            raise NotFound(f"volume {name} is neither being moved nor restored, backed up or rehearsed")
        return Planned(actions, None)

    if conflicting_move(work.store.view, (name,), ()) is None:
        # Which volumes a restore replaces is only known once it has opened its repository, which takes seconds.
        for is_settled in tuple(work.preparing_restores):
            await is_settled.wait()
    if conflicting_move(work.store.view, (name,), ()) is not None:
        await cancel_move(work, name)
    else:
        await work.store.update_with_retries(plan)
