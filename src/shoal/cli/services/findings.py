"""Prints the findings of `GET /shoal/status`. A daemon of an earlier release sends only `Alerts`."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Sequence

import click

from shoal.cli.screen import RED, paint
from shoal.client.connection import Client
from shoal.errors import ShoalError
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line

HEADINGS = {"Unknown": "Unknown:", "Risks": "Risks:", "Silenced": "Silenced or accepted:"}


def finding_lines(findings: Sequence[Json], *, is_red: bool = False) -> Iterator[str]:
    width = max((len(each["Kind"]) for each in findings), default=0)
    for each in findings:
        kind = each["Kind"].ljust(width)
        yield f"{paint(kind, RED) if is_red else kind}  {printable_line(each['Text'])}"
        details = [f"-> {each['Remedy']}", *(f"| {line}" for line in each.get("Log", ()))]
        if "Since" in each:
            silence = f", {silence_text(each)}" if "Accepted" in each else ""
            details.append(f"({each['Kind']} {each['Subject']}, since {time_text(each['Since'])}{silence})")
        yield from (f"{'':<{width}}  {printable_line(line)}" for line in details)


def time_text(timestamp: str) -> str:
    return f"{timestamp[:19].replace('T', ' ')} UTC"


def silence_text(silence: Json) -> str:
    return "accepted" if silence["Accepted"] else f"silenced until {time_text(silence['Until'])}"


def print_findings_about(client: Client, service_names: Collection[str], *, quiet: bool) -> None:
    """Print to stderr what `shoal status` says about some services; if `quiet`, only failures."""
    # Docker has no findings
    with contextlib.suppress(ShoalError):
        status = client.get("/shoal/status")
        for section, heading in {"Alerts": "Needs a person:", **({} if quiet else HEADINGS)}.items():
            found = [
                each
                for each in status.get(section, ())
                if any(name in service_names for name in each.get("Services", ()))
            ]
            if found:
                click.echo("\n".join((heading, *finding_lines(found))), err=True)
