"""Finds services that crash or lack tasks. Pure.

A service that crashes every minute runs most of the time, so counting its tasks would raise and resolve an alert over
and over. Instead, three crashes within 15 minutes are one failure, which lasts until a task has run for long enough.
After that they are a risk, until they are a day old.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.orchestrate.phase import is_halted, is_under_way
from shoal.core.orchestrate.slots import Slot, group, is_dirty
from shoal.core.orchestrate.trial import has_failed, has_succeeded
from shoal.core.routes.labels import routing_of
from shoal.core.services.defaults import UPDATE_MONITOR_NS, is_replicated, wanted_replicas
from shoal.core.services.kinds import with_present_kind
from shoal.core.status.failed_tasks import cause_of, down_node_of, is_out_of_memory, last_changed, remedy_for
from shoal.core.status.jobs import is_batch, job_finding
from shoal.core.status.notifications.waits import MAX_STABLE_NS, Waits
from shoal.core.status.planned import is_on_its_way
from shoal.core.status.releases import release_finding, update_finding
from shoal.core.tasks.identity import STOPPED_SERVER_NS
from shoal.core.tasks.listening import answers_while_starting, missing_ports, waiting_message
from shoal.core.tasks.reachability import all_as_reachable, is_down
from shoal.core.tasks.waits import wait_of, wait_steps, wait_text
from shoal.core.view import SwarmView
from shoal.language.stack_labels import STEP_LABEL
from shoal.lib.units import DAY_NS, SECOND_NS
from shoal.model.findings import causes
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.states import Availability, TaskState
from shoal.model.status.finding import FAILURE, Finding, listed, undecided
from shoal.model.status.kinds import CRASHES, REPLICAS
from shoal.model.status.remedies import RemedyStep

# A service keeps crashing after this many failures within the window. Within the day, they are a risk.
MIN_CRASHES = 3
CRASH_WINDOW_NS = 15 * 60 * SECOND_NS


def service_findings(
    view: SwarmView, service: Service, waits: Waits, now_ns: int, has_maintenance: Callable[[], bool]
) -> Iterator[Finding]:
    """Yield the findings of a service. One cause gives one failure: crashes explain missing replicas."""
    service = with_present_kind(view, service, now_ns)
    tasks = all_as_reachable(view.tasks_of_service(service.id), view)
    release = release_finding(view, service, tasks)
    failed = [
        task
        for task in tasks
        if has_failed(task, service) and not is_dirty(task, service, view.revision_of, view.node(task.node_id))
    ]
    is_failed_step = bool(failed) and STEP_LABEL in service.spec.labels
    if is_batch(service) or is_failed_step:
        yield from filter(None, (job_finding(view, service, waits, now_ns) or release,))
        return
    yield from filter(None, (release, update_finding(view, service, tasks, waits, now_ns)))
    is_updating = is_under_way(service) or (release is not None and is_halted(service))
    replicas = _replicas(view, service, tasks, failed, waits, has_maintenance)
    is_unstable = _is_unstable(tasks, failed, replicas is not None, waits, now_ns)
    crashes = _crashes(view, service, failed, is_unstable, now_ns)
    if is_updating:
        # only its end shows whether an update has ended the crashes
        yield undecided(CRASHES, service.id)
    elif crashes is not None:
        yield crashes
    if replicas is not None:
        if is_updating:
            # an update lacks a task most of the time, but not all of them for long
            is_explained = any(task.is_ready for task in tasks)
        else:
            is_explained = crashes is not None and crashes.severity == FAILURE
        yield undecided(REPLICAS, service.id) if is_explained else replicas
    elif is_unstable:
        yield undecided(REPLICAS, service.id)
    else:
        yield from _finished_late(service, tasks)


def _finished_late(service: Service, tasks: list[Task]) -> Iterator[Finding]:
    """Report a task that has exited with 0 after its trial. Its deployment has called it running."""
    last = max(tasks, key=lambda task: task.meta.created_version, default=None)
    if last is None or not last.has_finished or not last.running_since_ns:
        return
    ran_ns = last.status.applied_at_ns - last.running_since_ns
    if ran_ns >= UPDATE_MONITOR_NS:
        yield causes.STOPPED_SERVER.about(
            service, last.status.applied_at_ns, seconds=ran_ns // SECOND_NS, is_risk=ran_ns < STOPPED_SERVER_NS
        )


def _is_unstable(tasks: list[Task], failed: list[Task], lacks_tasks: bool, waits: Waits, now_ns: int) -> bool:
    """Whether the slot of the last failure has yet to run for long enough, and for longer than it did then."""
    last = last_changed(failed)
    if last is None:
        return False
    ended_ns = last.status.applied_at_ns
    ran_ns = ended_ns - (last.running_since_ns or ended_ns)
    stable_ns = waits.stable_ns
    if last.failures_before:
        stable_ns = max(stable_ns, min(2 * ran_ns, MAX_STABLE_NS))
    later = [
        task
        for task in tasks
        if (task.slot or task.node_id) == (last.slot or last.node_id)
        and task.meta.created_version > last.meta.created_version
    ]
    back_ns = min((task.running_since_ns for task in later if task.running_since_ns), default=None)
    if back_ns is None:
        return lacks_tasks
    return now_ns - back_ns < stable_ns


def _crashes(view: SwarmView, service: Service, failed: list[Task], is_unstable: bool, now_ns: int) -> Finding | None:
    """Report repeated crashes, or a single kill for lack of memory."""
    today = [task for task in failed if is_unstable or now_ns - task.status.applied_at_ns < DAY_NS]
    last = last_changed(today)
    if last is None:
        return None
    recent = [task for task in today if last.status.applied_at_ns - task.status.applied_at_ns < CRASH_WINDOW_NS]
    # a short history has fewer tasks than have failed
    lasted_ns = last.status.applied_at_ns - last.meta.created_at_ns
    is_series = len(recent) >= MIN_CRASHES or (last.failures_before + 1 >= MIN_CRASHES and lasted_ns < MAX_STABLE_NS)
    is_acute = is_series or is_out_of_memory(last)
    if not is_acute and len(today) < MIN_CRASHES:
        return None
    name = service.spec.name
    if is_series and is_unstable:
        what = "can't start its tasks" if last.status.state == TaskState.REJECTED else "keeps crashing"
    elif is_out_of_memory(last):
        what = "has run out of memory"
    else:
        what = "has crashed repeatedly"
    return causes.CRASHES.about(
        service,
        min(task.status.applied_at_ns for task in recent),
        what=what,
        why=cause_of(view, last),
        advice=remedy_for(view, last, name),
        is_risk=not (is_acute and is_unstable),
        last_ns=last.status.applied_at_ns,
        task_id=last.id,
    )


def _replicas(
    view: SwarmView,
    service: Service,
    tasks: list[Task],
    failed: list[Task],
    waits: Waits,
    has_maintenance: Callable[[], bool],
) -> Finding | None:
    """Report a service that has fewer ready tasks than it should."""
    # a task's place is its slot, or its node if the service is global
    running = {task.slot or task.node_id for task in tasks if task.is_wanted and task.is_ready}
    by_node = not is_replicated(service.spec)
    if not by_node and len(running) >= wanted_replicas(service):
        return None
    idle = [slot for place, slot in group(tasks, by_node).items() if place not in running]
    # tasks that have done their work and need not be restarted are not missing
    missing = [slot for slot in idle if not has_succeeded(slot.latest, service)]
    if by_node:
        missing = [slot for slot in missing if _needs_task(view.node(str(slot.place)), slot)]
        wanted = len(running) + len(missing)
    else:
        finished_count = len(idle) - len(missing)
        wanted = wanted_replicas(service) - finished_count
    if len(running) >= wanted:
        return None
    name = service.spec.name
    routing = routing_of(service.spec.labels)
    crashed = last_changed(task for slot in missing for task in slot.tasks[-2:] if task in failed)
    reason, ways_out = _first_reason(view, missing, crashed)
    why = f": {reason}" if reason else ""
    is_answered = bool(running) or any(answers_while_starting(task, view.revision_of(task).spec) for task in tasks)
    if routing is not None and not is_answered:
        why += f"; nothing answers at {listed([str(address) for address in routing.ports])}"
    is_planned = crashed is None and (all(is_on_its_way(slot.latest) for slot in missing) or has_maintenance())
    lost_on = [down_node_of(view, slot) for slot in missing]
    times = (slot.latest.trying_since_ns or slot.latest.status.applied_at_ns for slot in missing)
    return (causes.FEW_TASKS if is_answered else causes.NO_TASKS).about(
        service,
        min(times, default=0),
        running=len(running),
        wanted=wanted,
        why=why,
        advice=[*remedy_for(view, crashed, name), *ways_out],
        stopped=name if any(not slot.active for slot in missing) else "",
        patience_ns=waits.planned_ns if is_planned else 0,
        down_node_id=lost_on[0] if lost_on and all(lost_on) and crashed is None else "",
        task_id=crashed.id if crashed is not None else "",
    )


def _first_reason(view: SwarmView, missing: list[Slot], crashed: Task | None) -> tuple[str, list[RemedyStep]]:
    """Return why tasks are missing, and what helps. What holds a task up now matters more than the last crash."""
    for slot in missing:
        if slot.latest is crashed:
            continue
        reason, steps = _why_missing(slot.latest)
        if reason:
            return reason, steps
    if crashed is not None:
        return cause_of(view, crashed), []
    for task in (task for slot in missing for task in slot.tasks[:-1]):
        if task.status.state == TaskState.RUNNING and not task.is_wanted:
            return f"its last task is still stopping on node {node_name(view.node(task.node_id), task.node_id)}", []
    return "", []


def _why_missing(task: Task) -> tuple[str, list[RemedyStep]]:
    """Steps that cost data are left to the finding about that data, which knows its backups."""
    wait = wait_of(task)
    if closed := missing_ports(task):
        return f"a new task {waiting_message(closed, task.status.listening_ports or ())}", []
    if wait is None:
        return task.status.err or task.status.unready_because, []
    steps = wait_steps(wait)
    if any(step.loss for step in steps):
        return wait_text(wait), []
    return wait_text(wait), steps


def _needs_task(node: Node | None, slot: Slot) -> bool:
    """Whether a global service lacks its task on a node. A node that is down has a finding of its own."""
    if node is None or is_down(node) or shutdown_stage(node):
        return False
    has_crashed = slot.latest.status.state in (TaskState.FAILED, TaskState.REJECTED)
    return node.spec.availability == Availability.ACTIVE or (
        node.spec.availability == Availability.PAUSE and has_crashed
    )
