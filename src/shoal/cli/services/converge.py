"""Waits until a service has converged, and shows the progress."""

from __future__ import annotations

import sys
import time
from collections.abc import Collection

import click

from shoal.cli.screen import overwriting, paint, redraws, state_colour, terminal_width
from shoal.cli.services.progress import (
    ServiceProgress,
    continues_rollback,
    describe,
    failure_of,
    final_failure,
    has_other_containers,
    indefinite_wait_reason,
    is_job,
    measure,
    monitor_ns,
    needs_only_monitoring,
    promotion_awaited,
    update_state,
)
from shoal.client.connection import Client
from shoal.core.settings.service import SCHEDULE, has_schedule
from shoal.core.tasks.waits import FOR_DAMAGED_DATA, FOR_MISSING_DATA
from shoal.errors import ShoalError
from shoal.language.texts import fit_to_width
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.lib.safe_text import printable_line
from shoal.model.states import AWAITS_NEXT_RUN
from shoal.model.status.waits import WaitKind

POLL_SECONDS = 0.2
# right after the change that ends a wait, the task still shows it
RECONSIDER_SECONDS = 1.0
_ANNOUNCED_WAITS = (
    WaitKind.HEALTH,
    WaitKind.OTHER_WRITER,
    WaitKind.CHOICE_OF_COPY,
    *FOR_DAMAGED_DATA,
    *FOR_MISSING_DATA,
)
WIDE_BAR = 50
WIDE_TERMINAL = 110


class NotConverged(ShoalError):
    """A service won't reach the state that was asked for, however long one waits."""


class ProgressScreen:
    """Shows lines: in place on a terminal, elsewhere each line whenever it changes."""

    def __init__(self, *, quiet: bool) -> None:
        self._quiet = quiet
        # wrapped lines couldn't be overwritten
        self._width = terminal_width() if redraws() else None
        self._shown: list[str] = []

    @property
    def bar_width(self) -> int:
        """Return the width of progress bars: docker's, half of it on a narrow terminal, 0 without a terminal."""
        if self._width is None:
            return 0
        return WIDE_BAR if self._width > WIDE_TERMINAL else WIDE_BAR // 2

    def show(self, lines: list[str]) -> None:
        if self._quiet or lines == self._shown:
            return
        if self._width is not None:
            fitted = [_painted(fit_to_width(printable_line(line), self._width - 1)) for line in lines]
            text = overwriting(len(self._shown), fitted)
            click.echo(text.encode(sys.stdout.encoding, "replace"), nl=False)
        else:
            for line in lines:
                if line not in self._shown:
                    click.echo(line)
        sys.stdout.flush()
        self._shown = lines


def _painted(line: str) -> str:
    """Colour the state in `NAME: STATE …`."""
    name, found, rest = line.partition(": ")
    state, gap, more = rest.partition(" ")
    return f"{name}{found}{paint(state, state_colour(state))}{gap}{more}"


def wait_until_converged(
    client: Client,
    service_id: str,
    *,
    quiet: bool,
    is_rollback: bool = False,
    before: Json | None = None,
    failed_services: Collection[str] = (),
) -> None:
    """Wait until all tasks have run for the monitoring period, a job is complete, or canaries await promotion.

    Ctrl-C ends only the waiting.

    Args:
        client: of the daemon.
        service_id: the service.
        quiet: show no progress.
        is_rollback: the user has asked for a rollback, so that one is no failure.
        before: the service before the change. A rollback that was under way then is no failure either.
        failed_services: the dependencies for which a task would wait in vain.

    Raises:
        NotConverged: the update was rolled back or has paused, a task has failed for good, or waits without a limit.
        RemoteError: the service was removed.
    """
    screen = ProgressScreen(quiet=quiet)
    watch = ServiceWatch(client, service_id, is_rollback, failed_services, bar_width=screen.bar_width)
    current = {"filters": {"service": [service_id], "_up-to-date": ["true"]}}
    try:
        while True:
            service = client.get(f"/services/{service_id}")
            watch.is_rollback = is_rollback or continues_rollback(before or {}, service)
            is_over = watch.is_over(service, client.get("/tasks", current), client.get("/nodes"), time.monotonic())
            screen.show(watch.lines)
            if is_over:
                return
            # polls, because the API has no call that waits for a service
            time.sleep(POLL_SECONDS)
    except KeyboardInterrupt:
        click.echo(
            f"\nOperation continuing in background.\nUse `shoal service ps {service_id}` to check progress.", err=True
        )
    finally:
        watch.print_warnings()


