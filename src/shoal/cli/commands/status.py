"""`shoal status`: what in the swarm needs a person. And `shoal swarm test-notify`."""

from __future__ import annotations

import contextlib
import json
import time

import click

from shoal.cli.grammar import command, flag
from shoal.cli.moments import moment_text
from shoal.cli.screen import terminal_width
from shoal.cli.services.findings import HEADINGS, causes_among, finding_lines, time_text, wrapped
from shoal.cli.session import connect
from shoal.cli.timeline import timeline_lines
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.texts import counted
from shoal.lib.json_types import Json
from shoal.model.status.finding import listed

MAX_NODES_UNASKED = 10


@command("status", "[OPTIONS]", "Show what in the swarm needs a person, and fail if anything does")
@flag("--all", text="Show every finding instead of one entry for each cause")
@flag("--format", "string", "json")
@flag("--since", "string", "Also list incidents and changes since a time (22:00) or a duration ago (12h, 7d)")
@flag("--what-if", text="Say for every node what its loss would cost")
def status(all: bool, format: str | None, since: str | None, what_if: bool) -> None:  # noqa: A002
    """Print the findings, and exit with 1 if one is a failure that nobody has silenced."""
    if format not in (None, "json"):
        raise InvalidArgument(f'--format "{format}" is not supported: use json')
    query = {"since": moment_text("--since", since, time.time_ns())} if since is not None else None
    client = connect()
    found = client.get("/shoal/status")
    if query is not None:
        found["Timeline"] = client.get("/shoal/timeline", query)
    if found.get("HasHeartbeat") and found["HasLeader"]:
        # only the leader knows it, and may just have gone
        with contextlib.suppress(ShoalError):
            found["Heartbeat"] = client.get("/shoal/heartbeat")
    if what_if or (since is None and 1 < found["Nodes"] <= MAX_NODES_UNASKED):
        # the findings matter more than a hint that nobody has asked for
        with contextlib.suppress(*(() if what_if else (ShoalError,))):
            found["HostFailures"] = client.get("/shoal/host-failures")
    width = None if all or what_if or format else terminal_width()
    if format is not None:
        click.echo(json.dumps(found, indent=4, ensure_ascii=False))
    elif width is not None and found["Alerts"]:
        _print_emergency(found, width)
    else:
        _print(found, is_grouped=not all)
        _print_hints(found, width, what_if=what_if)
    if since is not None and format is None:
        click.echo("\n".join(("", *timeline_lines(found["Timeline"], width))))
    if found["Alerts"]:
        raise ShoalError(counted(len(found["Alerts"] if all or format else causes_among(found["Alerts"])), "alert"))


def _print_emergency(found: Json, width: int) -> None:
    """Whatever can wait shares one line."""
    nouns = {"Unknown": "unknown state", "Risks": "risk", "Silenced": "silenced finding"}
    others = [counted(len(found[section]), noun) for section, noun in nouns.items() if found.get(section)]
    remark = "" if found["Notifies"] else "Nobody is notified. "
    remark += f"`shoal status --all` also shows {', '.join(others)}." if others else ""
    click.echo("\n".join((*finding_lines(found["Alerts"], is_red=True), *wrapped(remark, width, ""))))


def _print_hints(found: Json, width: int | None, *, what_if: bool) -> None:
    """Unasked, they go to stderr, so that scripts read what they always did."""
    if "Timeline" not in found and (count := found.get("RecentIncidents")):
        click.echo(f"{counted(count, 'incident')} in the last 24 hours; see `shoal status --since 24h`.", err=True)
    hosts = [each for each in found.get("HostFailures", ()) if what_if or each["Stops"] or each["Loses"]]
    if hosts and width is not None:
        text = (
            f"Services or data depend on {listed([each['Hostname'] for each in hosts])}; see `shoal status --what-if`."
        )
        click.echo("\n".join(wrapped(text, width, "")), err=True)
    elif hosts:
        click.echo("\n".join(("", "If a host dies:", *map(_loss_text, hosts))), err=not what_if)


def _print(found: Json, *, is_grouped: bool) -> None:
    if found["Alerts"]:
        click.echo("\n".join(finding_lines(found["Alerts"], is_red=True, is_grouped=is_grouped)))
    else:
        verdict = (
            "No failure is known, but not everything can be seen" if found.get("Unknown") else "Nothing needs a person"
        )
        click.echo(f"{verdict}: {counted(found['Nodes'], 'node')}, {counted(found['Services'], 'service')}.")
    for section, heading in HEADINGS.items():
        if findings := found.get(section):
            # for a healthy swarm that was set up before there were heartbeats, scripts still read a single line
            is_hint = section == "Risks" and all(each["Kind"] == "heartbeat" for each in findings)
            click.echo("\n".join(("", heading, *finding_lines(findings, is_grouped=is_grouped))), err=is_hint)
    for name, moment in sorted(found.get("SavedUntil", {}).items()):
        click.echo(f"The data of {name} is safe up to {time_text(moment)}.")
    if beat := found.get("Heartbeat"):
        last = f"last accepted at {time_text(beat['LastAccepted'])}" if beat["LastAccepted"] else "none accepted yet"
        click.echo(
            f"Heartbeat: {last}{'; stopped, because ' if beat['WithheldBecause'] else ''}{beat['WithheldBecause']}."
        )
    if not found["Notifies"]:
        click.echo("Nobody is notified; see `shoal swarm update --notify`.")


def _loss_text(host: Json) -> str:
    lines = ["the managers lose their majority: nothing is repaired or changed"] if host["CostsMajority"] else []
    stopping: dict[str, list[str]] = {}
    for each in host["Stops"]:
        stopping.setdefault(each["Reason"], []).append(each["Service"])
    for reason, (first, *others) in stopping.items():
        lines.append(f"service {first} stops: {reason}" + (f" (also {', '.join(others)})" if others else ""))
    # several services may write to one volume
    for each in {each["Data"]: each for each in host["Loses"]}.values():
        lines.append(f"{each['Data']} of service {each['Service']} {_fate_of_data(each, host['CostsMajority'])}")
    if host.get("StrandsVisitors"):
        lines = lines or ["all services go on, and no data is lost"]
        lines.append("visitors whom DNS sends there get no answer: no floating address would move to another node")
    name = host["Hostname"] + (" (holds the floating address)" if host["HoldsAddress"] else "")
    return "\n".join(f"  {name}: {line}" for line in lines or ["everything goes on, and no data is lost"])


def _fate_of_data(item: Json, costs_majority: bool) -> str:
    standby = item.get("Standby")
    if standby and not standby["Obstacle"]:
        who = "by itself" if standby["IsAutomatic"] else "with shoal node failover"
        if costs_majority:
            who += ", once the managers have a majority again"
        elif standby.get("WhyManual"):
            who += f", since {standby['WhyManual']}"
        return f"loses up to {standby['LostSeconds']} s of writes: it fails over to {standby['Node']} {who}"
    saved = f"except for its backup of {time_text(item['LastBackup'])}" if item["LastBackup"] else "and has no backup"
    refused = (
        f"; {standby['Node']} has a standby copy, but a failover would fail: {standby['Obstacle']}" if standby else ""
    )
    return f"is lost, {saved}{refused}"


@command("test-notify", "", "Send a test message to the swarm's webhook")
def test_notify() -> None:
    """Fail with the reason if the receiver doesn't accept it."""
    connect().post("/shoal/notifications/test")
    click.echo("The receiver has accepted a test message.")
