"""`shoal doctor`: diagnoses this node and its connections, and traces requests to a service."""

from __future__ import annotations

import json
import sys
from typing import Any

import click

from shoal.cli.grammar import command, flag
from shoal.cli.screen import paint, state_colour
from shoal.cli.services.trace import lines, trace
from shoal.cli.session import connect, filter_query
from shoal.client.connection import DaemonUnreachable
from shoal.errors import InvalidArgument, ShoalError
from shoal.model.status.diagnosis import GOOD, NOTE, PROBLEM, CheckResult

NO_DAEMON = "to check the connections to other nodes too, start shoald, or give its address with -H or DOCKER_HOST"


class ProblemsFound(ShoalError):
    """There are problems; they have been printed."""


@command("doctor", "[OPTIONS]", "Diagnose this node and its connections, and suggest remedies")
@flag("--format", "string", "json")
@flag("--network-trace", "service", "Show the path of requests to a service instead")
def doctor(format: str | None, network_trace: str | None) -> None:  # noqa: A002
    """Print the findings, and exit with 1 if there is a problem."""
    if format not in (None, "json"):
        raise InvalidArgument(f'--format "{format}" is not supported: use json')
    if network_trace is not None:
        _trace(network_trace, format)
        return
    node, findings = _findings()
    if format is not None:
        click.echo(json.dumps({"Node": node, "Findings": findings}, indent=4, ensure_ascii=False))
    else:
        click.echo("\n".join(_lines(node, findings)))
    problems = sum(finding["Level"] == PROBLEM for finding in findings)
    if problems:
        raise ProblemsFound(f"{problems} problem{'s' if problems > 1 else ''} found")


def _findings() -> tuple[str, list[dict[str, str]]]:
    """Ask the daemon, or check only this machine if there is none."""
    client = connect()
    try:
        response = client.get("/shoal/doctor")
    except DaemonUnreachable as error:
        if not sys.platform.startswith("linux"):
            raise
        from shoal.api.endpoints.doctor import finding_view
        from shoal.daemon.doctor.examination import examine_this_machine

        # a daemon that never ran here is not a problem
        level = NOTE if isinstance(error.__cause__, FileNotFoundError) else PROBLEM
        absent = CheckResult(check="daemon", level=level, text=error.message, remedy=NO_DAEMON)
        return "this machine", [finding_view(finding) for finding in (*examine_this_machine(), absent)]
    return response["Node"], response["Findings"]


def _lines(node: str, findings: list[dict[str, str]]) -> list[str]:
    width = max(len(finding["Check"]) for finding in findings)
    written = [f"As seen from {node} (run this on each node, as results may differ):"]
    for finding in findings:
        level = paint(f"{finding['Level']:<8}", state_colour(finding["Level"]))
        written.append(f"{level} {finding['Check']:<{width}}  {finding['Text']}")
        if finding["Remedy"] and finding["Level"] != GOOD:
            written.append(f"{'':<8} {'':<{width}}  -> {finding['Remedy']}")
    return written


def _trace(name: str, format: str | None) -> None:  # noqa: A002
    client = connect()
    service: dict[str, Any] = client.get(f"/services/{name}")
    tasks = client.get("/tasks", filter_query((), service=(service["ID"],)))
    on = {attachment["Network"]["ID"] for task in tasks for attachment in task.get("NetworksAttachments") or ()}
    on |= {virtual["NetworkID"] for virtual in (service.get("Endpoint") or {}).get("VirtualIPs") or ()}
    networks = {network["Id"]: network for network in client.get("/networks") if network["Id"] in on}
    traced = trace(service, tasks, client.get("/nodes"), networks)
    if format is not None:
        click.echo(json.dumps(traced, indent=4, ensure_ascii=False))
    else:
        click.echo("\n".join(lines(traced)))
