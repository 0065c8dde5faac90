"""Finds releases that have failed, and updates that stand still. Pure.

After an automatic rollback a service looks healthy, although it doesn't run what was deployed. So the rollback stays a
finding. A rollback that a person has asked for has no `cause`, and is no finding.
"""

from __future__ import annotations

import re

from shoal.core.deployments.history import last_deployment
from shoal.core.dispatch.ingress import publish
from shoal.core.dispatch.traffic_reasons import own_traffic
from shoal.core.orchestrate.phase import awaits_promotion, is_halted, is_rollback, is_under_way
from shoal.core.orchestrate.trial import has_failed
from shoal.core.services.stack import stack_label
from shoal.core.status.failed_tasks import cause_of, last_changed, remedy_for
from shoal.core.status.notifications.waits import Waits
from shoal.core.status.planned import awaits_service, fails_health_check, is_unplaceable
from shoal.core.tasks.finishing import MAX_JOB_NS, is_finishing
from shoal.core.tasks.listening import ports_text
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.deployments import DeploymentPhase
from shoal.model.findings import causes
from shoal.model.objects import Service, Task
from shoal.model.states import Promotion, TaskState, UpdateState
from shoal.model.status.finding import Finding, undecided
from shoal.model.status.kinds import RELEASE

# a rollback begins after the failure that causes it
FAILED_BEFORE_NS = 60 * SECOND_NS
# Docker's words, which the API keeps for the programs that look for them
_DOCKERS_REASON = re.compile(r"due to failure or early termination of task \w+(: task(?=: ))?")


def release_finding(view: SwarmView, service: Service, tasks: list[Task]) -> Finding | None:
    """Report an update that has paused after a failure, or was rolled back automatically."""
    status = service.update_status
    if status is None:
        return None
    if status.state == UpdateState.UPDATING:
        # only its end shows whether this release does better than the last
        return undecided(RELEASE, service.id)
    if is_halted(service) and (not awaits_promotion(service) or status.promotion == Promotion.HELD):
        row, text = causes.PAUSED_RELEASE, status.message + _retired_ports_text(view, service, tasks)
    elif is_rollback(service) and status.cause:
        row, text = causes.UNDONE_RELEASE, status.cause
    else:
        return None
    failed = last_changed(
        task
        for task in tasks
        if has_failed(task, service) and task.status.applied_at_ns >= status.started_at_ns - FAILED_BEFORE_NS
    )
    if failed is not None:
        text = _with_cause(text, failed.status.err, cause_of(view, failed))
    occurrence = status.started_at_ns
    if status.state == UpdateState.ROLLBACK_PAUSED:
        # A rollback that fails is news too, and any other number makes it a new occurrence.
        occurrence += 1
    since_ns = status.completed_at_ns or status.started_at_ns
    stack = stack_label(service.spec)
    # after any other update, `shoal rollback` would go further back
    last = last_deployment(view, stack)
    is_undone = last is not None and last.state.phase == DeploymentPhase.UNDONE
    is_deployed = last is not None and is_undone and last.at_ns <= status.started_at_ns <= last.state.phase_since_ns
    return row.about(
        service,
        since_ns,
        why=_DOCKERS_REASON.sub("because a task has ended", text),
        task_id=failed.id if failed else "",
        occurrence=occurrence,
        stack=stack if is_deployed else "",
        alone="" if is_deployed else service.spec.name,
    )


def _retired_ports_text(view: SwarmView, service: Service, tasks: list[Task]) -> str:
    """Name the ports that a release has replaced. They stay open for the old tasks, but no list has them."""
    mesh_id = next((each.network_id for task in tasks for each in task.attachments if not each.driver), "")
    retired = publish(service, map(own_traffic, tasks), view, mesh_id).retired_ports
    numbers = ports_text({port.published_port for port in retired})
    return f"; its old tasks still answer at port {numbers}" if retired else ""


def _with_cause(text: str, error: str, cause: str) -> str:
    """Add why a task has ended, without saying it twice: `cause` begins with the task's `error`."""
    if cause in text:
        return text
    if error and error in text:
        return text.replace(error, cause)
    return f"{text}: {cause}"


def update_finding(view: SwarmView, service: Service, tasks: list[Task], waits: Waits, now_ns: int) -> Finding | None:
    """Report an update that gets nowhere, long before its progress deadline makes it fail."""
    status = service.update_status
    if status is None:
        return None
    if awaits_promotion(service) and status.promotion == Promotion.AWAITED:
        return causes.AWAITED_PROMOTION.about(service, status.completed_at_ns, why=status.message)
    if not is_under_way(service) or (task := _stuck_task(service, tasks, waits, now_ns)) is None:
        return None
    why = task.status.err or task.status.unready_because or task.status.message
    # Docker would have failed the update for an unhealthy task, so that case gets the more urgent finding.
    unhealthy = next(filter(fails_health_check, tasks), None)
    return (causes.STALLED_UPDATE if unhealthy is None else causes.UNHEALTHY_UPDATE).about(
        service,
        task.meta.created_at_ns,
        why=f"a new task is still {task.status.state.word}: {why}",
        advice=remedy_for(view, task, service.spec.name),
        task_id=unhealthy.id if unhealthy is not None else "",
    )


def _stuck_task(service: Service, tasks: list[Task], waits: Waits, now_ns: int) -> Task | None:
    """Return the first task that keeps failing its health check, or should be running by now."""
    container = service.spec.task_template.container_spec
    start_ns = container.healthcheck.start_period if container and container.healthcheck else 0
    stop_ns = container.stop_grace_period if container else 0
    if any(map(is_finishing, tasks)):
        stop_ns = MAX_JOB_NS
    for task in tasks:
        if is_unplaceable(task):
            allowed_ns = waits.overdue_ns
        else:
            # the task before it may use its whole grace period, and this one its whole start period
            allowed_ns = waits.planned_ns + (start_ns or 0) + (stop_ns or 0)
        is_late = task.status.state < TaskState.RUNNING and now_ns - task.status.applied_at_ns >= allowed_ns
        # a migration may take as long as it likes, and has a finding of its own if it fails
        if fails_health_check(task) or (task.is_wanted and is_late and not awaits_service(task)):
            return task
    return None
