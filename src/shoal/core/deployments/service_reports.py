"""Says how one service of a deployment stands. A rollout has the last word; without one, the tasks are judged here."""

from __future__ import annotations

from collections import Counter
from enum import StrEnum

from shoal.core.orchestrate.phase import FINISHED, HALTED, UNDER_WAY, is_rollback, phase_of
from shoal.core.orchestrate.ports.route_ports import routed_revisions
from shoal.core.orchestrate.rollout_requests import present_tasks
from shoal.core.orchestrate.slots import age_key, is_dirty, is_node_gone
from shoal.core.orchestrate.trial import has_failed, has_succeeded, judge
from shoal.core.services.data_sources import runs_once
from shoal.core.services.defaults import is_job, is_replicated, update_config, wanted_replicas
from shoal.core.services.run_history import runs_text
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import HTTPS_PORT, PROMOTE_AFTER
from shoal.core.tasks.listening import WAITING_MESSAGE, unopened_ports, waiting_message
from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.objects import Service, Task, node_name
from shoal.model.states import Phase, TaskState, Verdict

# a first task may well crash until its database answers
MAX_CRASHES = 3


class Condition(StrEnum):
    PASSED = "passed"
    # something has a deadline of its own, or needs none
    BUSY = "busy"
    AWAITING_PROMOTION = "awaiting-promotion"
    # these two fail at the progress deadline
    STARTING = "starting"
    QUEUED = "queued"
    # this fails once no other service is on its way
    CRASHING = "crashing"
    FAILED = "failed"


class ServiceReport(Struct):
    """`task_id`: the task whose log says more. `moved_at_ns`: when a task last got further, other than by a restart."""

    name: str
    condition: Condition
    text: str
    task_id: str = ""
    moved_at_ns: int = 0


