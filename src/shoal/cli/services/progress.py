"""Computes the progress of a service from its spec, tasks and nodes. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from shoal.core.settings.service import CANARY, STRATEGY
from shoal.core.tasks.waits import FOR_DEPENDENCY
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.status.waits import Wait, WaitKind

# the states of a task in order; those after running are final
STATES = ("new", "pending", "assigned", "accepted", "preparing", "ready", "starting", "running")
ENDED = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")
_RANK = {state: rank for rank, state in enumerate((*STATES, *ENDED), start=1)}
_DONE = _RANK["complete"]
MAX_LINES = 20
DEFAULT_MONITOR_NS = 5_000_000_000


class Slot(NamedTuple):
    """A task that should run: its slot number or node, its progress, and its last error."""

    name: str
    state: str
    error: str = ""
    wait: Wait | None = None


class ServiceProgress(NamedTuple):
    """`running` of `wanted` tasks run (for a job: have completed); `slots` holds the progress of each."""

    running: int
    wanted: int
    slots: tuple[Slot, ...] = ()
    # a global service without tasks: none created yet, or no suitable node
    waiting: bool = False
    job: bool = False

    @property
    def converged(self) -> bool:
        """Whether exactly the wanted tasks run."""
        return not self.waiting and self.running == self.wanted and len(self.slots) <= self.wanted


def is_job(service: ReadOnlyJson) -> bool:
    """Whether a service's tasks are meant to complete."""
    mode = service["Spec"].get("Mode") or {}
    return "ReplicatedJob" in mode or "GlobalJob" in mode


def monitor_ns(service: ReadOnlyJson) -> int:
    """Return how long a service must stay healthy before it counts as converged."""
    return int((service["Spec"].get("UpdateConfig") or {}).get("Monitor") or DEFAULT_MONITOR_NS)


def promotion_awaited(service: ReadOnlyJson) -> str:
    """Return the message of an update that awaits the promotion of its canaries, else an empty string."""
    status = service.get("UpdateStatus") or {}
    message = str(status.get("Message", ""))
    return message if status.get("State") == "paused" and status.get("AwaitsPromotion") else ""


def update_state(service: ReadOnlyJson) -> str:
    """Return the state of a service's last update, empty if it has none."""
    return str((service.get("UpdateStatus") or {}).get("State", ""))


def has_other_containers(before: ReadOnlyJson, after: ReadOnlyJson) -> bool:
    """Whether a service got another release, which neither scaling nor a scheduled run brings."""
    one, other = (each["Spec"]["TaskTemplate"].get("ContainerSpec") for each in (before, after))
    return bool(one != other)


def continues_rollback(before: ReadOnlyJson, after: ReadOnlyJson) -> bool:
    """Whether a change, such as scaling, has let the rollback go on that was under way."""
    started = [(each.get("UpdateStatus") or {}).get("StartedAt") for each in (before, after)]
    return update_state(before) == "rollback_started" and started[0] == started[1]


def needs_only_monitoring(service: ReadOnlyJson) -> bool:
    """Whether an update has succeeded as soon as its present tasks outlast the monitoring period.

    Only the manager knows whether a global service has further nodes to update. A delay after the last task changes
    nothing any more, so it needn't be waited for.
    """
    if update_state(service) not in ("updating", "rollback_started"):
        return True
    spec = service["Spec"]
    config = spec.get("UpdateConfig" if update_state(service) == "updating" else "RollbackConfig") or {}
    is_staged = CANARY.is_set(spec["Labels"]) or STRATEGY.is_set(spec["Labels"])
    return "Replicated" in spec["Mode"] and not is_staged and int(config.get("Delay") or 0) >= monitor_ns(service)


def indefinite_wait_reason(tasks: Sequence[ReadOnlyJson], failed_services: Collection[str] = ()) -> str:
    """Return the error of a task that waits for its node without a limit, or for a failed service; else nothing."""
    for task in tasks:
        error = str(task["Status"].get("Err", ""))
        if task["Status"]["State"] == "pending" and _RANK.get(task["DesiredState"], 0) <= _DONE:
            wait = _reported_wait(task["Status"]) or Wait(kind="")
            is_for_node = wait.kind in (WaitKind.DATA_NODE, WaitKind.UNREACHABLE_WRITER)
            if is_for_node or (wait.kind in FOR_DEPENDENCY and wait.subject in failed_services):
                return error
    return ""