class ServiceWatch:
    """Decides from successive states of a service whether it has converged.

    Attributes:
        lines, summary: its progress, in full and in one line.
        must_complete: its tasks run once, and it isn't enough that they are running.
        stable_seconds: for a service that wasn't changed, how long its tasks had run before the wait.
    """

    def __init__(
        self,
        client: Client,
        service_id: str,
        is_rollback: bool,
        failed_services: Collection[str] = (),
        bar_width: int = 0,
    ) -> None:
        self._client = client
        self._id = service_id
        self._bar_width = bar_width
        self.is_rollback = is_rollback
        self._failed_services = failed_services
        self._converged_at: float | None = None
        self._blocked_at: float | None = None
        self._failed_ids: set[str] = set()
        self._warnings: dict[str, None] = {}
        self._announced: set[str] = set()
        self._first_seen: Json | None = None
        self.lines: list[str] = []
        self.summary = ""
        self.must_complete = False
        self.stable_seconds: float | None = None

    def print_warnings(self) -> None:
        """Print what its running tasks have reported, such as that they lack their data, and any later change."""
        for warning in self._warnings:
            click.echo(f"warning: {warning}", err=True)

    def _show(self, lines: list[str], summary: str = "") -> None:
        self.lines, self.summary = lines, summary or lines[-1]

    def is_over(self, service: Json, tasks: list[Json], nodes: list[Json], now: float) -> bool:
        """Judge the service by its up-to-date tasks. Raises NotConverged."""
        state = update_state(service)
        is_rolling_back = state.startswith("rollback_") and not self.is_rollback
        is_unchanged = self.stable_seconds is not None
        self._first_seen = self._first_seen or service
        if not is_rolling_back and has_other_containers(self._first_seen, service):
            name = service["Spec"]["Name"]
            self._warnings[f"{name} was changed again during the wait; see `shoal service history {name}`"] = None
        if _awaits_next_run(service) or (is_unchanged and _has_scheduled_runs(service)):
            self._show(["ready for its next run"])
            return True
        if waiting := promotion_awaited(service):
            self._show([waiting])
            return True
        if is_rolling_back and state != "rollback_started":
            raise NotConverged("; ".join(filter(None, (self._rolled_back(), failure_of(service)))))
        if failure := failure_of(service):
            raise NotConverged(failure)
        # a task may crash and be replaced between two polls
        if failed_ids := {task["ID"] for task in tasks if task["Status"]["State"] == "failed"} - self._failed_ids:
            self._failed_ids |= failed_ids
            self._converged_at = self._converged_at and now
        progress = measure(service, tasks, nodes)
        if self.must_complete:
            progress = progress._replace(running=sum(slot.state == "complete" for slot in progress.slots), job=True)
        self._note_errors(service["Spec"]["Name"], progress)
        if not progress.converged:
            # an update passes over tasks that wait for a node, so they may be outdated
            everything = self._all_tasks() if progress.waiting or len(progress.slots) < progress.wanted else tasks
            if obstacle := final_failure(service, tasks) or self._blocking_reason(service, progress, everything, now):
                raise NotConverged(f"{self._rolled_back()}; {obstacle}" if is_rolling_back else obstacle)
            if progress.waiting and _are_all_down(everything, nodes):
                progress = progress._replace(waiting=False)
        if is_rolling_back:
            self._show([f"rollback: {service['UpdateStatus'].get('Message', '')}"])
            return False
        return self._verify(service, progress, now)

    def _note_errors(self, service_name: str, progress: ServiceProgress) -> None:
        for slot in (each for each in progress.slots if each.error):
            text = f"{service_name}.{slot.name}: {slot.error}"
            if slot.state == "running":
                self._warnings[text] = None
            elif text not in self._announced:
                # at once and even with --quiet, since the wait may go on for minutes
                self._announced.add(text)
                if slot.wait is not None and slot.wait.kind in _ANNOUNCED_WAITS:
                    click.echo(f"warning: {text}", err=True)

    def _all_tasks(self) -> list[Json]:
        return list(self._client.get("/tasks", {"filters": {"service": [self._id]}}))

    def _rolled_back(self) -> str:
        history = self._client.get(f"/shoal/services/{self._id}/history")
        cause = next((each.get("RollbackCause", "") for each in history if each["Current"]), "")
        return f"service update rolled back {cause}".rstrip()

    def _blocking_reason(self, service: Json, progress: ServiceProgress, tasks: list[Json], now: float) -> str:
        """Return what a task waits for without a limit, once the other tasks have got as far as they can."""
        error = indefinite_wait_reason(tasks, self._failed_services)
        is_moving = any(slot.state not in ("pending", "running", "complete") for slot in progress.slots)
        if not error or is_moving:
            self._blocked_at = None
            return ""
        self._blocked_at = now if self._blocked_at is None else self._blocked_at
        # an update also stands still while it monitors its first batch
        is_monitoring = progress.running and not needs_only_monitoring(service)
        timeout_seconds = RECONSIDER_SECONDS + (monitor_ns(service) / 1e9 if is_monitoring else 0)
        return f"a task {error}" if now - self._blocked_at >= timeout_seconds else ""

    def _verify(self, service: Json, progress: ServiceProgress, now: float) -> bool:
        lines = describe(progress, self._bar_width)
        count = f"{progress.running}/{progress.wanted}"
        if not progress.converged:
            behind = (f"{each.state} {count} {each.error}" for each in progress.slots if each.state != "running")
            summary = next(behind, f"waiting {count}").rstrip()
            self._show(lines if self._converged_at is None else [*lines, "verify: Detected task failure"], summary)
            self._converged_at = None
            return False
        if progress.job:
            self._show([*lines, "job complete"])
            return True
        if self._converged_at is None:
            self._converged_at = now - (self.stable_seconds or 0)
        left = monitor_ns(service) / 1e9 - (now - self._converged_at)
        # the update of an unchanged service may have completed long before its tasks began to crash
        is_monitored = self.stable_seconds is None and update_state(service) in ("completed", "rollback_completed")
        if (left <= 0 and needs_only_monitoring(service)) or is_monitored:
            self._show([*lines, f"verify: Service {self._id} converged"], f"running {count}, converged")
            return True
        self._show(
            [*lines, f"verify: Waiting {int(max(left, 0)) + 1} seconds to verify that tasks are stable..."],
            f"running {count}, monitoring",
        )
        return False


def _are_all_down(tasks: list[Json], nodes: list[Json]) -> bool:
    """Whether a global service has tasks, but only on nodes that are down."""
    down = {node["ID"] for node in nodes if node["Status"]["State"] == "down"}
    return bool(tasks) and all(task.get("NodeID") in down for task in tasks)


def _awaits_next_run(service: ReadOnlyJson) -> bool:
    """Whether the last change of a service has left its run alone, or has created it without one."""
    if SCHEDULE.is_set(service["Spec"].get("Labels") or {}) and "PreviousSpec" not in service:
        return True
    return (service.get("UpdateStatus") or {}).get("Message") == AWAITS_NEXT_RUN


def _has_scheduled_runs(service: ReadOnlyJson) -> bool:
    labels = service["Spec"].get("Labels") or {}
    if not has_schedule(labels):
        return False
    policy = service["Spec"]["TaskTemplate"].get("RestartPolicy") or {}
    return is_job(service) or policy.get("Condition") in ("none", "on-failure")
