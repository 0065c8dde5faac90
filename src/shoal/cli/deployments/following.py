"""Shows a deployment until the leader has reached its verdict. Nothing here decides anything."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from contextlib import suppress

import click

from shoal.cli.deployments.board import Board, Row
from shoal.cli.deployments.wording import awaits_promotion, rows_of
from shoal.cli.stacks.history.outages import despite_outages
from shoal.cli.stacks.task_logs import last_log_lines
from shoal.client.connection import Client
from shoal.errors import ShoalError
from shoal.lib.json_types import Json

POLL_SECONDS = 0.15
# a service that the deployment hasn't touched may be between two tasks, as during its backup
RETURN_SECONDS = 15.0


def follow(
    client: Client, stack: str, number: int, board: Board, timeout_ns: int | None, further_rows: Sequence[Row] = ()
) -> Json:
    """Return the last view of a deployment, after printing the log of the task that has made it fail."""
    deadline = time.monotonic() + (timeout_ns / 1e9 if timeout_ns else math.inf)
    log: list[str] | None = None
    while True:
        deployment: Json = despite_outages(lambda: client.poll(f"/shoal/stacks/{stack}/deployments/{number}"))
        rows = list({row.name: row for row in (*rows_of(stack, deployment), *further_rows)}.values())
        if log is None and deployment["Failure"]:
            log = _log_of(client, stack, deployment["Failure"])
        if deployment["Outcome"] != "running" or awaits_promotion(deployment):
            may_return = deployment["Down"] and deployment["Outcome"] != "failed"
            deadline = min(deadline, time.monotonic() + (RETURN_SECONDS if may_return else 0))
        if time.monotonic() >= deadline:
            break
        board.show(rows)
        time.sleep(POLL_SECONDS)
    board.close(rows)
    for line in log or ():
        click.echo(line)
    return deployment


def _log_of(client: Client, stack: str, failure: Json) -> list[str]:
    with suppress(ShoalError):
        if failure["TaskID"]:
            lines = last_log_lines(client, client.get(f"/tasks/{failure['TaskID']}"))
            return [f"  {failure['Service'].removeprefix(f'{stack}_')} | {line}" for line in lines]
    return []
