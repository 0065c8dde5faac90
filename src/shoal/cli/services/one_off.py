"""Runs a one-off task for `service run` and `stack run`, attached to the terminal."""

from __future__ import annotations

import math
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

import click

from shoal.cli.grammar import flag
from shoal.cli.services.progress import ENDED
from shoal.cli.services.sending import print_warnings
from shoal.cli.terminal import NO_TTY, join_streams, terminal_and_input
from shoal.client.connection import Client, RemoteError
from shoal.client.waiting import wait_for
from shoal.errors import ShoalError
from shoal.lib.json_types import Json

RENEW_SECONDS = 5.0
PLACEMENT_SECONDS = 10.0
# includes the pull of the image
START_SECONDS = 1800.0
REPORT_SECONDS = 5.0
OUTAGE_SECONDS = 30.0


def one_off_flags(function: Any) -> Any:
    for add in (
        flag("--workdir", "string", "Working directory in the container", short="-w"),
        flag("--user", "string", "User to run as (USER[:GROUP])", short="-u"),
        flag("--rm", text="Accepted as in Compose: the task is always removed"),
        flag("--no-deps", text="Accepted as in Compose: no other service is started"),
        NO_TTY,
        flag("--tty", text="Allocate a pseudo-terminal", short="-t"),
        flag("--interactive", text="Keep standard input open", short="-i"),
        flag("--env", "list", "Environment variables", short="-e", many=True),
        flag("--entrypoint", "string", "Program that replaces the service's entrypoint"),
        flag("--detach", text="Run it in the background, and print its name", short="-d"),
    ):
        function = add(function)
    return function


def one_off_request(words: tuple[str, ...], given: Json) -> Json:
    has_terminal, sends_input = terminal_and_input(given)
    return {
        "Args": words[1:] if words[:1] == ("--",) else words,
        "Entrypoint": given["entrypoint"],
        "Env": [f"{each}={os.environ[each]}" if each in os.environ else each for each in given["env"]],
        "User": given["user"] or "",
        "Dir": given["workdir"] or "",
        "TTY": has_terminal,
        "OpenStdin": sends_input,
        "Detach": bool(given["detach"]),
    }


def run_one_off(client: Client, path: str, body: Json, headers: Mapping[str, str] | None = None) -> None:
    """Have the task created, and unless it is detached, exit with its code."""
    made = client.post(path, body, headers=headers)
    print_warnings(made)
    if body["Detach"]:
        click.echo(made["Name"])
        return
    with _leased(client, made["ID"]):
        task = _wait_for_task(client, made["ID"], ("starting", "running", *ENDED), START_SECONDS)
        if task["Status"]["State"] not in ENDED:
            _attach(client, task, body["TTY"], body["OpenStdin"])
        status = _wait_for_end(client, made["ID"])
    if status["State"] != "complete":
        code, reason = status.get("ContainerStatus", {}).get("ExitCode", 0), status.get("Err") or "the task was stopped"
        if reason != f"task: non-zero exit ({code})":
            click.echo(reason, err=True)
        sys.exit(max(code, 1))


@contextmanager
def _leased(client: Client, service_id: str) -> Iterator[None]:
    """Keep the task during the block, and then remove it. If this process dies, the leader does that."""
    ended = threading.Event()

    def renew() -> None:
        while not ended.wait(RENEW_SECONDS):
            with suppress(ShoalError):
                client.post(f"/shoal/services/{service_id}/renew")

    threading.Thread(target=renew, daemon=True).start()
    before = signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)
        ended.set()
        with suppress(ShoalError):
            client.delete(f"/services/{service_id}")


def _wait_for_task(client: Client, service_id: str, states: tuple[str, ...], seconds: float) -> Json:
    began_at, told = time.monotonic(), {""}

    def look() -> Json:
        tasks = wait_for(
            lambda: client.get("/tasks", {"filters": {"service": [service_id]}}), "the task", OUTAGE_SECONDS
        )
        # one that hasn't begun may get a successor, as when its data is accepted
        task: Json = max(tasks, key=lambda each: each["CreatedAt"])
        status = task["Status"]
        if status["State"] in states:
            return task
        if not task.get("NodeID") and status.get("Err") and time.monotonic() - began_at > PLACEMENT_SECONDS:
            raise ShoalError(f"the task cannot start: {status['Err']}")
        if task.get("NodeID") and status.get("Err", "") not in told:
            told.add(status["Err"])
            click.echo(f"warning: the task {status['Err']}", err=True)
        if task.get("NodeID") and client.get(f"/nodes/{task['NodeID']}")["Status"]["State"] == "down":
            raise ShoalError("the task's node is down, so the command's result is unknown")
        return {}

    return wait_for(look, "the task to start", seconds)


def _wait_for_end(client: Client, service_id: str) -> Json:
    """Return the final status. If the connection has broken, a migration must not be stopped halfway for that."""
    with suppress(ShoalError):
        return dict(_wait_for_task(client, service_id, ENDED, REPORT_SECONDS)["Status"])
    click.echo("warning: the output has ended before the command, and may be incomplete; waiting for its end", err=True)
    return dict(_wait_for_task(client, service_id, ENDED, math.inf)["Status"])


def _attach(client: Client, task: Json, has_terminal: bool, sends_input: bool) -> None:
    path = f"/containers/{task['ID']}"

    def resize(height: int, width: int) -> None:
        with suppress(RemoteError):
            _wait_for_task(client, task["ServiceID"], ("running", *ENDED), START_SECONDS)
            client.post(f"{path}/resize", query={"h": height, "w": width})

    query = {"stream": True, "stdin": sends_input, "stdout": True, "stderr": True}
    with client.hijack(f"{path}/attach", query=query) as stream:
        join_streams(
            stream, has_terminal=has_terminal, sends_input=sends_input, resize=resize if has_terminal else None
        )
