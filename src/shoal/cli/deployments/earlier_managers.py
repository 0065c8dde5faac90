"""Judges a deployment or a rollback in the client, for managers of Shoal 0.5 and earlier, which store no verdict.

Each service is watched as after `service update`. Once all have converged, the wait goes on until the servers behind
their routes listen. A service that has failed, or is late, gets its last log lines and a line in the error.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Mapping
from datetime import datetime
from functools import partial

import click

from shoal.cli.deployments.task_logs import last_log_lines, recipe_notes
from shoal.cli.deployments.waiting import DEFAULT_WAIT_NS, print_left_waiting
from shoal.cli.services.converge import POLL_SECONDS, NotConverged, ProgressScreen, ServiceWatch
from shoal.cli.services.findings import findings_about, print_findings
from shoal.cli.services.progress import update_state
from shoal.cli.stacks.recipes import role_of
from shoal.client.connection import Client
from shoal.client.parallel import in_parallel
from shoal.compose.converting.start_order import COMPLETED
from shoal.compose.recipes.postgres import APPLY, CHECK
from shoal.core.earlier_sentences import EARLIER_LISTENS_ELSEWHERE
from shoal.core.settings.service import DEPENDS_ON, QUORUM
from shoal.errors import ShoalError
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.language.texts import duration_text
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line
from shoal.model.status.kinds import ROUTE

# for the server behind a route, without `--timeout`; the first tasks of a service count as running before it listens
MAX_LISTEN_WAIT_SECONDS = 240.0
FINDINGS_POLL_SECONDS = 1.0


class StackWait:
    """The wait for some services of a stack.

    Args:
        service_ids: by name.
        unchanged_at: for services that weren't written, a recent time by the manager's clock. What their tasks had
            run by then counts as monitored.
    """

    def __init__(
        self,
        client: Client,
        stack: str,
        service_ids: Mapping[str, str],
        unchanged_at: Mapping[str, str],
        *,
        rolled_back: Collection[str] = (),
    ) -> None:
        self._client = client
        self._stack = stack
        self._ids = service_ids
        self._unchanged_at = unchanged_at
        self._failures: dict[str, str] = {}
        self._warnings: list[str] = []
        self._notes: list[str] = []
        self._watches = {
            name: ServiceWatch(client, service_id, name in rolled_back, self._failures)
            for name, service_id in service_ids.items()
        }
        self._pending = dict(self._watches)
        self._updated: dict[str, None] = {}
        # the name of its service, for each task that ran when the wait for that service ended
        self._verified_tasks: dict[str, str] = {}

    def run(self, timeout_ns: int | None, *, quiet: bool) -> None:
        """Raises ShoalError with all services that have failed or are late. Ctrl-C ends only the waiting."""
        listen_seconds = math.inf if timeout_ns else MAX_LISTEN_WAIT_SECONDS
        timeout_ns = timeout_ns or DEFAULT_WAIT_NS
        screen, deadline = ProgressScreen(quiet=quiet), time.monotonic() + timeout_ns / 1e9
        try:
            while True:
                self._poll()
                screen.show([f"{name}: {self._summary(name)}" for name in self._watches])
                if not self._pending or time.monotonic() > deadline:
                    break
                time.sleep(POLL_SECONDS)
            findings = self._findings_once_routes_answer(screen, min(deadline, time.monotonic() + listen_seconds))
            if not self._failures:
                for finding in _with_previews(findings):
                    if finding.get("ClosedPort"):
                        self._failures[finding["Subject"]] = finding["Text"]
        except KeyboardInterrupt:
            print_left_waiting(self._stack)
            self._pending.clear()
            findings = findings_about(self._client, self._ids)
        for watch in self._watches.values():
            watch.print_warnings()
        for note in self._notes:
            click.echo(note, err=True)
        for warning in self._warnings:
            click.echo(f"warning: {warning}", err=True)
        self._warn_of_mixture()
        print_findings(findings, quiet=quiet)
        self._raise_failures(timeout_ns)

    def _raise_failures(self, timeout_ns: int) -> None:
        """A service that is still pending has failed by being late."""
        for name in (*self._failures, *self._pending):
            error = self._print_last_log(name)
            late = f"the stack has not converged within {duration_text(timeout_ns)}"
            if error:
                late += f" ({error})"
            self._failures.setdefault(name, f"{late}; the deployment continues in the background")
        if self._failures:
            raise ShoalError("\n".join(f"{name}: {text}" for name, text in self._failures.items()))

    def _findings_once_routes_answer(self, screen: ProgressScreen, deadline: float) -> dict[str, list[Json]]:
        """Wait while the server behind a route is still expected to listen, and return the last findings."""
        while True:
            findings = findings_about(self._client, self._ids)
            starting = {}
            for finding in _with_previews(findings):
                if finding["Kind"] == ROUTE and finding.get("Expected"):
                    starting[finding["Subject"]] = _not_listening_text(finding)
            screen.show([f"{name}: {starting.get(name) or self._summary(name)}" for name in self._ids])
            if not starting or self._failures or time.monotonic() > deadline:
                return findings
            time.sleep(FINDINGS_POLL_SECONDS)

    def _poll(self) -> None:
        """Look at the swarm once, and end the wait for the services that have converged or failed."""
        get, of_stack = self._client.poll, {"label": [f"{NAMESPACE_LABEL}={self._stack}"]}
        services, tasks, nodes = in_parallel(
            partial(get, "/services", {"filters": of_stack}),
            partial(get, "/tasks", {"filters": {**of_stack, "_up-to-date": ["true"]}}),
            partial(get, "/nodes"),
        )
        by_id, now = {service["ID"]: service for service in services}, time.monotonic()
        awaited = {
            name for service in services for name, what in DEPENDS_ON.of(service["Spec"]["Labels"]) if what == COMPLETED
        }
        self._watch_again(tasks)
        for name, watch in list(self._pending.items()):
            # for one that was removed, this raises the daemon's error
            service = by_id.get(self._ids[name]) or get(f"/services/{self._ids[name]}")
            own = [task for task in tasks if task["ServiceID"] == service["ID"]]
            if update_state(service) and name not in self._unchanged_at and not watch.is_rollback:
                self._updated[name] = None
            watch.must_complete = name in awaited
            if name in self._unchanged_at:
                watch.stable_seconds = _stable_seconds(service, own, self._unchanged_at[name])
                if self._serves_without_some(service, own, nodes):
                    del self._pending[name]
                    continue
            try:
                if watch.is_over(service, own, nodes, now):
                    del self._pending[name]
                    self._verified_tasks |= {task["ID"]: name for task in own if task["Status"]["State"] == "running"}
                    if own and role_of(service["Spec"]) == APPLY and name not in self._unchanged_at:
                        self._notes += recipe_notes(self._client, name, own)
            except NotConverged as error:
                self._failures[name] = error.message
                del self._pending[name]
                if role_of(service["Spec"]) in (CHECK, APPLY):
                    # the database, and all that needs it, would wait in vain
                    self._pending.clear()
                    return

    def _watch_again(self, tasks: list[Json]) -> None:
        """A service may fail after its own wait has ended, while the rest of the stack is still starting."""
        for task in tasks:
            if task["Status"]["State"] == "failed" and (name := self._verified_tasks.pop(task["ID"], None)):
                error = printable_line(task["Status"].get("Err", ""))
                self._warnings.append(f"a task of {name} had started, but then failed: {error}")
                self._pending[name] = self._watches[name]

    def _serves_without_some(self, service: Json, tasks: list[Json], nodes: list[Json]) -> bool:
        """Warn of an unchanged quorum that works although a member's host is away; return whether it is one."""
        name = service["Spec"]["Name"]
        is_at_rest = update_state(service) in ("", "completed", "rollback_completed")
        if not QUORUM.of(service["Spec"]["Labels"]) or not is_at_rest:
            return False
        connected = {node["ID"] for node in nodes if node["Status"]["State"] == "ready"}
        if all(task.get("NodeID") in connected for task in tasks if task["DesiredState"] in ("ready", "running")):
            return False
        members = next((quorum for quorum in self._client.get("/shoal/members") if quorum["Service"] == name), None)
        if members is None or not members.get("Serves") or members["Ready"] >= members["Replicas"]:
            return False
        count = f"{members['Ready']}/{members['Replicas']}"
        self._watches[name].summary = f"running {count}, unchanged"
        self._warnings.append("; ".join((f"{name} serves with only {count} members", *members["Waits"])))
        return True

    def _summary(self, name: str) -> str:
        return "failed" if name in self._failures else self._watches[name].summary

    def _tasks_of_release(self, service_id: str) -> list[Json]:
        """Return the tasks since the last update began, even if it was rolled back; without one, the current ones."""
        service = self._client.find(f"/services/{service_id}") or {}
        began = (service.get("UpdateStatus") or {}).get("StartedAt")
        if not began:
            return self._client.find("/tasks", {"filters": {"service": [service_id], "_up-to-date": ["true"]}}) or []
        tasks = self._client.find("/tasks", {"filters": {"service": [service_id]}}) or []
        began_at = datetime.fromisoformat(began)
        return [task for task in tasks if datetime.fromisoformat(task["CreatedAt"]) >= began_at]

    def _warn_of_mixture(self) -> None:
        """Warn if some updates have succeeded and others have failed, so that the stack has two releases."""
        updated = [name for name in self._updated if name not in self._failures]
        if updated and any(name in self._updated for name in self._failures):
            remedy = f"`shoal stack rollback {self._stack}` undoes the whole deployment"
            click.echo(f"warning: the new release stays in {', '.join(updated)}; {remedy}", err=True)

    def _print_last_log(self, name: str) -> str:
        """Print the end of the log of the task that failed last, or is still starting; return the last error."""
        tasks = self._tasks_of_release(self._ids[name])
        tasks.sort(key=lambda task: datetime.fromisoformat(task["CreatedAt"]), reverse=True)
        failed = [task for task in tasks if task["Status"].get("Err")]
        starting = [task for task in tasks if task["Status"]["State"] == "starting"]
        suspects = failed or starting
        if not suspects:
            return ""
        for line in last_log_lines(self._client, suspects[0]):
            click.echo(f"{name} | {line}", err=True)
        return str(suspects[0]["Status"].get("Err", ""))


