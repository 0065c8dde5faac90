"""`shoal status`: what in the swarm needs a person. And `shoal swarm test-notify`."""

from __future__ import annotations

import json

import click

from shoal.cli.grammar import command, flag
from shoal.cli.screen import RED, paint
from shoal.cli.session import connect
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.safe_text import printable_line


@command("status", "[OPTIONS]", "Show what in the swarm needs a person, and fail if anything does")
@flag("--format", "string", "json")
def status(format: str | None) -> None:  # noqa: A002
    """Print the alerts, and exit with 1 if there is one."""
    if format not in (None, "json"):
        raise InvalidArgument(f'--format "{format}" is not supported: use json')
    found = connect().get("/shoal/status")
    alerts = found["Alerts"]
    if format is not None:
        click.echo(json.dumps(found, indent=4, ensure_ascii=False))
    elif not alerts:
        nodes, services = _counted(found["Nodes"], "node"), _counted(found["Services"], "service")
        click.echo(f"Nothing needs a person: {nodes}, {services}.")
    else:
        width = max(len(alert["Kind"]) for alert in alerts)
        for alert in alerts:
            click.echo(f"{paint(alert['Kind'].ljust(width), RED)}  {printable_line(alert['Text'])}")
            click.echo(f"{'':<{width}}  -> {printable_line(alert['Remedy'])}")
    for risk in found.get("Risks", ()) if format is None else ():
        click.echo(f"Risk: {printable_line(risk['Text'])}\n  -> {printable_line(risk['Remedy'])}")
    if format is None and not found["Notifies"]:
        click.echo("Nobody is notified; see `shoal swarm update --notify`.")
    if alerts:
        raise ShoalError(_counted(len(alerts), "alert"))


def _counted(count: int, word: str) -> str:
    return f"{count} {word}{'' if count == 1 else 's'}"


@command("test-notify", "", "Send a test message to the swarm's webhook")
def test_notify() -> None:
    """Fail with the reason if the receiver doesn't accept it."""
    connect().post("/shoal/notifications/test")
    click.echo("The receiver has accepted a test message.")