def final_failure(service: ReadOnlyJson, tasks: Sequence[ReadOnlyJson]) -> str:
    """Return why a service won't converge because a task isn't restarted, given its up-to-date tasks; else nothing."""
    if not may_stop_restarting(service) or update_state(service) in ("updating", "rollback_started"):
        return ""
    iteration = ((service.get("JobStatus") or {}).get("JobIteration") or {}).get("Index", 0)
    ours = [task for task in tasks if (task.get("JobIteration") or {}).get("Index", 0) == iteration]
    # a task that is restarted is shut down in the same step in which its successor is created
    settled = ("shutdown",) if _restart_condition(service) != "none" else (*STATES, "complete", "shutdown")
    for task in _newest_in_each_slot(service, ours):
        if task["Status"]["State"] in ("failed", "rejected") and task["DesiredState"] in settled:
            return f"task {task['ID']} has failed and is not restarted: {task['Status'].get('Err', '')}"
    return ""


def may_stop_restarting(service: ReadOnlyJson) -> bool:
    """Whether a service may stop restarting a task that has failed."""
    policy = (service["Spec"].get("TaskTemplate") or {}).get("RestartPolicy") or {}
    return policy.get("Condition") == "none" or (
        policy.get("Condition") == "on-failure" and bool(policy.get("MaxAttempts"))
    )


def has_unfinished_run(service: ReadOnlyJson, tasks: Sequence[ReadOnlyJson]) -> bool:
    """Whether a task that isn't restarted has failed, or was stopped before it could complete."""
    # the tasks of a global service are stopped on every node that is drained, and start again with it
    ends = ("failed", "rejected", *(() if "Global" in service["Spec"]["Mode"] else ("shutdown", "orphaned")))
    key = "NodeID" if "Global" in service["Spec"]["Mode"] else "Slot"
    # after an update that failed, an older task may still fill the slot
    filled = {task.get(key) for task in tasks if task["DesiredState"] == task["Status"]["State"] == "running"}
    others = [task for task in tasks if task["DesiredState"] != "remove" and task.get(key) not in filled]
    return any(task["Status"]["State"] in ends for task in _newest_in_each_slot(service, others))


def _restart_condition(service: ReadOnlyJson) -> str:
    return str(((service["Spec"].get("TaskTemplate") or {}).get("RestartPolicy") or {}).get("Condition") or "any")


def _newest_in_each_slot(service: ReadOnlyJson, tasks: Sequence[ReadOnlyJson]) -> list[ReadOnlyJson]:
    key = "Slot" if {"Global", "GlobalJob"}.isdisjoint(service["Spec"].get("Mode") or {}) else "NodeID"
    return list({task.get(key): task for task in sorted(tasks, key=lambda task: task["CreatedAt"])}.values())


def failure_of(service: ReadOnlyJson) -> str:
    """Return why an update has paused, empty if it hasn't."""
    status = service.get("UpdateStatus") or {}
    if status.get("State") == "paused":
        return f"service update paused: {status.get('Message', '')}"
    if status.get("State") == "rollback_paused":
        return f"service rollback paused: {status.get('Message', '')}"
    return ""


def measure(service: ReadOnlyJson, tasks: Sequence[ReadOnlyJson], nodes: Sequence[ReadOnlyJson]) -> ServiceProgress:
    """Compute the progress.

    Args:
        service: as the API returns it.
        tasks: its up-to-date tasks.
        nodes: all nodes; tasks on nodes that are down don't count.
    """
    live = {node["ID"]: node for node in nodes if node["Status"]["State"] != "down"}
    mode = service["Spec"].get("Mode") or {}
    if is_job(service):
        return _measure_job(service, tasks, live)
    by_slot: dict[str, ReadOnlyJson] = {}
    # a task that is meant to run once has done its part when it exits with 0
    once = _newest_in_each_slot(service, tasks)
    if _restart_condition(service) == "any":
        # a task that is restarted is shut down in the same step in which its successor is created
        once = [task for task in once if task["DesiredState"] == "shutdown" and "Global" not in mode]
    done = [task for task in once if task["Status"]["State"] == "complete" and task["DesiredState"] != "remove"]
    done_ids = {task["ID"] for task in done}
    for task in tasks:
        node_id = task.get("NodeID", "")
        is_wanted = _RANK.get(task["DesiredState"], 0) <= _RANK["running"] and (not node_id or node_id in live)
        if not is_wanted and not (task.get("ID") in done_ids and (node_id in live or "Global" not in mode)):
            continue
        key = node_id if "Global" in mode else str(task.get("Slot", 0))
        other = by_slot.get(key)
        if not key or (other is not None and _is_newer(other, task)):
            continue
        by_slot[key] = task
    if "Global" in mode:
        names = {key: (live[key].get("Description") or {}).get("Hostname") or key for key in by_slot}
        slots = tuple(_slot(names[key], by_slot[key]) for key in sorted(by_slot, key=lambda key: names[key]))
        wanted = len(by_slot)
    else:
        wanted = int((mode.get("Replicated") or {}).get("Replicas", 1))
        slots = tuple(_slot(key, by_slot[key]) for key in sorted(by_slot, key=int))
    running = sum(task["Status"]["State"] == "running" or task.get("ID") in done_ids for task in by_slot.values())
    return ServiceProgress(running=running, wanted=wanted, slots=slots, waiting="Global" in mode and not slots)


