"""Manages the tasks of this node: receives assignments, keeps a runner per task, stores and reports their status."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Coroutine, Iterable

import structlog

from shoal.agent.database import TaskDatabase, TaskRecord
from shoal.agent.node_parts import NodeParts
from shoal.agent.runner import TaskRunner
from shoal.core.dispatch.session_pace import report_delay_factor
from shoal.core.pruning.protected import NodeTasks
from shoal.core.services.data_sources import reported_volumes
from shoal.core.services.shared_storage import reported_shared_volumes
from shoal.core.tasks.container_config import NODE_ID_LABEL, TASK_NAME_LABEL
from shoal.core.tasks.state_machine import MESSAGES
from shoal.core.tasks.stop_order import needed_names, stop_rounds
from shoal.errors import ShoalError
from shoal.lib.backoff import Backoff
from shoal.lib.supervise import cancel_and_wait, gather, supervise
from shoal.model.base import replace
from shoal.model.containers.container import TASK_ID_LABEL
from shoal.model.messages import Assignments, ReportStatus, TaskReport
from shoal.model.objects import Revision, Task, TaskStatus, revision_id
from shoal.model.states import TaskState

_log = structlog.get_logger(__name__)

MAX_CONCURRENT_REMOVALS = 4
REPORT_BURST_SECONDS = 0.005
MAX_RESUME_SECONDS = 2.0
# a stalled disk or kernel must not keep a task from being replaced
MAX_RELEASE_SECONDS = 1.0


class Worker:
    """Runs what was assigned to this node, also without a manager."""

    def __init__(
        self, parts: NodeParts, database: TaskDatabase, report_burst_seconds: float = REPORT_BURST_SECONDS
    ) -> None:
        self._report_burst_seconds = report_burst_seconds
        self._parts = parts
        self._database = database
        self._runners: dict[str, TaskRunner] = {}
        self._running: dict[str, asyncio.Task[None]] = {}
        self._removing: set[asyncio.Task[None]] = set()
        self._removal_lock = asyncio.Semaphore(MAX_CONCURRENT_REMOVALS)
        self._revisions: dict[str, Revision] = {}
        self._unreported: dict[str, TaskStatus] = {}
        self._in_flight: dict[str, TaskStatus] = {}
        self._report_sequence = 0
        self._report_wake = asyncio.Event()
        self._is_stopped = False
        self._has_assignments = asyncio.Event()
        self.stamps = parts.stamps
        self._stamping: list[asyncio.Task[None]] = []

    def start(self, may_be_copy: bool = False) -> None:
        """Resume the tasks this node had when the daemon stopped.

        On a host that `may_be_copy` of another, those that hadn't started wait until a manager has assigned tasks.
        """
        for record in self._database.load():
            self._revisions[record.revision.id] = record.revision
            self._begin(record.task, record.revision, may_be_copy and record.task.status.state < TaskState.RUNNING)
        self._stamping = [asyncio.create_task(supervise("stamps", self.stamps.run), name="stamps")]

    async def stop(self) -> None:
        """Stop managing the tasks; their containers keep running."""
        self._is_stopped = True
        await cancel_and_wait(*self._running.values(), *self._removing, *self._stamping)
        self._running.clear()

    async def drain(self) -> None:
        """Wait until the running tasks have finished their connections, each at most for its own limit."""
        running = [runner for runner in self._runners.values() if runner.status.state == TaskState.RUNNING]
        await gather(*(runner.drain() for runner in running))

    async def stop_dependents(self) -> None:
        """Stop the containers that depend on others of this node, in the reverse order of `depends_on`."""
        running = [runner for runner in self._runners.values() if runner.status.state == TaskState.RUNNING]
        labels = {runner.revision.spec.name: runner.revision.spec.labels for runner in running}
        needed = {name: needed_names(own, lambda name: labels.get(name, {})) for name, own in labels.items()}
        for names in stop_rounds(labels, lambda name: labels.get(name, {})):
            dependents = {name for name in names if needed[name] & labels.keys()}
            statuses = (runner.status.container for runner in running if runner.revision.spec.name in dependents)
            # one that fails is tried again with all the others
            stops = (self._parts.engine.stop(status.container_id) for status in statuses if status is not None)
            await asyncio.gather(*stops, return_exceptions=True)

    async def ended_tasks(self) -> tuple[TaskReport, ...]:
        """Return the tasks that are wanted but have ended, be it in a reboot, or aren't ready."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(MAX_RESUME_SECONDS):
                while any(runner.has_unreported_end for runner in self._runners.values()):
                    self._report_wake.clear()
                    await self._report_wake.wait()
        return tuple(
            TaskReport(task_id=task_id, status=runner.status)
            for task_id, runner in self._runners.items()
            if runner.task.is_wanted and (runner.status.state.is_terminal or runner.status.unready_because)
        )

    def runner(self, task_id: str) -> TaskRunner | None:
        """Return the runner of a task, None if the node does not have it."""
        return self._runners.get(task_id)

    def tasks(self) -> NodeTasks:
        """Return the tasks of this node, including those that have ended."""
        return {task_id: (runner.task, runner.revision) for task_id, runner in self._runners.items()}

    def revisions(self) -> tuple[Revision, ...]:
        """Return the revisions of this node's tasks, and of those that it expects."""
        return (*self._revisions.values(), *(runner.revision for runner in self._runners.values()))

    def tasks_with_revisions(self) -> list[tuple[Task, Revision]]:
        return [(runner.task, runner.revision) for runner in self._runners.values()]

    def volumes(self) -> tuple[str, ...] | None:
        """Return the volumes that this node reports."""
        return reported_volumes(self._parts.engine.volumes.local())

    def shared_volumes(self) -> dict[str, str] | None:
        return reported_shared_volumes(self._parts.engine.volumes.known())

    def handle_policy(self, allowed: tuple[str, ...] | None) -> None:
        """Store what the swarm allows services to do."""
        self._parts.policy.handle(allowed)

    async def prefetch(self, revision: Revision) -> None:
        await self._parts.images.prefetch(revision)

    async def pull_ahead(self, revision: Revision) -> TaskStatus | None:
        """Pull the image for upcoming tasks; return the status of a task if that is impossible."""
        try:
            await self._parts.images.find(revision)
        except ShoalError as error:
            now_ns = self._parts.clock.now_ns()
            refused = MESSAGES[TaskState.PREPARING]
            return TaskStatus(state=TaskState.REJECTED, timestamp_ns=now_ns, message=refused, err=error.message)
        return None

    def handle(self, assignments: Assignments) -> None:
        """Take assignments from a manager."""
        if self._is_stopped:
            return
        self._has_assignments.set()
        self._parts.payloads.handle(assignments)
        for revision in assignments.revisions:
            self._store_revision(revision)
        for task in assignments.tasks:
            runner = self._runners.get(task.id)
            if runner is not None:
                self._change(runner, task)
            elif task.status.state.is_terminal:
                # It has ended here, and this node has already deleted it, so there is nothing to run.
                continue
            else:
                self._begin(task, self._revisions[revision_id(task.service_id, task.spec_version)])
        removed = set(assignments.removed_task_ids)
        if assignments.complete:
            removed |= set(self._runners) - {task.id for task in assignments.tasks}
        for task_id in removed:
            self._forget(task_id)
        for id_ in assignments.removed_revision_ids:
            self._revisions.pop(id_, None)
        if assignments.complete:
            self._remove_strays()

    def _store_revision(self, revision: Revision) -> None:
        """A known revision may have gained a kept volume."""
        known = self._revisions.get(revision.id, revision)
        self._revisions[revision.id] = revision
        for runner in self._runners.values() if known != revision else ():
            if runner.revision.id == revision.id:
                runner.revision = revision
                self._database.set(TaskRecord(task=runner.task, revision=revision))

    def end_tasks(self) -> None:
        """Stop all tasks, but keep their containers and anonymous volumes."""
        for runner in self._runners.values():
            if runner.task.is_wanted:
                self._change(runner, replace(runner.task, desired_state=TaskState.SHUTDOWN))
        self._has_assignments.set()

    def _change(self, runner: TaskRunner, task: Task) -> None:
        runner.follow(task)
        runner.desire(task.desired_state)
        if task.is_leaving:
            runner.expect_stop()
        # after a restart of the daemon, a successor must still find this task stopping
        self._database.set(TaskRecord(task=runner.task, revision=runner.revision))

    def _remove_strays(self) -> None:
        """Remove containers of tasks that neither this node nor the manager knows.

        A crash between deleting a task's record and its container leaves them.
        """
        for container in self._parts.engine.list():
            labels = container.config.labels
            task_id = labels.get(TASK_ID_LABEL, "")
            if task_id and labels.get(NODE_ID_LABEL) == self._parts.node_id and task_id not in self._known():
                _log.info("removing a stray container", container=container.id, task=task_id)
                name = labels.get(TASK_NAME_LABEL, container.config.name)
                self._parts.stopping.add(name)
                self._start_removal(self._remove_stray(container.id, task_id, name), task_id)

    def _known(self) -> set[str]:
        return set(self._runners) | {removal.get_name().removeprefix("remove ") for removal in self._removing}

    async def _remove_stray(self, container_id: str, task_id: str, name: str) -> None:
        try:
            await self._parts.engine.remove(container_id, force=True)
        finally:
            self._parts.stopping.discard(name)
        await self._parts.network.detach(task_id)

    def _begin(self, task: Task, revision: Revision, is_held: bool = False) -> None:
        if task.status.state < TaskState.ASSIGNED:
            task = replace(task, status=replace(task.status, state=TaskState.ASSIGNED))
        runner = TaskRunner(self._parts, task, revision, self._status_changed, self._database.written)
        self._runners[task.id] = runner
        run = self._run_once_assigned(runner) if is_held and not runner.has_unreported_end else runner.run()
        self._running[task.id] = asyncio.create_task(run, name=f"task {task.id}")
        self._running[task.id].add_done_callback(_log_failure)
        self._database.set(TaskRecord(task=task, revision=revision))
        self._report(task)

    async def _run_once_assigned(self, runner: TaskRunner) -> None:
        await self._has_assignments.wait()
        await runner.run()

    def _forget(self, task_id: str) -> None:
        runner = self._runners.pop(task_id, None)
        if runner is None:
            return
        running = self._running.pop(task_id, None)
        self._unreported.pop(task_id, None)
        self._change(runner, replace(runner.task, desired_state=TaskState.REMOVE))
        self._start_removal(self._remove(runner, running), task_id)

    def _start_removal(self, work: Coroutine[None, None, None], task_id: str) -> None:
        removal = asyncio.create_task(work, name=f"remove {task_id}")
        self._removing.add(removal)
        removal.add_done_callback(self._removing.discard)
        removal.add_done_callback(_log_failure)

    async def _remove(self, runner: TaskRunner, running: asyncio.Task[None] | None) -> None:
        """Wait until a task has stopped, then delete it; retried until it succeeds."""
        if running is not None:
            await asyncio.wait({running})
        backoff = Backoff()
        while True:
            try:
                async with self._removal_lock:
                    await runner.remove()
                break
            except Exception:
                delay = backoff.next_delay_seconds()
                _log.exception("could not remove a task, will retry", task=runner.task.id, retry_seconds=delay)
                await asyncio.sleep(delay)
        self._database.forget(runner.task.id)

    # -- reports

    def _status_changed(self, task: Task) -> None:
        if task.id in self._runners:
            runner = self._runners[task.id]
            self._database.set(TaskRecord(task=task, revision=runner.revision))
            self._report(task)

    def _report(self, task: Task) -> None:
        self._unreported[task.id] = task.status
        self._report_wake.set()

    def report_all(self) -> None:
        """Report every task again: a new session has begun, and the last one's pending report may be lost."""
        self._in_flight.clear()
        for runner in self._runners.values():
            self._report(runner.task)

    async def next_report(self) -> ReportStatus:
        """Return the next report when there is something to report and no other report is pending.

        Changes made while a report is pending go, in their latest form, into the next one.
        """
        while True:
            while not self._unreported or self._in_flight:
                self._report_wake.clear()
                await self._report_wake.wait()
            # Tasks change in bursts: what changes in this moment shares a report, and so an entry of the log.
            starting = sum(runner.status.state < TaskState.RUNNING for runner in self._runners.values())
            await asyncio.sleep(self._report_burst_seconds * report_delay_factor(starting))
            if self._unreported and not self._in_flight:
                break
        self._in_flight, self._unreported = self._unreported, {}
        self._report_sequence += 1
        reports = tuple(TaskReport(task_id=id_, status=status) for id_, status in self._in_flight.items())
        report = ReportStatus(sequence=self._report_sequence, reports=reports)
        await self._until_released(each.task_id for each in reports if each.status.state.is_terminal)
        return report

    async def _until_released(self, task_ids: Iterable[str]) -> None:
        """Wait until ended tasks have left their networks: the leader gives their addresses away at once."""
        runs = [run for task_id in task_ids if (run := self._running.get(task_id)) and not run.done()]
        if runs:
            await asyncio.wait(runs, timeout=MAX_RELEASE_SECONDS)

    def acknowledge(self, sequence: int) -> None:
        """Note that the manager has stored the report with this number."""
        if sequence >= self._report_sequence:
            self._in_flight.clear()
            self._report_wake.set()


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        _log.error("a task's runner failed", part=task.get_name(), exc_info=error)
