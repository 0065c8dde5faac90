"""Finds what is wrong with services: failed releases, missing replicas, and crashes. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.data.sources import runs_once
from shoal.core.orchestrate.phase import awaits_promotion, is_rollback, is_under_way, stands_still
from shoal.core.orchestrate.slots import is_dirty
from shoal.core.orchestrate.trial import has_failed, has_succeeded
from shoal.core.services.defaults import is_replicated, wanted_replicas
from shoal.core.status.finding import Finding, undecided
from shoal.core.status.kinds import CRASHES, RELEASE, REPLICAS
from shoal.core.tasks.reachability import all_as_reachable
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.objects import Service, Task
from shoal.model.states import Promotion, TaskState, UpdateState

# A service keeps crashing after this many failures within the window, until it has had none for the quiet time.
MIN_CRASHES = 3
CRASH_WINDOW_NS = 15 * 60 * SECOND_NS
CRASH_QUIET_NS = 5 * 60 * SECOND_NS


def service_findings(view: SwarmView, service: Service, now_ns: int) -> Iterator[Finding]:
    """Yield the alerts of a service. One cause gives one alert: crashes explain missing replicas."""
    release = _release(service)
    if release is not None:
        yield release
    tasks = all_as_reachable(view.tasks_of_service(service.id), view)
    is_explained = is_under_way(service) or (release is not None and stands_still(service))
    crashes = _crashes(view, service, tasks, now_ns)
    if crashes is not None:
        yield undecided(CRASHES, service.id) if is_explained else crashes
    replicas = _replicas(service, tasks)
    if replicas is not None:
        is_out = not any(task.status.state == TaskState.RUNNING for task in tasks)
        # an update lacks a task most of the time, but not all of them for long
        waits = (is_explained and not is_out) or (crashes is not None and not is_explained)
        yield undecided(REPLICAS, service.id) if waits else replicas


def _release(service: Service) -> Finding | None:
    status, name = service.update_status, service.spec.name
    if status is None:
        return None
    if status.state == UpdateState.UPDATING:
        # only its end shows whether this release does better than the last
        return undecided(RELEASE, service.id)
    if stands_still(service) and (not awaits_promotion(service) or status.promotion == Promotion.HELD):
        text = f"service {name}: {status.message}"
        remedy = f"see `shoal service ps {name}`; then deploy a fix, or `shoal service rollback {name}`"
    elif is_rollback(service) and status.cause:
        text = f"a release of service {name} was rolled back {status.cause}"
        remedy = f"deploy a fix, or accept the earlier release with `shoal service update {name}`"
    else:
        return None
    return Finding(
        kind=RELEASE,
        subject_id=service.id,
        subject=name,
        text=text,
        remedy=remedy,
        over_text=f"service {name} no longer has a failed release",
        # a rollback that fails in its turn is news
        occurrence=status.started_at_ns + (status.state == UpdateState.ROLLBACK_PAUSED),
    )


def _crashes(view: SwarmView, service: Service, tasks: list[Task], now_ns: int) -> Finding | None:
    failed = [
        task
        for task in tasks
        if has_failed(task, service.spec)
        and now_ns - task.status.applied_at_ns < CRASH_WINDOW_NS
        and not is_dirty(task, service, view.revision_of, view.node(task.node_id))
    ]
    last = max(failed, key=lambda task: task.status.applied_at_ns, default=None)
    if last is None or now_ns - last.status.applied_at_ns >= CRASH_QUIET_NS:
        return None
    # a short history has fewer tasks than have failed
    lasted_ns = last.status.applied_at_ns - last.meta.created_at_ns
    is_series = last.failures_before + 1 >= MIN_CRASHES and lasted_ns < CRASH_QUIET_NS
    if len(failed) < MIN_CRASHES and not is_series:
        return None
    name = service.spec.name
    return Finding(
        kind=CRASHES,
        subject_id=service.id,
        subject=name,
        text=f"service {name} keeps crashing: {last.status.err or 'its tasks end at once'}",
        remedy=f"see `shoal service logs {name}`",
        over_text=f"service {name} no longer crashes",
    )


def _replicas(service: Service, tasks: list[Task]) -> Finding | None:
    if runs_once(service.spec):
        return None
    places = {task.slot or task.node_id: task for task in tasks if task.is_wanted}
    running = {task.slot or task.node_id for task in tasks if task.is_wanted and task.status.state == TaskState.RUNNING}
    # tasks that have done their work and need not be restarted are not missing
    done = {task.slot or task.node_id for task in tasks if has_succeeded(task, service.spec)} - places.keys()
    wanted = wanted_replicas(service) - len(done) if is_replicated(service.spec) else len(places)
    if len(running) >= wanted:
        return None
    name = service.spec.name
    reasons = (task.status.err for place, task in places.items() if place not in running and task.status.err)
    reason = next(reasons, "")
    return Finding(
        kind=REPLICAS,
        subject_id=service.id,
        subject=name,
        text=f"service {name} runs {len(running)} of {wanted} tasks{f': {reason}' if reason else ''}",
        remedy=f"see `shoal service ps --no-trunc {name}`",
        over_text=f"service {name} no longer lacks tasks",
        may_pass=True,
    )
