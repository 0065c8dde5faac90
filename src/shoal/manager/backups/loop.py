"""The leader's loop for backups and rehearsals: marks those that are due, and has the nodes make them."""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Hashable, Sequence
from functools import partial
from typing import NamedTuple

import structlog

from shoal.core.confinement import Confinement
from shoal.core.data.backups import schedule
from shoal.core.data.backups.client_jobs import awaited_job
from shoal.core.data.backups.known_repositories import address_key
from shoal.core.data.backups.origins import saving_id
from shoal.core.data.backups.readiness import (
    Readiness,
    folders_of,
    omissions_text,
    pausing_for_backup,
    readiness,
    stopping_for_backup,
    unsuitable_folders,
)
from shoal.core.data.backups.rehearsals import keeps_old_snapshots
from shoal.core.data.backups.repository import password_warning
from shoal.core.data.backups.retention import former_names, options_to_forget
from shoal.core.data.backups.subject import Subject
from shoal.core.data.backups.subjects import find_repository, subjects
from shoal.core.data.copies.damage import sources_with_accepted_damage
from shoal.core.settings.service import BACKUP_REPOSITORY
from shoal.errors import Conflict, OutOfSequence, ShoalError
from shoal.lib.locks import NamedLocks
from shoal.lib.units import SECOND_NS
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.backups.rehearsals import Rehearsals
from shoal.manager.backups.repositories import Repositories
from shoal.manager.backups.results import RETRY_SECONDS, store_result, with_reconnections
from shoal.manager.control.sightings import look_at_data
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.volumes.nodes import request_of_node, stream_to, survey_folders
from shoal.manager.volumes.work import DataWork
from shoal.model.actions import Action
from shoal.model.backups import BACKUPS, LIVE, BackupState, Snapshot
from shoal.model.base import replace
from shoal.model.objects import Secret, Service, Task
from shoal.model.volumes import calls
from shoal.model.volumes.moves import MOVES, Progress
from shoal.rpc.relay import expect
from shoal.store.apply import Change
from shoal.store.feed import of_services
from shoal.store.store import Planned
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# for a task to start, or a move or an update to end
MAX_WAIT_SECONDS = 600.0
# scheduled backups of files: when all are due at once, a small host has no memory for a restic each
MAX_COPIES_PER_NODE = 3


class _Saved(NamedTuple):
    subject: Subject
    snapshots: tuple[Snapshot, ...]
    address: str
    repository_id: str
    warning: str
    is_incomplete: bool


