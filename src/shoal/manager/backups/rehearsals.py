"""Has a node rehearse the restore of a slot, and stores the result."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

import structlog

from shoal.core.data.backups import rehearsals
from shoal.core.data.backups.origins import in_order_of_saving, saving_id
from shoal.core.data.backups.saved_data import plan_proof
from shoal.core.data.backups.settings import CHECK_FILES
from shoal.core.data.backups.subject import Subject
from shoal.core.data.backups.subjects import find_repository
from shoal.core.data.volumes.homes import Homes
from shoal.errors import Conflict, ShoalError
from shoal.lib.locks import NamedLocks
from shoal.manager.backups.repositories import Repositories
from shoal.manager.backups.results import RETRY_SECONDS, store_result, with_reconnections
from shoal.manager.volumes.nodes import follow_request, request_of_node
from shoal.manager.volumes.scratch_services import subject_of, trial_service
from shoal.manager.volumes.work import DataWork
from shoal.manager.volumes.worker_access import repository_on
from shoal.model.actions import Action
from shoal.model.backups import BACKUPS, Rehearsal, Snapshot
from shoal.model.volumes import calls
from shoal.model.volumes.moves import Progress
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# for a node to find a new leader
CONNECT_SECONDS = 60.0


class _Proof(NamedTuple):
    subject: Subject
    snapshots: tuple[Snapshot, ...]
    outcome: str


class Rehearsals:
    """Scheduled ones run one at a time on each node, since each is a second copy of a service."""

    def __init__(self, work: DataWork, repositories: Repositories) -> None:
        self._work = work
        self._repositories = repositories
        self._locks = NamedLocks()

    async def make(self, key: str, wanted: Rehearsal) -> None:
        proof, error = None, ""
        try:
            proof = await with_reconnections(lambda: self._attempt(key, wanted))
        except ShoalError as failure:
            error = failure.message
        finally:
            self._work.progress.pop(rehearsals.rehearsal_key(key), None)
        outcome = proof.outcome if proof is not None else ""
        _log.info("restore rehearsed" if outcome else "rehearsal failed", subject=key, remark=outcome or error)

        def plan(view: View) -> Sequence[Action]:
            state = BACKUPS.get(view, key)
            if state is None or state.rehearsal != wanted:
                return ()
            now_ns = self._work.clock.now_ns()
            proven = plan_proof(view, proof.subject, proof.snapshots, now_ns) if proof is not None else []
            return [*proven, BACKUPS.put(view, key, rehearsals.rehearsed(state, outcome, error, now_ns))]

        await store_result(self._work, plan)

    async def _attempt(self, key: str, wanted: Rehearsal) -> _Proof:
        work, progress_key = self._work, rehearsals.rehearsal_key(key)
        node_id = await self._await_node(key, wanted)
        work.progress[progress_key] = Progress(text="waiting for its turn")
        async with self._locks[key if wanted.node_id else node_id]:
            repository = find_repository(work.store.view, subject_of(work.store.view, key).settings.repository)
            async with self._repositories.sharing(repository):
                work.progress[progress_key] = Progress(text="opening the repository")
                repository = await repository_on(work, node_id, repository)
                found = await request_of_node(work, node_id, calls.ListSnapshots(repository=repository))
                view = work.store.view
                subject = subject_of(view, key)
                needed = rehearsals.needed_service(view, subject)
                call = calls.RehearseRestore(
                    repository=repository,
                    snapshots=rehearsals.newest_run(
                        in_order_of_saving(view, found.snapshots), subject, saving_id(view)
                    ),
                    volumes=subject.volumes,
                    service=None
                    if subject.settings.check == CHECK_FILES or needed
                    else trial_service(view, subject, work.ids.new()),
                )
                outcome = (await follow_request(work, node_id, call, progress_key)).outcome
                if needed:
                    outcome += f"; the service was not started, since it needs {needed}"
                return _Proof(subject, call.snapshots, outcome)

    async def _await_node(self, key: str, wanted: Rehearsal) -> str:
        work = self._work
        deadline = work.clock.monotonic() + CONNECT_SECONDS
        while True:
            view = work.store.view
            subject = subject_of(view, key)
            node = rehearsals.rehearsal_node(view, Homes(view), subject, wanted.node_id)
            if (obstacle := rehearsals.rehearsal_obstacle(subject, node)) or node is None:
                raise Conflict(obstacle)
            if work.dispatcher.session_of(node.id) is not None or work.clock.monotonic() >= deadline:
                return node.id
            await asyncio.sleep(RETRY_SECONDS)