def wait_for_rollback(client: Client, stack: str, plan: Json, timeout_ns: int | None, *, quiet: bool) -> None:
    """Raises ShoalError."""
    rolled_back = [step["Name"] for step in plan["Services"] if not step.get("IsTrial")]
    written = {step["Name"]: step["ID"] for step in plan["Services"] if step.get("StartsTasks")}
    if written:
        StackWait(client, stack, written, {}, rolled_back=rolled_back).run(timeout_ns, quiet=quiet)


def _not_listening_text(finding: Json) -> str:
    _, found, ports = finding["Text"].partition(EARLIER_LISTENS_ELSEWHERE)
    if found:
        return f"not listening yet{found}{ports}: check shoal.https.port"
    return "not listening yet"


def _with_previews(findings: Mapping[str, list[Json]]) -> list[Json]:
    """The failure of a preview is only a risk, but it still fails its deployment."""
    return [*findings["Alerts"], *findings["Risks"]]


def _stable_seconds(service: Json, tasks: list[Json], until: str) -> float:
    """Return for how long a service's tasks had been unchanged at that time."""
    changed_at = max(datetime.fromisoformat(item["UpdatedAt"]) for item in tasks or [service])
    return max((datetime.fromisoformat(until) - changed_at).total_seconds(), 0.0)
