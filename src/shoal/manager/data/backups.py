"""The leader's loop for backups: marks those that are due, and has the nodes make them."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial

import structlog

from shoal.core.backup import schedule
from shoal.core.backup.readiness import Readiness, readiness, stopping_for_backup
from shoal.core.backup.subjects import Subject, find_repository, subjects
from shoal.errors import Conflict, NotLeader, ShoalError, Unavailable
from shoal.lib.locks import NamedLocks
from shoal.lib.units import SECOND_NS
from shoal.manager.data.crew import Crew
from shoal.manager.data.nodes import expect, request_of_node, stream_to
from shoal.manager.data.work import DataWork
from shoal.manager.lookup import require_cluster
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.data import calls
from shoal.model.data.backups import BACKUPS, BackupState, Snapshot
from shoal.model.data.moves import MOVES, Progress
from shoal.model.objects import Task
from shoal.model.relay import Done
from shoal.store.apply import Change
from shoal.store.view import View

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 1.0
REPLAN_SECONDS = 60.0
# for a task to start, or a move or an update to end
MAX_WAIT_SECONDS = 600.0
# attempts that a lost connection may cut short, as when nodes look for a new leader
MAX_CONNECTIONS = 3


class Backups:
    """One backup at a time uses a repository, so that removing old snapshots never meets a lock of this swarm."""

    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self._repositories = NamedLocks()
        self._wait_seconds = REPLAN_SECONDS

    async def run(self) -> None:
        """Run until cancelled, or until this manager is no longer the leader (NotLeader)."""
        follower, crew = self._store.follow("record", "service", "cluster", "task", only=_matters), Crew("backup")
        try:
            while True:
                try:
                    await self._store.batch(self._plan)
                except NotLeader:
                    raise
                except ShoalError:
                    self._wait_seconds = RETRY_SECONDS
                wanted = {key: state for key, state in BACKUPS.all(self._store.view).items() if state.is_wanted}
                await crew.keep({(key, state.results): partial(self._make, key) for key, state in wanted.items()})
                await follower.wait(self._wait_seconds)
        finally:
            await crew.keep({})

    def _plan(self, view: View) -> Sequence[Action]:
        clock = self._work.clock
        plan = schedule.plan_backups(view, clock.now_ns())
        due_seconds = REPLAN_SECONDS if plan.wake_at_ns is None else clock.seconds_until(plan.wake_at_ns)
        self._wait_seconds = min(max(due_seconds, 0.0), REPLAN_SECONDS)
        return plan.actions

    async def _make(self, key: str) -> None:
        """Make a backup, and store its result."""
        saved: tuple[Snapshot, ...] = ()
        remark = ""
        try:
            for attempt in range(1, MAX_CONNECTIONS + 1):
                try:
                    saved, remark = await self._attempt(key)
                    break
                except ShoalError as error:
                    remark = error.message
                    if not isinstance(error, Unavailable) or attempt == MAX_CONNECTIONS:
                        break
                    await asyncio.sleep(RETRY_SECONDS)
        finally:
            self._work.progress.pop(key, None)
        _log.info("backup saved" if saved else "backup failed", subject=key, remark=remark)

        def plan(view: View) -> Sequence[Action]:
            state, now_ns = BACKUPS.get(view, key), self._work.clock.now_ns()
            if state is None or not state.is_wanted:
                return ()
            ended = (
                schedule.succeeded(state, saved, remark, now_ns) if saved else schedule.failed(state, remark, now_ns)
            )
            return [BACKUPS.put(view, key, ended)]

        while plan(self._store.view):
            try:
                await self._store.update(plan)
                return
            except ShoalError:
                # a lost lead cancels this
                await asyncio.sleep(RETRY_SECONDS)

    async def _attempt(self, key: str) -> tuple[tuple[Snapshot, ...], str]:
        """Return the snapshots, and a warning. Raises ShoalError."""
        while True:
            subject, _ = await self._await_readiness(key)
            repository = find_repository(self._store.view, subject.settings.repository)
            self._report(key, "waiting: another backup uses the repository")
            async with self._repositories[repository.address]:
                subject, ready = self._readiness(key)
                if ready.waits_for:
                    continue
                call = calls.SaveSnapshots(
                    repository=repository,
                    swarm_id=require_cluster(self._store.view).id,
                    wanted=subject.snapshots(self._work.ids.new()),
                    consistency=subject.settings.consistency,
                    stop_seconds=ready.stop_ns / SECOND_NS,
                    task_id=ready.task_id,
                    command=subject.settings.command,
                )
                saved = await self._save(subject, ready.node_id, call)
                return saved, await self._forget(subject, ready.node_id, call)

    def _readiness(self, key: str) -> tuple[Subject, Readiness]:
        view, source = self._store.view, self._work.state_source
        subject = next((each for each in subjects(view) if each.key == key), None)
        state: BackupState | None = BACKUPS.get(view, key)
        if subject is None or state is None:
            raise Conflict("it is no longer backed up")
        if subject.service is not None:
            return subject, readiness(view, subject, subject.service, state)
        if source is None or self._work.dispatcher.session_of(source.node_id) is None:
            return subject, Readiness(waits_for="the leader's own node is not connected")
        return subject, Readiness(node_id=source.node_id)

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

    async def _save(self, subject: Subject, node_id: str, call: calls.SaveSnapshots) -> tuple[Snapshot, ...]:
        work = self._work
        self._report(subject.key, "saving")
        if subject.service is None and work.state_source is not None:
            pieces = await work.state_source.seal(call.repository.password)
            call = replace(call, content=b"".join([piece async for piece in pieces]))
        async with stream_to(work, node_id) as end:
            await end.send(call)
            while isinstance(frame := await end.receive(), calls.StopWanted):
                await self._store.update(
                    lambda view: stopping_for_backup(view, subject, node_id, work.ids.new, self._store.clock.now_ns())
                )
            return expect(frame, calls.SnapshotsFound).snapshots

    async def _forget(self, subject: Subject, node_id: str, saved: calls.SaveSnapshots) -> str:
        """Remove old snapshots, unless a restore may be reading them; return a warning if that fails."""
        if any(move.is_restore and not move.has_ended for move in MOVES.all(self._store.view).values()):
            return ""
        self._report(subject.key, "removing old snapshots")
        call = calls.ForgetSnapshots(
            repository=saved.repository, swarm_id=saved.swarm_id, saved=saved.wanted, keep=subject.settings.keep
        )
        try:
            await request_of_node(self._work, node_id, call, Done)
        except ShoalError as error:
            return f"old snapshots were not removed: {error.message}"
        return ""

    def _report(self, key: str, text: str) -> None:
        self._work.progress[key] = Progress(text=text)


def _matters(change: Change) -> bool:
    return change.kind != "task" or (isinstance(change.new, Task) and bool(change.new.data_notice))
