"""Says how one service of a deployment stands. A rollout has the last word; without one, the tasks are judged here.

For example, an updated service is `BUSY` until its rollout ends, and has `FAILED` if that is rolled back. A new service
has no rollout. It is `QUEUED` until its tasks have nodes, then `STARTING`, and has `PASSED` once they have worked for
the monitoring period. Three crashes in one slot make it `CRASHING`. `verdict.py` combines these reports.
"""

from __future__ import annotations

from enum import StrEnum

from shoal.core.data.standby.leases import awaits_failover, binds
from shoal.core.deployments.crashes import SETTLED_NS, Crashes
from shoal.core.deployments.manual_changes import has_other_release_since
from shoal.core.members.primary import primary_of
from shoal.core.members.quorum import has_majority, has_members
from shoal.core.orchestrate.phase import (
    FINISHED,
    HALTED,
    UNDER_WAY,
    is_rollback,
    is_under_way,
    phase_of,
    stored_rollout,
)
from shoal.core.orchestrate.ports.route_ports import routed_revisions
from shoal.core.orchestrate.rollout_requests import present_tasks
from shoal.core.orchestrate.slots import age_key, has_no_place, is_dirty, is_node_gone, suits, waits_for_lost_node
from shoal.core.orchestrate.trial import has_failed, has_succeeded, judge
from shoal.core.services.defaults import is_job, is_replicated, restart_policy, update_config, wanted_replicas
from shoal.core.services.kinds import has_clients, is_meant_to_end, is_server_only_by_its_past, with_present_kind
from shoal.core.services.run_history import RUNNING, runs_of, runs_text
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import (
    DEPENDS_ON,
    DRAIN,
    HTTPS_PORT,
    PRIMARY,
    PROGRESS_DEADLINE,
    PROMOTE_AFTER,
    drain_time_ns,
)
from shoal.core.tasks.finishing import FINISHING_TEXT, is_finishing
from shoal.core.tasks.listening import (
    IMAGE_PORT,
    missing_ports,
    ports_text,
    resolved,
    rival_ports,
    unopened_ports,
    waiting_message,
)
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.status_causes import awaits_port, has_cause
from shoal.core.tasks.waits import FOR_DAMAGED_DATA, FOR_DEPENDENCY, FOR_MISSING_DATA, wait_of
from shoal.core.view import SwarmView
from shoal.language.stack_labels import STOPPED_LABEL
from shoal.language.texts import span_text
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.objects import Service, Task, node_name
from shoal.model.states import Phase, TaskCause, TaskState, Verdict
from shoal.model.status.finding import listed
from shoal.model.status.waits import WaitKind
from shoal.model.volumes.standby import POOL_LEASES

# right after the change that ends a wait, the task still shows it
RECONSIDER_NS = 2 * SECOND_NS
MAX_CHECK_CHARACTERS = 200
_LASTING_WAITS = (*FOR_DEPENDENCY, *FOR_DAMAGED_DATA, *FOR_MISSING_DATA)


class Condition(StrEnum):
    PASSED = "passed"
    # something has a deadline of its own, or needs none
    BUSY = "busy"
    AWAITING_PROMOTION = "awaiting-promotion"
    # these two fail at the progress deadline
    STARTING = "starting"
    QUEUED = "queued"
    # these three fail once no other service is on its way
    CRASHING = "crashing"
    WAITING_FOR_NODE = "waiting-for-node"
    # it depends on a service that has one of the conditions in `STUCK`
    BLOCKED = "blocked"
    FAILED = "failed"


STUCK = (Condition.CRASHING, Condition.WAITING_FOR_NODE, Condition.BLOCKED, Condition.FAILED)


class ServiceReport(Struct):
    """`task_id`: the task whose log says more. `moved_at_ns`: when a task last got further, other than by a restart."""

    name: str
    condition: Condition
    text: str
    task_id: str = ""
    moved_at_ns: int = 0
    # the service for which its new tasks wait
    dependency: str = ""
    # what a person should know even if it passes
    warning: str = ""