class Backups:
    """The backups of different services run side by side."""

    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self._repositories = Repositories(work)
        self._rehearsals = Rehearsals(work, self._repositories)
        self._locks = NamedLocks()
        self._copies: defaultdict[str, asyncio.Semaphore] = defaultdict(lambda: asyncio.Semaphore(MAX_COPIES_PER_NODE))
        # removals of old snapshots that wait for their repository, by the keys of their slots
        self._postponed: dict[str, Work] = {}
        self.loop = Reconciler(
            "backups",
            work.store,
            work.clock,
            ("record", "service", "cluster", "secret", "task"),
            only=lambda change: _matters(work.store.view, change),
            plan=all_at_once(_plan),
            services_planned=lambda view: view.count(Service),
            background=BackgroundWork(self._wanted),
        )

    def _wanted(self, view: View) -> dict[Hashable, Work]:
        wanted: dict[Hashable, Work] = {each: each for each in self._postponed.values()}
        for key, state in BACKUPS.all(view).items():
            if state.is_wanted:
                wanted[key, state.results] = partial(self._make, key, state)
            if state.rehearsal.is_wanted:
                wanted[key, state.rehearsal] = partial(self._rehearsals.make, key, state.rehearsal)
        return wanted

    async def _make(self, key: str, wanted: BackupState) -> None:
        """Make a backup, and store its result."""
        saved, error = None, ""
        try:
            saved = await with_reconnections(lambda: self._attempt(key, wanted))
        except ShoalError as failure:
            error = failure.message
        finally:
            self._work.progress.pop(key, None)
        _log.info("backup saved" if saved else "backup failed", subject=key, remark=saved.warning if saved else error)

        def plan(view: View) -> Sequence[Action]:
            state, now_ns = BACKUPS.get(view, key), self._work.clock.now_ns()
            if state is None or not state.is_wanted or state.results != wanted.results:
                return ()
            if saved is None:
                return [BACKUPS.put(view, key, schedule.failed(state, error, now_ns))]
            state = schedule.in_repository(state, saved.address, saved.repository_id)
            state = replace(state, is_incomplete=saved.is_incomplete)
            return schedule.plan_success(view, saved.subject, state, saved.snapshots, saved.warning, now_ns)

        await store_result(self._work, plan)

    async def _attempt(self, key: str, state: BackupState) -> _Saved:
        """Raises ShoalError."""
        while True:
            await self._await_jobs(key)
            await self._give_way_to_request(key)
            subject, ready = await self._await_readiness(key)
            node_id, settings = ready.node_id, subject.settings
            described = find_repository(self._store.view, settings.repository)
            async with (
                self._locked(subject, node_id, state),
                self._repositories.opened(described, node_id, state, subject.backup_command) as (repository, opened),
            ):
                names = subject.names
                paths = folders_of(self._store.view, subject).values()
                folders = await survey_folders(
                    self._work, node_id, paths, with_sizes=True, allows_files=not settings.command
                )
                if ready.consistency == LIVE:
                    await look_at_data(self._store, partial(request_of_node, self._work), names, is_thorough=True)
                subject, ready = self._readiness(key)
                if (ready.node_id, subject.settings, subject.names) != (node_id, settings, names):
                    continue
                # a job that was due at the same time may have begun only now
                if self._awaited_job(key):
                    continue
                try:
                    await self._store.update(partial(pausing_for_backup, subject=subject, node_id=node_id, state=state))
                except OutOfSequence:
                    continue
                unsuitable = unsuitable_folders(self._store.view, subject, state, folders, repository.address)
                subject = replace(subject, volumes=tuple(name for name in subject.volumes if name not in unsuitable))
                wanted = subject.snapshots(self._work.ids.new())
                call = calls.SaveSnapshots(
                    repository=replace(repository, passwords=(opened.password,)),
                    swarm_id=saving_id(self._store.view),
                    wanted=tuple(replace(each, run_size=len(wanted)) for each in wanted),
                    consistency=ready.consistency,
                    stop_seconds=ready.stop_ns / SECOND_NS,
                    task_id=ready.task_id,
                    command=settings.command,
                    unchecked=sources_with_accepted_damage(self._store.view, names, node_id),
                )
                found = await self._save(subject, node_id, call)
                if found is None:
                    continue
            warning = await self._apply_retention(subject, node_id, call)
            warning = warning or password_warning(repository, call.repository.password)
            warning = "; ".join(
                filter(None, (omissions_text(self._store.view, subject, unsuitable), found.warning, warning))
            )
            return _Saved(
                subject, found.snapshots, address_key(repository), opened.id, warning, bool(unsuitable or found.warning)
            )

    @contextlib.asynccontextmanager
    async def _locked(self, subject: Subject, node_id: str, state: BackupState) -> AsyncIterator[None]:
        """Let the members of a cluster be away one at a time, and one backup at a time hold a volume still."""
        async with contextlib.AsyncExitStack() as stack:
            if subject.service is not None and not subject.settings.command:
                self._report(subject.key, "waiting: another backup of its service, volumes or node is under way")
                for name in (f"service {subject.name}", *sorted(f"{node_id} {each}" for each in subject.volumes)):
                    await stack.enter_async_context(self._locks[name])
                if not state.is_by_hand:
                    await stack.enter_async_context(self._copies[node_id])
            self._report(subject.key, "opening the repository")
            yield

    def _subject_and_state(self, key: str) -> tuple[Subject, BackupState]:
        view = self._store.view
        # the plan reports the errors of other services
        subject = next((each for each in subjects(view, Confinement()) if each.key == key), None)
        state: BackupState | None = BACKUPS.get(view, key)
        if subject is None or state is None:
            raise Conflict("it is no longer backed up")
        return subject, state

    def _readiness(self, key: str) -> tuple[Subject, Readiness]:
        view, source = self._store.view, self._work.state_source
        subject, state = self._subject_and_state(key)
        if subject.service is not None:
            return subject, readiness(view, subject, subject.service, state)
        if source is None or self._work.dispatcher.session_of(source.node_id) is None:
            return subject, Readiness(waits_for="the leader's own node is not connected")
        return subject, Readiness(node_id=source.node_id)

    def _awaited_job(self, key: str) -> str:
        subject, state = self._subject_and_state(key)
        return awaited_job(self._store.view, subject, state, self._work.clock.now_ns())

    async def _await_jobs(self, key: str) -> None:
        follower = self._store.follow("task", "record")
        while name := self._awaited_job(key):
            self._report(key, f"waiting: job {name} is running")
            await follower.wait(RETRY_SECONDS)

    async def _give_way_to_request(self, key: str) -> None:
        """Otherwise both backups would restart the service. Raises Conflict if this one has ended."""

        def plan(view: View) -> Planned[bool]:
            state = BACKUPS.get(view, key)
            if state is None or not state.is_queued:
                return Planned([], False)
            return Planned([BACKUPS.put(view, key, schedule.superseded(state))], True)

        if plan(self._store.view).value and await self._store.update_with_retries(plan):
            raise Conflict("a backup by hand takes its place")

    async def _await_readiness(self, key: str) -> tuple[Subject, Readiness]:
        follower, reason = self._store.follow("task", "node", "service", "record"), ""
        try:
            async with asyncio.timeout(MAX_WAIT_SECONDS):
                while True:
                    subject, ready = self._readiness(key)
                    # after an election, the store calls a node ready before it has found the new leader
                    is_connected = self._work.dispatcher.session_of(ready.node_id) is not None
                    if not (reason := ready.waits_for or ("" if is_connected else "its node is not connected")):
                        return subject, ready
                    self._report(key, f"waiting: {reason}")
                    await follower.wait(RETRY_SECONDS)
        except TimeoutError:
            raise Conflict(f"after {MAX_WAIT_SECONDS / 60:g} minutes, {reason}") from None

    async def _save(self, subject: Subject, node_id: str, call: calls.SaveSnapshots) -> calls.SnapshotsFound | None:
        """Return None if a job has begun during the first copy. The service isn't stopped under it."""
        work = self._work
        if subject.service is None and work.state_source is not None:
            pieces = await work.state_source.seal(call.repository.password)
            call = replace(call, content=b"".join([piece async for piece in pieces]))
        # the state's passphrase is saved with it unless workers are admitted, so that must not change meanwhile
        no_admission = work.adding_passwords[address_key(call.repository)] if call.content else contextlib.nullcontext()
        async with no_admission, stream_to(work, node_id) as end:
            await end.send(call)
            while isinstance(frame := await end.receive(), calls.StopWanted | calls.Working):
                if isinstance(frame, calls.Working):
                    work.progress[subject.key] = frame.progress
                    continue
                if self._awaited_job(subject.key):
                    return None
                await self._store.update_with_retries(
                    lambda view: Planned(
                        stopping_for_backup(view, subject, node_id, work.ids.new, self._store.clock.now_ns()), None
                    )
                )
            return expect(frame, calls.SnapshotsFound)

    async def _apply_retention(self, subject: Subject, node_id: str, saved: calls.SaveSnapshots) -> str:
        """Remove old snapshots now, or once others are done with the repository; return a warning."""
        key, keep = subject.key, options_to_forget(self._store.view, subject)
        call = calls.ForgetSnapshots(
            repository=saved.repository,
            swarm_id=saved.swarm_id,
            saved=saved.wanted,
            keep=keep,
            former_names=former_names(self._store.view, subject),
        )
        if key not in self._postponed and self._repositories.is_idle(saved.repository):
            self._report(key, "removing old snapshots")
            return await self._forget(key, node_id, call)
        self._postponed[key] = partial(self._forget_later, key, node_id, call)
        self.loop.wake()
        return ""

    async def _forget_later(self, key: str, node_id: str, call: calls.ForgetSnapshots) -> None:
        this = self._postponed.get(key)
        warning = await self._forget(key, node_id, call)

        def plan(view: View) -> Sequence[Action]:
            state = BACKUPS.get(view, key)
            return [BACKUPS.put(view, key, replace(state, warning=warning))] if state and warning else ()

        await store_result(self._work, plan)
        self._postponed = {slot: work for slot, work in self._postponed.items() if work is not this}

    async def _forget(self, key: str, node_id: str, call: calls.ForgetSnapshots) -> str:
        """Remove old snapshots, unless a restore may need them; return a warning if that fails."""
        async with self._repositories.alone(call.repository):
            state = BACKUPS.get(self._store.view, key)
            if state is None or any(
                move.is_restore and not move.has_ended for move in MOVES.all(self._store.view).values()
            ):
                return ""
            if keeps_old_snapshots(state):
                return ""
            try:
                await request_of_node(self._work, node_id, call)
            except ShoalError as error:
                return f"old snapshots were not removed: {error.message}"
        return ""

    def _report(self, key: str, text: str) -> None:
        self._work.progress[key] = Progress(text=text)


def _plan(view: View, now_ns: int) -> ReconcileResult:
    confinement = Confinement()
    plan = schedule.plan_backups(view, now_ns, view.all(Secret), confinement)
    return ReconcileResult(actions=plan.actions, wake_at_ns=plan.wake_at_ns, errors=confinement.errors)


def _may_have_backups(service: Service) -> bool:
    container = service.spec.task_template.container_spec
    return BACKUP_REPOSITORY.is_set(service.spec.labels) or bool(container and container.mounts)


def _matters(view: View, change: Change) -> bool:
    if change.kind == "service":
        # a backup of the swarm's state follows changes of any service
        cluster = view.cluster()
        return bool(cluster and BACKUP_REPOSITORY.is_set(cluster.spec.labels)) or of_services(_may_have_backups)(change)
    return change.kind != "task" or (isinstance(change.new, Task) and bool(change.new.data_notice))
