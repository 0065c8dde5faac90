"""`stack deploy --wait`: shows the leader's verdict, and fails with a line for each service that doesn't work.

The leader judges what a deployment has written, but this command promises that all services of the files work. So it
also fails if the deployment is live while an unchanged worker is down.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping
from contextlib import suppress

import click

from shoal.cli.deployments import wording
from shoal.cli.deployments.board import Board
from shoal.cli.deployments.effects.report import Report
from shoal.cli.deployments.following import follow
from shoal.cli.deployments.task_logs import log_of
from shoal.cli.deployments.task_warnings import new_risks, notes_of_tasks, print_warnings
from shoal.cli.effects import print_effects
from shoal.cli.screen import say
from shoal.cli.services.findings import findings_about, print_findings
from shoal.client.connection import Client
from shoal.errors import ShoalError
from shoal.language.texts import duration_text
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.lib.safe_text import printable_line
from shoal.model.stacks.effects import caution

DEFAULT_WAIT_NS = 600_000_000_000
_WORKING = ("passed", "awaiting-promotion")


def wait_for_verdict(
    client: Client,
    report: Report,
    number: int,
    specs: Mapping[str, ReadOnlyJson],
    unchanged: Collection[str],
    timeout_ns: int | None,
    *,
    quiet: bool,
) -> None:
    """Raises ShoalError with all services that have failed or are late. Ctrl-C ends only the waiting."""
    stack, timeout_ns, began_at = report.stack, timeout_ns or DEFAULT_WAIT_NS, time.monotonic()
    written = {name: spec for name, spec in specs.items() if name not in unchanged}
    board = Board([name.removeprefix(f"{stack}_") for name in specs], quiet=quiet)
    try:
        deployment = follow(client, stack, number, board, timeout_ns, awaited=specs)
    except KeyboardInterrupt:
        print_left_waiting(stack)
        return
    reports = _final_reports(deployment, specs)
    failures = _failures(deployment, reports, specs, timeout_ns)
    with suppress(ShoalError):
        for note in notes_of_tasks(client, stack, written, deployment):
            click.echo(note, err=True)
        _print_further_logs(client, stack, deployment, [reports[name] for name in failures if name in reports])
    unchanged_reports = [report for name, report in reports.items() if name not in written]
    own_reports = [report for report in deployment["Progress"] if report["Name"] in written]
    print_warnings(deployment | {"Progress": [*own_reports, *unchanged_reports]})
    passed = [name for name in written if name not in failures and reports[name].get("Update")]
    if passed and any(name in written for name in failures):
        remedy = f"`shoal stack rollback {stack}` undoes the whole deployment"
        print_effects([caution(f"the new release stays in {', '.join(passed)}; {remedy}")])
    found = findings_about(client, specs)
    print_findings(found | {"Risks": [] if quiet else new_risks(report, found)}, quiet=quiet)
    if failures:
        raise ShoalError("\n".join(f"{name}: {printable_line(text)}" for name, text in failures.items()))
    verdict = wording.verdict(stack, deployment, round(time.monotonic() - began_at), is_new=bool(written))
    if deployment["Phase"] in ("undone", "replaced"):
        raise ShoalError(verdict)
    if not quiet:
        say(verdict)


def print_left_waiting(stack: str) -> None:
    click.echo(f"\nOperation continuing in background.\nUse `shoal stack ps {stack}` to check progress.", err=True)


def _final_reports(deployment: Json, names: Collection[str]) -> dict[str, Json]:
    """Once a deployment is live, only the present counts."""
    reports = list(deployment["AllServices"])
    if deployment["Phase"] != "live":
        reports += deployment["Progress"]
    # the last report on a service counts
    return {report["Name"]: report for report in reports if report["Name"] in names}


def _failures(deployment: Json, reports: Mapping[str, Json], names: Collection[str], timeout_ns: int) -> dict[str, str]:
    """Return a reason for each service that doesn't work, or one for the deployment if no service explains it."""
    failures = {name: "it was removed meanwhile" for name in names if name not in reports}
    culprit = deployment["Failure"] or {}
    for name, report in reports.items():
        if name == culprit.get("Service"):
            failures[name] = _update_failure(report) or culprit["Reason"]
        elif report["Condition"] in wording.ON_THEIR_WAY and culprit:
            failures[name] = report["Text"]
        elif report["Condition"] in wording.ON_THEIR_WAY:
            late = f"the stack has not converged within {duration_text(timeout_ns)} ({report['Text']})"
            failures[name] = f"{late}; the deployment continues in the background"
        elif report["Condition"] not in _WORKING:
            failures[name] = _update_failure(report) or report["Text"]
    has_not_passed = deployment["Outcome"] == "running" or deployment["Phase"] == "failed"
    if has_not_passed and not failures and not wording.awaits_promotion(deployment):
        late = f"the stack has not converged within {duration_text(timeout_ns)}"
        failures[culprit.get("Service") or f"deployment {deployment['Number']}"] = culprit.get("Reason") or late
    return failures


def _update_failure(report: Json) -> str:
    """Return the line that `service update` would print."""
    update = report.get("Update") or {}
    if report["Condition"] != "failed":
        return ""
    if update.get("State") == "paused":
        return f"service update paused: {update['Message']}"
    if update.get("State") == "rollback_paused":
        return f"service update rolled back {update['Cause']}; service rollback paused: {update['Message']}"
    if update.get("Cause"):
        return f"service update rolled back {update['Cause']}"
    return ""


def _print_further_logs(client: Client, stack: str, deployment: Json, reports: Collection[Json]) -> None:
    """The culprit's log has been printed."""
    for report in reports:
        if report["Name"] != (deployment["Failure"] or {}).get("Service"):
            for line in log_of(client, stack, report["Name"], report.get("TaskID", "")):
                click.echo(line, err=True)
