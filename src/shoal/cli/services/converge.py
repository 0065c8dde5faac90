"""Waits until a service has converged, and shows the progress."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Collection
from typing import Any

import click

from shoal.cli.screen import paint, redraws, state_colour, terminal_width
from shoal.cli.services.progress import (
    ServiceProgress,
    describe,
    endless_wait,
    failure_of,
    final_failure,
    is_decided,
    measure,
    monitor_ns,
    promotion_awaited,
    update_state,
)
from shoal.client.connection import Client
from shoal.errors import ShoalError
from shoal.language.texts import ellipsis
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line

POLL_SECONDS = 0.2
WIDE_BAR = 50
WIDE_TERMINAL = 110


class NotConverged(ShoalError):
    """A service won't reach the state that was asked for, however long one waits."""


class _Screen:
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
            up = f"\x1b[{len(self._shown)}A" if self._shown else ""
            written = "".join(f"\x1b[2K{_painted(ellipsis(printable_line(line), self._width - 1))}\n" for line in lines)
            click.echo(f"{up}{written}\x1b[J".encode(sys.stdout.encoding, "replace"), nl=False)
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
    now: Callable[[], float] | None = None,
    is_rollback: bool = False,
    failed_services: Collection[str] = (),
    must_complete: bool = False,
) -> None:
    """Wait until all tasks have run for the monitoring period, a job is complete, or canaries await promotion.

    Ctrl-C ends only the waiting.

    Args:
        client: of the daemon.
        service_id: the service.
        quiet: show no progress.
        now: returns the monotonic time; a caller's own function may raise to end the wait.
        is_rollback: the user has asked for a rollback, so that one is no failure.
        failed_services: names of services that aren't worth waiting for, if this one depends on them.
        must_complete: the tasks run once, and it isn't enough that they are running.

    Raises:
        NotConverged: the update was rolled back or has paused, a task has failed for good, or waits without a limit.
        RemoteError: the service was removed.
    """
    watch = _Watch(client, service_id, _Screen(quiet=quiet), is_rollback, failed_services, must_complete)
    try:
        while not watch.is_over((now or time.monotonic)()):
            # polls, because the API has no call that waits for a service
            time.sleep(POLL_SECONDS)
    except KeyboardInterrupt:
        click.echo(
            f"\nOperation continuing in background.\nUse `shoal service ps {service_id}` to check progress.", err=True
        )
    finally:
        for warning in watch.warnings:
            click.echo(f"warning: {warning}", err=True)


class _Watch:
    """Follows one service. `warnings` collects what its running tasks report, such as that they lack their data."""

    def __init__(
        self,
        client: Client,
        service_id: str,
        screen: _Screen,
        is_rollback: bool,
        failed_services: Collection[str],
        must_complete: bool,
    ) -> None:
        self._client = client
        self._id = service_id
        self._screen = screen
        self._is_rollback = is_rollback
        self._failed_services = failed_services
        self._must_complete = must_complete
        self._converged_at: float | None = None
        self._blocked_at: float | None = None
        self.warnings: dict[str, None] = {}

    def is_over(self, now: float) -> bool:
        """Look at the service once, and show its progress. Raises NotConverged."""
        service = self._client.get(f"/services/{self._id}")
        state = update_state(service)
        is_going_back = state.startswith("rollback_") and not self._is_rollback
        if waiting := promotion_awaited(service):
            self._screen.show([waiting])
            return True
        if is_going_back and state != "rollback_started":
            raise NotConverged("; ".join(filter(None, (self._rolled_back(), failure_of(service)))))
        if failure := failure_of(service):
            raise NotConverged(failure)
        tasks, nodes = self._tasks({"_up-to-date": {"true": True}}), self._client.get("/nodes")
        progress = measure(service, tasks, nodes)
        if self._must_complete:
            progress = progress._replace(running=sum(slot.state == "complete" for slot in progress.slots), job=True)
        for slot in progress.slots:
            if slot.state == "running" and slot.error:
                self.warnings[f"{service['Spec']['Name']}.{slot.name}: {slot.error}"] = None
        if not progress.converged:
            # an update passes over tasks that wait for a node, so they may be outdated
            everything = self._tasks({}) if progress.waiting or len(progress.slots) < progress.wanted else tasks
            if obstacle := final_failure(service, tasks) or self._lasting_wait(service, progress, everything, now):
                raise NotConverged(f"{self._rolled_back()}; {obstacle}" if is_going_back else obstacle)
            if progress.waiting and _are_all_down(everything, nodes):
                progress = progress._replace(waiting=False)
        if is_going_back:
            self._screen.show([f"rollback: {service['UpdateStatus'].get('Message', '')}"])
            return False
        return self._verify(service, progress, now)

    def _tasks(self, filters: dict[str, Any]) -> list[Json]:
        query = {"filters": json.dumps({"service": {self._id: True}, **filters})}
        tasks: list[Json] = self._client.get("/tasks", query)
        return tasks

    def _rolled_back(self) -> str:
        history = self._client.get(f"/shoal/services/{self._id}/history")
        cause = next((each.get("RollbackCause", "") for each in history if each["Current"]), "")
        return f"service update rolled back {cause}".rstrip()

    def _lasting_wait(self, service: Json, progress: ServiceProgress, tasks: list[Json], now: float) -> str:
        """Return what a task waits for without a limit, once the other tasks have got as far as they can."""
        error = endless_wait(tasks, self._failed_services)
        is_moving = any(slot.state not in ("pending", "running", "complete") for slot in progress.slots)
        if not error or is_moving:
            self._blocked_at = None
            return ""
        self._blocked_at = now if self._blocked_at is None else self._blocked_at
        # an update also stands still while it monitors its first batch
        timeout_seconds = monitor_ns(service) / 1e9 + 1 if progress.running and not is_decided(service) else 0
        return f"a task {error}" if now - self._blocked_at >= timeout_seconds else ""

    def _verify(self, service: Json, progress: ServiceProgress, now: float) -> bool:
        lines = describe(progress, self._screen.bar_width)
        if not progress.converged:
            self._screen.show(lines if self._converged_at is None else [*lines, "verify: Detected task failure"])
            self._converged_at = None
            return False
        if progress.job:
            self._screen.show([*lines, "job complete"])
            return True
        self._converged_at = now if self._converged_at is None else self._converged_at
        left = monitor_ns(service) / 1e9 - (now - self._converged_at)
        if (left <= 0 and is_decided(service)) or update_state(service) in ("completed", "rollback_completed"):
            self._screen.show([*lines, f"verify: Service {self._id} converged"])
            return True
        self._screen.show(
            [*lines, f"verify: Waiting {int(max(left, 0)) + 1} seconds to verify that tasks are stable..."]
        )
        return False


def _are_all_down(tasks: list[Json], nodes: list[Json]) -> bool:
    """Whether a global service has tasks, but only on nodes that are down."""
    down = {node["ID"] for node in nodes if node["Status"]["State"] == "down"}
    return bool(tasks) and all(task.get("NodeID") in down for task in tasks)
