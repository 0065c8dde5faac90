"""The leader loop that runs services on a schedule (rules: core/services/cron.py)."""

from __future__ import annotations

import structlog

from shoal.core.services.cron import (
    CronSettings,
    counted_from_ns,
    cron_settings,
    due_runs,
    is_to_run,
    spec_of_run,
)
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.services.stateful import failover_delay_ns
from shoal.core.settings.service import CRON_ENABLE, SCHEDULE
from shoal.core.status.jobs import plan_due_time
from shoal.core.tasks.reachability import as_reachable
from shoal.errors import ShoalError
from shoal.lib.clock import Clock
from shoal.manager.control.service_plans import ServiceUpdate, updated_service
from shoal.manager.reconciler import Reconciler, ReconcileResult, each_key
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState
from shoal.store.feed import with_label
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)


def cron(store: Store, clock: Clock) -> Reconciler:
    """Run services on their schedules."""
    return Reconciler(
        name="cron",
        store=store,
        clock=clock,
        kinds=("service",),
        only=with_label(SCHEDULE.label, CRON_ENABLE.label),
        keys_of_change=lambda _view, change: (change.id,),
        all_keys=lambda view: [service.id for service in view.find(Service)],
        plan=each_key(plan_runs),
    )


def plan_runs(view: View, service_id: str, now_ns: int) -> ReconcileResult:
    """Return the write for a service's next due run, if any, and when to check again."""
    service = view.get(Service, service_id)
    settings = _settings(service) if service is not None else None
    if service is None or settings is None or service.awaits_start:
        return ReconcileResult()
    if not service.last_due_ns or counted_from_ns(settings, service.last_due_ns, now_ns) != service.last_due_ns:
        # the schedule starts now: times before the label was added, or the clock corrected, are not due
        first = replace(service, last_due_ns=now_ns)
        return ReconcileResult(actions=(Replace(object=first, expected_version=service.meta.version),))
    due = due_runs(settings, service.last_due_ns, now_ns)
    if due.latest_ns is None:
        return ReconcileResult(wake_at_ns=due.next_ns)
    is_running = any(_may_be_running(view, task, now_ns) for task in view.tasks_of_service(service_id))
    if service.kept_run is not None and not has_scheduled_runs(service.kept_run.spec) and not service.job_status:
        # its tasks are from before it had a schedule, and would never end
        is_running = False
    runs, why = is_to_run(settings, due.latest_ns, now_ns, is_running)
    changed = _run(view, service, settings, now_ns) if runs else service
    written = Replace(object=replace(changed, last_due_ns=due.latest_ns), expected_version=service.meta.version)
    outcome = plan_due_time(view, service, due.latest_ns, is_run=changed is not service)
    return ReconcileResult(actions=(written, *outcome), wake_at_ns=due.next_ns, why=(f"{service.spec.name}: {why}",))


def _may_be_running(view: View, task: Task, now_ns: int) -> bool:
    """A node that has only just gone down may merely pause, so its run still counts."""
    node, delay_ns = view.node(task.node_id), failover_delay_ns(view.cluster(), has_data=False, can_wait=True)
    if node is None or abs(now_ns - node.meta.updated_at_ns) >= delay_ns:
        task = as_reachable(task, node)
    return task.is_wanted and task.status.state <= TaskState.RUNNING


def _settings(service: Service) -> CronSettings | None:
    try:
        return cron_settings(service.spec.labels)
    except ShoalError as error:
        # The labels were valid where they were written. `schedule_findings` reports this.
        _log.warning("service schedule ignored", service=service.spec.name, reason=error.message)
        return None


def _run(view: View, service: Service, settings: CronSettings, now_ns: int) -> Service:
    spec = spec_of_run(service.spec, settings)
    try:
        run = ServiceUpdate(version=service.meta.version, spec=spec, is_run=True)
        return updated_service(view, service, run, now_ns)
    except ShoalError as error:
        _log.warning("scheduled run skipped", service=service.spec.name, reason=error.message)
        return service
