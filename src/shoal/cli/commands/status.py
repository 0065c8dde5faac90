"""`shoal status`: what in the swarm needs a person. And `shoal swarm test-notify`."""

from __future__ import annotations

import contextlib
import json

import click

from shoal.cli.grammar import command, flag
from shoal.cli.services.findings import HEADINGS, finding_lines, time_text
from shoal.cli.session import connect
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.json_types import Json

MAX_NODES_UNASKED = 10


@command("status", "[OPTIONS]", "Show what in the swarm needs a person, and fail if anything does")
@flag("--format", "string", "json")
@flag("--what-if", text="Say for every node what its loss would cost")
def status(format: str | None, what_if: bool) -> None:  # noqa: A002
    """Print the findings, and exit with 1 if one is a failure that nobody has silenced."""
    if format not in (None, "json"):
        raise InvalidArgument(f'--format "{format}" is not supported: use json')
    client = connect()
    found = client.get("/shoal/status")
    if found.get("HasHeartbeat") and found["HasLeader"]:
        # only the leader knows it, and may just have gone
        with contextlib.suppress(ShoalError):
            found["Heartbeat"] = client.get("/shoal/heartbeat")
    if what_if or 1 < found["Nodes"] <= MAX_NODES_UNASKED:
        # an earlier release can't tell
        with contextlib.suppress(*(() if what_if else (ShoalError,))):
            found["HostFailures"] = client.get("/shoal/host-failures")
    if format is not None:
        click.echo(json.dumps(found, indent=4, ensure_ascii=False))
    else:
        _print(found)
        if hosts := [each for each in found.get("HostFailures", ()) if what_if or each["Stops"] or each["Loses"]]:
            # unasked it is a hint, so that scripts read what they always did
            click.echo("\n".join(("", "If a host dies:", *map(_loss_text, hosts))), err=not what_if)
    if found["Alerts"]:
        raise ShoalError(_counted(len(found["Alerts"]), "alert"))


def _print(found: Json) -> None:
    if found["Alerts"]:
        click.echo("\n".join(finding_lines(found["Alerts"], is_red=True)))
    else:
        verdict = (
            "No failure is known, but not everything can be seen" if found.get("Unknown") else "Nothing needs a person"
        )
        click.echo(f"{verdict}: {_counted(found['Nodes'], 'node')}, {_counted(found['Services'], 'service')}.")
    for section, heading in HEADINGS.items():
        if findings := found.get(section):
            # for a healthy swarm that was set up before there were heartbeats, scripts still read a single line
            is_hint = section == "Risks" and all(each["Kind"] == "heartbeat" for each in findings)
            click.echo("\n".join(("", heading, *finding_lines(findings))), err=is_hint)
    if beat := found.get("Heartbeat"):
        last = f"last accepted at {time_text(beat['LastAccepted'])}" if beat["LastAccepted"] else "none accepted yet"
        click.echo(
            f"Heartbeat: {last}{'; stopped, because ' if beat['WithheldBecause'] else ''}{beat['WithheldBecause']}."
        )
    if not found["Notifies"]:
        click.echo("Nobody is notified; see `shoal swarm update --notify`.")


def _loss_text(host: Json) -> str:
    lines = ["the managers lose their majority: nothing is repaired or changed"] if host["CostsMajority"] else []
    lines += [f"service {each['Service']} stops: {each['Reason']}" for each in host["Stops"]]
    for each in host["Loses"]:
        saved = (
            f"except for its backup of {time_text(each['LastBackup'])}" if each["LastBackup"] else "and has no backup"
        )
        lines.append(f"{each['Data']} of service {each['Service']} is lost, {saved}")
    name = host["Hostname"] + (" (holds the floating address)" if host["HoldsAddress"] else "")
    return "\n".join(f"  {name}: {line}" for line in lines or ["everything goes on, and no data is lost"])


def _counted(count: int, word: str) -> str:
    return f"{count} {word}{'' if count == 1 else 's'}"


@command("test-notify", "", "Send a test message to the swarm's webhook")
def test_notify() -> None:
    """Fail with the reason if the receiver doesn't accept it."""
    connect().post("/shoal/notifications/test")
    click.echo("The receiver has accepted a test message.")
