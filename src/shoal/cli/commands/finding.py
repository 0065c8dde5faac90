"""`shoal finding`: silences and accepts what `shoal status` lists."""

from __future__ import annotations

import click

from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.services.findings import silence_text
from shoal.cli.session import Column, connect, print_list
from shoal.language.values import parse_positive_duration
from shoal.lib.units import SECOND_NS

_HERE = "shoal.cli.commands.finding"
DEFAULT_SILENCE_NS = 3600 * SECOND_NS

finding = LazyGroup(
    "finding",
    lazy={
        "accept": (f"{_HERE}:accept", "Accept a finding for good"),
        "ls": (f"{_HERE}:list_silences", "List what is silenced or accepted"),
        "reset": (f"{_HERE}:reset", "End the silence or acceptance of a finding"),
        "silence": (f"{_HERE}:silence", "Silence a finding for a time"),
    },
    help="Silence or accept what `shoal status` lists",
)


@command("accept", "KIND SUBJECT", "Accept a finding for good")
@click.argument("kind")
@click.argument("subject")
def accept(kind: str, subject: str) -> None:
    connect().post("/shoal/silences", None, {"kind": kind, "subject": subject, "accept": True})
    click.echo(f"Accepted: {kind} {subject}")


@command("silence", "[OPTIONS] KIND SUBJECT", "Silence a finding for a time")
@flag("--for", "duration", "How long", parse=parse_positive_duration, default="1h")
@click.argument("kind")
@click.argument("subject")
def silence(kind: str, subject: str, **given: int | None) -> None:
    duration = f"{given['for'] or DEFAULT_SILENCE_NS}ns"
    connect().post("/shoal/silences", None, {"kind": kind, "subject": subject, "duration": duration})
    click.echo(f"Silenced: {kind} {subject}")


@command("reset", "KIND SUBJECT", "End the silence or acceptance of a finding")
@click.argument("kind")
@click.argument("subject")
def reset(kind: str, subject: str) -> None:
    connect().delete("/shoal/silences", {"kind": kind, "subject": subject})
    click.echo(f"Reset: {kind} {subject}")


@command("ls", "[OPTIONS]", "List what is silenced or accepted")
@flag("--format", "string", "json, or a template such as {{.Subject}}")
def list_silences(format: str | None) -> None:  # noqa: A002
    columns = [
        Column("Kind", "KIND", lambda item: str(item["Kind"])),
        Column("Subject", "SUBJECT", lambda item: str(item["Subject"])),
        Column("State", "STATE", lambda item: silence_text(dict(item))),
    ]
    print_list(columns, connect().get("/shoal/silences"), format)