def _measure_job(
    service: ReadOnlyJson, tasks: Sequence[ReadOnlyJson], live: Mapping[str, ReadOnlyJson]
) -> ServiceProgress:
    """Count the completed tasks of a job's current iteration."""
    mode = service["Spec"]["Mode"]
    is_global = "GlobalJob" in mode
    iteration = ((service.get("JobStatus") or {}).get("JobIteration") or {}).get("Index", 0)
    by_slot: dict[str, ReadOnlyJson] = {}
    for task in tasks:
        if (task.get("JobIteration") or {}).get("Index", 0) != iteration or _RANK.get(task["DesiredState"], 0) > _DONE:
            continue
        node_id = task.get("NodeID", "")
        key = node_id if is_global else str(task.get("Slot", 0) + 1)
        is_complete = task["Status"]["State"] == "complete"
        if (node_id and node_id not in live and not is_complete) or (
            key in by_slot and by_slot[key]["Status"]["State"] == "complete"
        ):
            continue
        by_slot[key] = task
    names = {key: ((live.get(key) or {}).get("Description") or {}).get("Hostname") or key for key in by_slot}
    order = sorted(by_slot, key=(lambda key: names[key]) if is_global else int)
    slots = tuple(_slot(names[key] if is_global else key, by_slot[key]) for key in order)
    total = len(by_slot) if is_global else int(mode["ReplicatedJob"].get("TotalCompletions", 1))
    complete = sum(slot.state == "complete" for slot in slots)
    return ServiceProgress(running=complete, wanted=total, slots=slots, waiting=is_global and not slots, job=True)


def _is_newer(one: ReadOnlyJson, other: ReadOnlyJson) -> bool:
    return (_RANK.get(one["Status"]["State"], 0) <= _RANK["running"], one["CreatedAt"]) > (
        _RANK.get(other["Status"]["State"], 0) <= _RANK["running"],
        other["CreatedAt"],
    )


def _reported_wait(status: ReadOnlyJson) -> Wait | None:
    """Return what a task waits for."""
    wait = status.get("Wait")
    return Wait(kind=wait["Kind"], subject=wait["Subject"]) if wait else None


def _slot(name: str, task: ReadOnlyJson) -> Slot:
    status = task["Status"]
    message = status.get("Message", "") if status["State"] == "starting" else ""
    error = status.get("Err") or (message if status.get("ListensElsewhere") else "")
    return Slot(name, status["State"], error, _reported_wait(status))


def describe(progress: ServiceProgress, bar_width: int = 0) -> list[str]:
    """Return lines that show the progress: one in total, and one per task if there are few.

    Args:
        progress: what to show.
        bar_width: width of each task's progress bar; 0 for none.
    """
    if progress.waiting:
        return ["overall progress: waiting for new tasks"]
    what = "complete" if progress.job else "tasks"
    lines = [f"{'job' if progress.job else 'overall'} progress: {progress.running} out of {progress.wanted} {what}"]
    if progress.wanted <= MAX_LINES:
        for slot in progress.slots[:MAX_LINES]:
            place = f"{slot.name}/{progress.wanted}" if slot.name.isdecimal() else slot.name
            # the error of a running task is a warning, which is printed in full at the end
            status_text = (slot.error if slot.state != "running" else "") or _bar(slot.state, bar_width)
            lines.append(f"{place}: {slot.state.ljust(9)} {status_text}".rstrip())
    return lines


def _bar(state: str, width: int) -> str:
    """Draw a bar for how close a state is to running, empty for a state of failure."""
    if not width or _RANK.get(state, _DONE + 1) > _DONE:
        return ""
    full = width * min(_RANK[state], len(STATES)) // len(STATES)
    return f"[{'=' * (full - 1)}>{' ' * (width - full)}]"