class ServiceReporter:
    """Looks at a service. `since_ns`: what happened before is no evidence. `is_awaited`: others need it to complete."""

    def __init__(
        self, view: SwarmView, service: Service, since_ns: int, now_ns: int, *, is_awaited: bool, written_at_ns: int = 0
    ) -> None:
        """`written_at_ns`: when a deployment began to write its release; 0 if that has left it alone."""
        if not written_at_ns:
            service = with_present_kind(view, service, now_ns)
        self._view, self._service, self._since_ns, self._now_ns = view, service, since_ns, now_ns
        self._must_complete = is_awaited or is_job(service.spec)
        self._routed = routed_revisions(view, service)
        iteration = service.job_status.iteration if service.job_status else None
        tasks = (task for task in view.tasks_of_service(service.id) if task.job_iteration == iteration)
        self._tasks = sorted(tasks, key=age_key)
        self._written_at_ns = written_at_ns or since_ns
        ended = [task for task in self._tasks if task.status.state.is_terminal and not self._is_outdated(task)]
        self._crashes = Crashes(service, ended, since_ns, now_ns)
        # the tasks that stand for their slots, of whichever release
        self._present = list(present_tasks(service, self._tasks, {node.id: node for node in view.nodes()}))
        # those of them that belong to the release which is judged
        self._current = [task for task in self._present if not task.withheld and not self._is_outdated(task)]

    def report(self, *, expects_rollback: bool, may_crash: bool = True, has_worked: bool = True) -> ServiceReport:
        """Return the report on a service that the deployment has written.

        `expects_rollback`: the service is meant to go back. Unless it `may_crash`, one late crash is a failure.
        `has_worked`: its earlier release has passed.
        """
        service, status, phase = self._service, self._service.update_status, phase_of(self._service)
        if has_scheduled_runs(service.spec) or service.ran_elsewhere:
            return self._as(Condition.PASSED, runs_text(self._view, service, self._now_ns))
        if lost := self._lost_run():
            node = node_name(self._view.node(lost.node_id), lost.node_id)
            return self._as(Condition.FAILED, f"its node {node} went down before it had completed")
        if waiting := self._wait_for_lost_node():
            return self._without_node(waiting)
        if guessing := self._guessing_task(has_worked=has_worked):
            ports = ports_text(guessing.status.http_ports)
            return self._as(Condition.FAILED, f"ports {ports} answer HTTP: set {HTTPS_PORT.label} to that of the site")
        is_own = status is not None and status.started_at_ns >= self._since_ns
        if status is not None and phase == Phase.AWAITING_PROMOTION:
            is_timed = PROMOTE_AFTER.of(service.spec.labels)
            condition = Condition.BUSY if is_timed else Condition.AWAITING_PROMOTION
            return self._as(condition, status.message)
        if status is not None and (phase in HALTED or (self._was_rolled_back() and not expects_rollback)):
            return self._failed_update(f"rolled back {status.cause}" if status.cause else status.message)
        must_not_crash = not may_crash or (self._is_successor() and not expects_rollback)
        if must_not_crash and (crashed := self._crashes.late_one(self._written_at_ns, self._wanted_count())):
            return self._as(Condition.FAILED, self._end_text(crashed), crashed)
        if phase in UNDER_WAY and (kept_because := self._held_by_absent_member()):
            return self._as(Condition.WAITING_FOR_NODE, kept_because)
        if status is not None and phase in UNDER_WAY:
            return self._as(Condition.BUSY, self._progress_text())
        if self._crashes.are_too_many(after_trials=True):
            crashed = self._crashes.recent[-1]
            return self._as(Condition.CRASHING, self._end_text(crashed), crashed)
        return self._by_tasks(is_monitored=is_own and phase in FINISHED)

    def report_unwritten(self) -> ServiceReport:
        """Return the report on a service that the deployment has left alone. Its last update is no evidence."""
        if has_scheduled_runs(self._service.spec) or is_under_way(self._service):
            return self.report(expects_rollback=True)
        if waiting := self._wait_for_lost_node():
            return self._without_node(waiting)
        self._current = [task for task in self._present if not task.withheld]
        report = self._by_tasks(is_monitored=False)
        is_looping = self._since_ns and self._crashes.looping_slot_count()
        if is_looping and report.condition != Condition.FAILED:
            # it has until the progress deadline to come back for good
            crashed = self._crashes.recent[-1]
            return self._as(Condition.STARTING, self._end_text(crashed), crashed)
        return report

    def has_crashed(self) -> bool:
        return bool(self._crashes.recent or self._given_up())

    def is_meant_to_run(self) -> bool:
        """Whether it is a server that should have tasks now."""
        if self._must_complete or is_meant_to_end(self._service) or not self._wanted_count():
            return False
        return not self._present or not all(has_succeeded(task, self._service) for task in self._present)

    def is_broken(self) -> bool:
        """Whether it is down or keeps crashing. One that is merely between two tasks isn't."""
        if self._wait_for_lost_node() or (self._away() and not self._has_quorum()):
            return True
        if self._crashes.looping_slot_count() >= self._wanted_count():
            return True
        return bool(self._present) and all(map(self._is_out_of_order, self._present))

    def _is_out_of_order(self, task: Task) -> bool:
        """Whether a task has failed for good, or has long been unready or without a node."""
        if not task.is_wanted:
            return has_failed(task, self._service)
        is_planned = wait_of(task) is not None and wait_of(task, *_LASTING_WAITS) is None
        is_stuck = bool(task.status.unready_because) or (has_no_place(task) and not is_planned)
        return is_stuck and self._now_ns - task.status.applied_at_ns >= SETTLED_NS

    def outage(self) -> str:
        """Return why no task works although one should, of whichever release; empty if one does."""
        # a task that keeps crashing runs now and then
        works = any(self._has_passed(task, is_monitored=not task.failures_before) for task in self._present)
        works = works or any(task.status.is_provisional and self._works(task) for task in self._present)
        if works and self._away() and not self._has_quorum():
            return f"{self._count_text()}, which is too few to serve"
        if works or not self.is_meant_to_run():
            return ""
        if waiting := self._wait_for_lost_node():
            return waiting
        crashes = self._crashes.ended
        if crashes and any(task.failures_before for task in self._present):
            return self._end_text(crashes[-1])
        return self._progress_text()

    def _was_rolled_back(self) -> bool:
        """Whether a rollback has begun since the deployment did. The update that has failed may be older."""
        service = self._service
        if not is_rollback(service) or service.update_status is None:
            return False
        first_version = service.rollout.first_version if service.rollout is not None else 0
        for revision in self._view.revisions_of(service.id):
            if revision.spec_version == first_version:
                return revision.meta.created_at_ns >= self._since_ns
        return service.update_status.started_at_ns >= self._since_ns

    def _guessing_task(self, *, has_worked: bool) -> Task | None:
        """Return a task in which several ports could be that of the site, although no live release decides."""
        for task in self._current:
            is_live = task.meta.created_at_ns < self._written_at_ns or task.status.exposed_port in task.former_ports
            if not (has_worked and is_live) and rival_ports(task, self._service.spec):
                return task
        return None

    def _is_successor(self) -> bool:
        """Whether it is new, but takes the route or port of a pruned server."""
        return self._service.deployed is not None and self._service.deployed.is_successor

    def _lost_run(self) -> Task | None:
        """Return the task of a step that was on a node which is down now, if no other task will take its place."""
        if not self._must_complete or restart_policy(self._service.spec.task_template).condition != "none":
            return None
        own = [task for task in self._tasks if task.meta.created_at_ns >= self._written_at_ns and task.node_id]
        unfinished = [task for task in own[-1:] if not task.status.state.is_terminal and not self._is_outdated(task)]
        return next((task for task in unfinished if is_down(self._view.node(task.node_id))), None)

    def _given_up(self) -> list[Task]:
        """Return the tasks that have crashed since the deployment began, and aren't restarted."""
        return [task for task in self._crashes.ended if task in self._present and not task.is_wanted]

    def _failed_update(self, reason: str) -> ServiceReport:
        """Report a rollout's failure. If it blames a task, say what has happened to that task."""
        tasks = {task.id: task for task in self._tasks}
        rollout = stored_rollout(self._service)
        blamed = rollout.blamed if rollout is not None else None
        if blamed is None or blamed.id not in tasks:
            return self._as(Condition.FAILED, reason)
        named = tasks[blamed.id]
        if has_failed(named, self._service):
            return self._as(Condition.FAILED, self._end_text(named), named)
        return self._as(Condition.FAILED, "; ".join(filter(None, (blamed.text, _check_text(named)))), named)

    def _by_tasks(self, *, is_monitored: bool) -> ServiceReport:
        """`is_monitored`: a rollout has already watched the tasks for the monitoring period."""
        away = self._away()
        passed = [task for task in self._current if self._has_passed(task, is_monitored)]
        crashes = self._crashes.recent
        needed_count = self._wanted_count()
        if passed:
            # a host that is down fails no deployment, as long as the service works elsewhere
            needed_count -= len(away)
        if len(passed) >= needed_count:
            if away and not self._has_quorum():
                return self._as(Condition.WAITING_FOR_NODE, f"{self._count_text()}, which is too few to serve", away[0])
            has_ended = passed and all(task.status.state == TaskState.COMPLETE for task in passed)
            return self._as(Condition.PASSED, "completed" if has_ended else self._count_text())
        given_up = [task for task in self._current if has_failed(task, self._service) and not task.is_wanted]
        if given_up:
            return self._as(Condition.FAILED, self._end_text(given_up[-1]), given_up[-1])
        if self._crashes.are_too_many(after_trials=False):
            return self._as(Condition.CRASHING, self._end_text(crashes[-1]), crashes[-1])
        behind = [task for task in self._current if task not in passed]
        return self._as(self._condition_of(behind), self._progress_text(), next(iter(behind), None))

    def _condition_of(self, behind: list[Task]) -> Condition:
        """Return the condition of a service whose tasks `behind` have neither passed nor failed."""
        # a migration may take as long as it needs
        if self._must_complete and any(task.status.state == TaskState.RUNNING for task in behind):
            return Condition.BUSY
        if any(task.status.state >= TaskState.ASSIGNED for task in behind):
            return Condition.STARTING
        return Condition.QUEUED

    def _wanted_count(self) -> int:
        """Return how many tasks must pass. A global service needs one for each node that has got a task."""
        spec = self._service.spec
        if is_replicated(spec):
            return wanted_replicas(self._service)
        if spec.mode.replicated_job is not None:
            return spec.mode.replicated_job.total_completions or 0
        return max(len({task.node_id for task in self._present}), 1)

    def _is_outdated(self, task: Task) -> bool:
        return is_dirty(task, self._service, self._view.revision_of, self._view.node(task.node_id))

    def _wait_for_lost_node(self) -> str:
        """Return what it waits for if it can only run on nodes that are away."""
        spec = self._service.spec
        if spec.mode.global_ is not None:
            allowed = [node for node in self._view.nodes() if suits(spec, node)]
            if not allowed or not all(map(is_node_gone, allowed)):
                return ""
            names = listed(sorted(node_name(node, node.id) for node in allowed))
            return f"waits for node {names}, since it may run on no other"
        revisions = self._view.revisions_of(self._service.id)
        is_just_written = any(self._now_ns - revision.meta.created_at_ns < RECONSIDER_NS for revision in revisions)
        if is_just_written or not self._present or self._away() != self._present:
            return ""
        return self._present[-1].status.err

    def _without_node(self, waiting: str) -> ServiceReport:
        """A deployment outlasts a failover that needs no person. If that doesn't come, the node is simply away."""
        away, deadline_ns = self._away(), PROGRESS_DEADLINE.of(self._service.spec.labels)
        if away and self._now_ns - self._since_ns < deadline_ns and all(map(self._awaits_failover, away)):
            return self._as(Condition.BUSY, "its node is down, and its data is about to fail over")
        return self._as(Condition.WAITING_FOR_NODE, waiting)

    def _awaits_failover(self, task: Task) -> bool:
        wait, node = wait_of(task, WaitKind.DATA_NODE), self._view.node(task.awaited_node_id)
        if wait is None or node is None or not awaits_failover(self._view, node, self._now_ns):
            return False
        return binds(POOL_LEASES.get(self._view, node.id), wait.subject)

    def _held_by_absent_member(self) -> str:
        """Return why an update has come to a halt, if a quorum can't spare a second member while one is away."""
        kept = [task for task in self._present if task.kept_because]
        changed_at_ns = max((task.meta.updated_at_ns for task in self._present), default=0)
        if not kept or not self._away() or self._now_ns - changed_at_ns < SETTLED_NS:
            return ""
        return f"{self._away()[0].status.err}; until then, the other members keep their release"

    def _away(self) -> list[Task]:
        return [task for task in self._present if waits_for_lost_node(self._view, task)]

    def _has_quorum(self) -> bool:
        view, service = self._view, self._service
        lacks_primary = PRIMARY.is_set(service.spec.labels) and primary_of(view, service.id) is None
        return not has_members(service) or (has_majority(view, service) and not lacks_primary)

    def _works(self, task: Task) -> bool:
        """Whether a task serves at this moment, or has done its work. `_has_passed` also asks for how long."""
        serves = task.is_ready and not self._must_complete and not unopened_ports(task, self._routed(task).spec)
        deployed = self._service.deployed
        if deployed is not None and deployed.is_successor and deployed.has_listened:
            # the server that it replaces had a port open, so merely running isn't enough
            serves = serves and task.status.listening_ports != ()
        return serves or has_succeeded(task, self._service)

    def _has_passed(self, task: Task, is_monitored: bool) -> bool:
        # the trial of a task that follows a crash has yet to pass
        is_spared = is_monitored and not task.failures_before
        monitor_ns = 0 if is_spared else update_config(self._service.spec, rollback=False).monitor
        verdict = judge(task, self._service, self._view.node(task.node_id), monitor_ns, self._now_ns)
        return verdict == Verdict.PASSED and self._works(task)

    def _count_text(self) -> str:
        return f"{sum(map(self._works, self._current))} of {self._wanted_count()} running"

    def _progress_text(self) -> str:
        behind = [task for task in self._current if not self._works(task)]
        if behind and any(map(is_finishing, self._tasks)):
            return f"the old task {FINISHING_TEXT}"
        for task in behind:
            obstacle = self._obstacle(task)
            if obstacle:
                return obstacle
        if self._must_complete and any(task.is_ready for task in behind):
            return "running"
        if any(task.is_ready and task.status.is_provisional for task in self._current):
            return f"{self._count_text()}, on trial until it passes another health check"
        if len(behind) < len(self._current):
            return f"{self._count_text()}, on trial"
        return self._draining_text() or "starting"

    def _draining_text(self) -> str:
        """A stream of events never ends, and so holds up a task that must stop first for the whole time to drain."""
        is_held_back = any(task.desired_state == TaskState.READY for task in self._current)
        stopping = [task for task in self._tasks if task.status.state == TaskState.RUNNING and not task.is_wanted]
        if not is_held_back or not any(self._now_ns - task.meta.updated_at_ns > RECONSIDER_NS for task in stopping):
            return ""
        seconds = drain_time_ns(self._service.spec.labels) // SECOND_NS
        return f"the old task is stopping; its connections get up to {seconds} s ({DRAIN.label})"

    def _obstacle(self, task: Task) -> str:
        """Return why a task doesn't work yet, the most specific reason first; empty if it is just starting."""
        status = task.status
        if status.health_output and status.state == TaskState.STARTING:
            return "; ".join(filter(None, (_check_text(task), status.err)))
        closed = unopened_ports(task, self._routed(task).spec)
        if closed and status.listening_ports and status.state <= TaskState.RUNNING:
            return f"{waiting_message(closed, status.listening_ports)}: check {HTTPS_PORT}"
        if (task.is_restart or has_failed(task, self._service)) and self._crashes.ended:
            return self._end_text(self._crashes.ended[-1])
        is_not_listening = awaits_port(status) or (task.is_ready and not self._must_complete)
        if status.err or status.unready_because or not is_not_listening:
            return status.err or status.unready_because
        ports = (closed or missing_ports(task) or resolved(task.awaited_ports, task)) - {IMAGE_PORT}
        return f"not listening yet on port {ports_text(ports)}" if ports else "not listening yet"

    def _end_text(self, task: Task) -> str:
        code = task.status.container.exit_code if task.status.container else 0
        is_plain_exit = not task.status.err or has_cause(task.status, TaskCause.EXIT_CODE)
        what = f"exited with {code}" if is_plain_exit else task.status.err
        text = f"{what}, on {node_name(self._view.node(task.node_id), task.node_id)}"
        if task.status.state == TaskState.COMPLETE and is_server_only_by_its_past(self._service):
            remedy = f"to run it only once, first `shoal service rm {self._service.spec.name}`"
            return f"{text}; it is a server, since it has kept running before; {remedy}"
        return "; ".join(filter(None, (text, _check_text(task))))

    def _killed_text(self) -> str:
        """Name the tasks that were killed since the deployment began, since their work may be lost."""
        ended = [task for task in self._tasks if self._since_ns and task.status.applied_at_ns >= self._since_ns]
        killed = [task for task in ended if task.status.cause == TaskCause.OUT_OF_GRACE]
        if not killed:
            return ""
        names = listed([f"{self._service.spec.name}.{task.slot or task.node_id}.{task.id[:12]}" for task in killed])
        subject = f"task {names} was" if len(killed) == 1 else f"tasks {names} were"
        return f"{subject} {killed[-1].status.err}"

    def _warning(self, condition: Condition) -> str:
        service, name = self._service, self._service.spec.name
        if has_scheduled_runs(service.spec):
            return self._blocking_run()
        if self._since_ns and has_other_release_since(service, self._since_ns):
            return f"it was changed again during the deployment; see `shoal service history {name}`"
        if STOPPED_LABEL in service.spec.labels and not self._wanted_count():
            return f"it is stopped, as it was before; `shoal start {name}` starts it"
        if condition != Condition.PASSED:
            return ""
        has_completed = any(task.status.state == TaskState.COMPLETE for task in self._current)
        if has_completed and has_clients(service.spec) and not self._must_complete:
            return 'it has exited with 0, so nothing answers at its ports; if it is a server, set restart to "always"'
        away = self._away()
        if away:
            count = f"{self._wanted_count() - len(away)}/{self._wanted_count()}"
            return f"it serves with only {count} {'members' if has_members(service) else 'tasks'}; {away[0].status.err}"
        faults = self._crashes.recent
        if faults:
            times = "once" if len(faults) == 1 else f"{len(faults)} times"
            return f"it works now, but has crashed {times}: {self._end_text(faults[-1])}"
        return ""

    def _blocking_run(self) -> str:
        """Return a warning if a scheduled run from before the deployment keeps the new release from running."""
        runs, written_at_ns = runs_of(self._view, self._service), self._since_ns
        if self._service.kept_run is None or not runs or runs[0].outcome != RUNNING or runs[0].began_ns > written_at_ns:
            return ""
        return (
            f"its run of the earlier release has lasted {span_text(self._now_ns - runs[0].began_ns)}, and the next one "
            f"waits for its end; `shoal service update --force {self._service.spec.name}` replaces it now"
        )

    def _as(self, condition: Condition, text: str, task: Task | None = None) -> ServiceReport:
        moved_at_ns = 0
        for other in self._tasks:
            if other.meta.created_at_ns >= self._written_at_ns and not other.is_restart:
                moved_at_ns = max(moved_at_ns, other.status.applied_at_ns)
        return ServiceReport(
            name=self._service.spec.name,
            condition=condition,
            text=text,
            task_id=task.id if task else "",
            moved_at_ns=moved_at_ns,
            dependency=self._awaited_dependency(),
            warning="; ".join(filter(None, (self._warning(condition), self._killed_text()))),
        )

    def _awaited_dependency(self) -> str:
        needed = {dependency.service for dependency in DEPENDS_ON.of(self._service.spec.labels)}
        for task in self._current:
            wait = wait_of(task, *FOR_DEPENDENCY)
            # a task still shows its wait for a moment after the dependency was dropped
            if wait is not None and wait.subject in needed:
                return wait.subject
        return ""


def _check_text(task: Task) -> str:
    """Return the end of what a task's failing health check has printed, on one line."""
    output = " ".join(task.status.health_output.split())
    return f'its health check says "{output[-MAX_CHECK_CHARACTERS:]}"' if output else ""