class ServiceReporter:
    """Looks at a service. `since_ns`: what happened before is no evidence. `is_awaited`: others need it to complete."""

    def __init__(self, view: SwarmView, service: Service, since_ns: int, now_ns: int, *, is_awaited: bool) -> None:
        self._view, self._service, self._since_ns, self._now_ns = view, service, since_ns, now_ns
        self._must_complete = is_awaited or is_job(service.spec)
        self._routed = routed_revisions(view, service)
        iteration = service.job_status.iteration if service.job_status else None
        tasks = (each for each in view.tasks_of_service(service.id) if each.job_iteration == iteration)
        self._tasks = sorted(tasks, key=age_key)
        self._recent = [each for each in self._tasks if each.meta.created_at_ns >= since_ns]
        self._present = list(present_tasks(service, self._tasks, {node.id: node for node in view.nodes()}))
        self._current = [each for each in self._present if not each.withheld and not self._is_outdated(each)]

    def report(self, *, expects_rollback: bool) -> ServiceReport:
        service, status, phase = self._service, self._service.update_status, phase_of(self._service)
        if has_scheduled_runs(service.spec) or service.ran_elsewhere:
            return self._as(Condition.PASSED, runs_text(self._view, service, self._now_ns))
        if status is None:
            return self._by_tasks(is_monitored=False)
        is_own = status.started_at_ns >= self._since_ns
        if phase == Phase.AWAITING_PROMOTION:
            is_timed = PROMOTE_AFTER.of(service.spec.labels)
            return self._as(Condition.BUSY if is_timed else Condition.AWAITING_PROMOTION, status.message)
        if phase in HALTED or (is_own and is_rollback(service) and not expects_rollback):
            return self._failed_update(f"rolled back {status.cause}" if status.cause else status.message)
        if phase in UNDER_WAY:
            return self._as(Condition.BUSY, self._progress_text())
        return self._by_tasks(is_monitored=is_own and phase in FINISHED)

    def outage(self) -> str:
        """Return why no task works although one should, of whichever release; empty if one does."""
        spec = self._service.spec
        is_meant_to_run = not (self._must_complete or runs_once(spec) or has_scheduled_runs(spec))
        # a task that keeps crashing runs now and then
        works = any(self._has_passed(each, is_monitored=not each.failures_before) for each in self._present)
        if works or not is_meant_to_run or not self._wanted_count():
            return ""
        crashes = self._crashes()
        is_looping = crashes and any(each.failures_before for each in self._present)
        return self._end_text(crashes[-1]) if is_looping else self._progress_text()

    def _failed_update(self, reason: str) -> ServiceReport:
        named = next((each for each in self._tasks if each.id in reason), None)
        if named is None:
            return self._as(Condition.FAILED, reason)
        if has_failed(named, self._service.spec):
            return self._as(Condition.FAILED, self._end_text(named), named)
        return self._as(Condition.FAILED, reason.partition(named.id)[2].lstrip(": "), named)

    def _by_tasks(self, *, is_monitored: bool) -> ServiceReport:
        spec = self._service.spec
        # a host that is down fails no deployment, as long as the service works elsewhere
        away = [each for each in self._present if self._waits_for_lost_node(each)]
        passed = [each for each in self._current if self._has_passed(each, is_monitored)]
        if len(passed) >= self._wanted_count() - (len(away) if passed else 0):
            has_ended = passed and all(each.status.state == TaskState.COMPLETE for each in passed)
            return self._as(Condition.PASSED, "completed" if has_ended else self._count_text())
        if given_up := [each for each in self._current if has_failed(each, spec) and not each.is_wanted]:
            return self._as(Condition.FAILED, self._end_text(given_up[-1]), given_up[-1])
        crashes = self._crashes()
        if max(Counter(each.slot or each.node_id for each in crashes).values(), default=0) >= MAX_CRASHES:
            return self._as(Condition.CRASHING, self._end_text(crashes[-1]), crashes[-1])
        behind = [each for each in self._current if each not in passed]
        return self._as(self._condition_of(behind), self._progress_text(), next(iter(behind), None))

    def _crashes(self) -> list[Task]:
        return [each for each in self._recent if has_failed(each, self._service.spec) and not self._is_outdated(each)]

    def _condition_of(self, behind: list[Task]) -> Condition:
        if self._must_complete and any(each.status.state == TaskState.RUNNING for each in behind):
            return Condition.BUSY
        is_placed = any(each.status.state >= TaskState.ASSIGNED for each in behind)
        return Condition.STARTING if is_placed else Condition.QUEUED

    def _wanted_count(self) -> int:
        spec = self._service.spec
        if is_replicated(spec):
            return wanted_replicas(self._service)
        if spec.mode.replicated_job is not None:
            return spec.mode.replicated_job.total_completions or 0
        return max(len({each.node_id for each in self._present}), 1)

    def _is_outdated(self, task: Task) -> bool:
        return is_dirty(task, self._service, self._view.revision_of, self._view.node(task.node_id))

    def _waits_for_lost_node(self, task: Task) -> bool:
        return not task.node_id and bool(task.awaited_node_id) and is_node_gone(self._view.node(task.awaited_node_id))

    def _works(self, task: Task) -> bool:
        serves = task.is_ready and not self._must_complete and not unopened_ports(task, self._routed(task).spec)
        return serves or has_succeeded(task, self._service.spec)

    def _has_passed(self, task: Task, is_monitored: bool) -> bool:
        spec = self._service.spec
        monitor_ns = 0 if is_monitored else update_config(spec, rollback=False).monitor
        verdict = judge(task, spec, self._view.node(task.node_id), monitor_ns, self._now_ns)
        return verdict == Verdict.PASSED and self._works(task)

    def _count_text(self) -> str:
        return f"{sum(map(self._works, self._current))} of {self._wanted_count()} running"

    def _progress_text(self) -> str:
        behind = [each for each in self._current if not self._works(each)]
        if obstacle := next(filter(None, map(self._obstacle, behind)), ""):
            return obstacle
        if self._must_complete and any(each.is_ready for each in behind):
            return "running"
        return f"{self._count_text()}, on trial" if len(behind) < len(self._current) else "starting"

    def _obstacle(self, task: Task) -> str:
        status, spec = task.status, self._service.spec
        closed = unopened_ports(task, self._routed(task).spec)
        if closed and status.listening_ports and status.state <= TaskState.RUNNING:
            return f"{waiting_message(closed, status.listening_ports)}: check {HTTPS_PORT}"
        if (task.is_restart or has_failed(task, spec)) and (crashes := self._crashes()):
            return self._end_text(crashes[-1])
        is_deaf = status.message.startswith(WAITING_MESSAGE) or (task.is_ready and not self._must_complete)
        return status.err or status.unready_because or ("not listening yet" if is_deaf else "")

    def _end_text(self, task: Task) -> str:
        code = task.status.container.exit_code if task.status.container else 0
        is_plain_exit = task.status.err in ("", f"task: non-zero exit ({code})")
        what = f"exited with {code}" if is_plain_exit else task.status.err
        return f"{what}, on {node_name(self._view.node(task.node_id), task.node_id)}"

    def _as(self, condition: Condition, text: str, task: Task | None = None) -> ServiceReport:
        moved_at_ns = max((each.status.applied_at_ns for each in self._recent if not each.is_restart), default=0)
        name, task_id = self._service.spec.name, task.id if task else ""
        return ServiceReport(name=name, condition=condition, text=text, task_id=task_id, moved_at_ns=moved_at_ns)
