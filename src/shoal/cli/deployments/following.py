"""Shows a deployment until the leader has reached its verdict. Nothing here decides anything.

The command may stay a little longer than that. If `web` has failed, the verdict is there while `web` is still rolling
back, and a script that goes on at once would meet a stack that is changing.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Sequence

import click

from shoal.cli.deployments.board import Board, Row
from shoal.cli.deployments.early_end import Standstill
from shoal.cli.deployments.outages import despite_outages
from shoal.cli.deployments.task_logs import log_of
from shoal.cli.deployments.wording import ON_THEIR_WAY, awaits_promotion, rows_of
from shoal.client.connection import Client
from shoal.lib.json_types import Json

POLL_SECONDS = 0.15
# a service that the deployment hasn't touched may be between two tasks, as during its backup
RETURN_SECONDS = 15.0


def follow(
    client: Client,
    stack: str,
    number: int,
    board: Board,
    timeout_ns: int | None,
    further_rows: Sequence[Row] = (),
    *,
    awaited: Collection[str] = (),
    prints_log: bool = True,
) -> Json:
    """Return the last view of a deployment, after printing the log of the task that has made it fail.

    `awaited`: the services that must come to rest too, whether or not the deployment has written them.
    """
    deadline = math.inf
    if timeout_ns:
        deadline = time.monotonic() + timeout_ns / 1e9
    path = f"/shoal/stacks/{stack}/deployments/{number}"
    query = {"all": True} if awaited else None
    log: list[str] | None = None
    standstill = Standstill(stack)
    while True:
        deployment: Json = despite_outages(lambda: client.poll(path, query))
        by_name = {row.name: row for row in (*rows_of(stack, deployment, awaited), *further_rows)}
        rows = list(by_name.values())
        if prints_log and log is None and deployment["Failure"]:
            # read at once, since the undo may remove the service with its logs
            log = log_of(client, stack, deployment["Failure"]["Service"], deployment["Failure"]["TaskID"])
        has_verdict = deployment["Outcome"] != "running" or awaits_promotion(deployment)
        if has_verdict and not _is_moving(deployment, awaited):
            may_return = deployment["Down"] and deployment["Phase"] != "failed" and "AllServices" not in deployment
            if not may_return and not _recovers(deployment):
                break
            deadline = min(deadline, time.monotonic() + RETURN_SECONDS)
        if time.monotonic() >= deadline:
            break
        board.show([*rows, *standstill.advice(deployment, rows)])
        time.sleep(POLL_SECONDS)
    board.close(rows)
    for line in log or ():
        click.echo(line, err=bool(awaited))
    return deployment


def _is_moving(deployment: Json, awaited: Collection[str]) -> bool:
    """Whether a service is still on its way after the verdict, as in its own rollback after a failure."""
    if deployment["Phase"] == "failed" and not deployment["Obstacle"]:
        return any(map(_is_on_its_way, deployment["Progress"]))
    if deployment["Phase"] == "live":
        reports = [report for report in deployment.get("AllServices", ()) if report["Name"] in awaited]
        return any(report["Condition"] in ON_THEIR_WAY for report in reports)
    return False


def _recovers(deployment: Json) -> bool:
    """Whether the leader is about to call a failed deployment live, since a late service works now."""
    conditions = {report["Condition"] for report in deployment["Progress"]}
    is_hindered = deployment["Obstacle"] or deployment.get("SiteNotes")
    return deployment["Phase"] == "failed" and not is_hindered and conditions == {"passed"}


def _is_on_its_way(report: Json) -> bool:
    is_rolling_back = (report.get("Update") or {}).get("State") == "rollback_started"
    return report["Condition"] in ("busy", "starting") or (report["Condition"] == "failed" and is_rolling_back)
