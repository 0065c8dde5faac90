"""Prints the findings of `GET /shoal/status`."""

from __future__ import annotations

import contextlib
import textwrap
import time
from collections.abc import Collection, Iterator, Mapping, Sequence

import click

from shoal.cli.screen import RED, paint, terminal_width
from shoal.client.connection import Client
from shoal.errors import ShoalError
from shoal.language.texts import age_text
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line
from shoal.lib.units import SECOND_NS, moment_text, parse_time_ns
from shoal.model.status.finding import RISK
from shoal.model.status.remedies import RemedyStep, as_prose, single_step

MAX_PLAIN_EFFECTS = 5
HEADINGS = {"Unknown": "Unknown:", "Risks": "Risks:", "Silenced": "Silenced or accepted:"}


def causes_among(findings: Sequence[Json]) -> list[Json]:
    """Leave out the findings that another one sums up. Those that visitors notice come first."""
    summaries = {each["Key"]: each["Summary"] for each in findings if each.get("Summary")}
    causes = [each for each in findings if each.get("ExplainedBy") not in summaries]
    return sorted(causes, key=lambda each: not summaries.get(each.get("Key"), {}).get("Visitors"))


def finding_lines(findings: Sequence[Json], *, is_red: bool = False, is_grouped: bool = True) -> Iterator[str]:
    """Yield an entry for each cause. Only a terminal gets wrapped lines."""
    if (width := terminal_width()) is None:
        yield from _plain_lines(_summed_up(findings) if is_grouped else findings, is_red=is_red)
        return
    for each in causes_among(findings) if is_grouped else findings:
        yield from _entry(each, (each.get("Summary") if is_grouped else None) or {}, width, is_red=is_red)


def _entry(finding: Json, summary: Json, width: int, *, is_red: bool) -> Iterator[str]:
    about = [f"{finding['Kind']} {finding['Subject']}"]
    if "Since" in finding:
        about.append(f"for {age_text((time.time_ns() - parse_time_ns(finding['Since'])) / SECOND_NS).lower()}")
    if "Accepted" in finding:
        about.append(silence_text(finding))
    heading, *texts = filter(None, (summary.get("Visitors"), f"{finding['Text']} ({', '.join(about)})"))
    yield from (paint(line, RED) if is_red else line for line in wrapped(heading, width, ""))
    for text in (*texts, *summary.get("Effects", ())):
        yield from wrapped(text, width, "  ")
    yield from (f"  | {printable_line(line)}" for line in finding.get("Log", ()))
    steps = [RemedyStep(each["Text"], each["Command"]) for each in (summary or finding).get("Steps", ())]
    for step in steps or single_step(finding["Remedy"]):
        yield from wrapped(step.text, width, "  -> ")
        if step.command:
            # never wrapped, so that it can be pasted
            yield f"       {printable_line(step.command)}"


def wrapped(text: str, width: int, prefix: str) -> list[str]:
    return textwrap.wrap(
        printable_line(text),
        width,
        initial_indent=prefix,
        subsequent_indent=" " * max(len(prefix), 2),
        break_long_words=False,
        break_on_hyphens=False,
    )


def _summed_up(findings: Sequence[Json]) -> list[Json]:
    """Return the causes, each with the remedy for all that follows from it, and with those as its `Effects`."""
    summed = []
    for cause in causes_among(findings):
        summary = cause.get("Summary") or {}
        followers = [each for each in findings if summary and each.get("ExplainedBy") == cause["Key"]]
        # a log has no room for every task of a dead host
        effects = [each["Text"] for each in followers[:MAX_PLAIN_EFFECTS]]
        if further := len(followers) - len(effects):
            effects.append(f"and {further} more; see `shoal status --all`")
        steps = [RemedyStep(each["Text"], each["Command"]) for each in summary.get("Steps", ())] if followers else []
        effects = list(filter(None, (summary.get("Visitors"), *effects)))
        log = next(filter(None, (each.get("Log") for each in (cause, *followers))), ())
        summed.append(cause | {"Effects": effects, "Remedy": as_prose(steps) or cause["Remedy"], "Log": log})
    return summed


def _plain_lines(findings: Sequence[Json], *, is_red: bool) -> Iterator[str]:
    width = max((len(each["Kind"]) for each in findings), default=0)
    for each, following in zip(findings, [*findings[1:], {}], strict=False):
        kind = each["Kind"].ljust(width)
        yield f"{paint(kind, RED) if is_red else kind}  {printable_line(each['Text'])}"
        details = [f"-> {each['Remedy']}", *(f"| {line}" for line in each.get("Log", ()))]
        if each.get("Severity") == RISK and following.get("Remedy") == each["Remedy"]:
            # risks with one cause, such as a swarm without backups, share their remedy
            del details[0]
        details[:0] = (f"- {effect}" for effect in each.get("Effects", ()))
        if "Since" in each:
            silence = f", {silence_text(each)}" if "Accepted" in each else ""
            details.append(f"({each['Kind']} {each['Subject']}, since {time_text(each['Since'])}{silence})")
        yield from (f"{'':<{width}}  {printable_line(line)}" for line in details)


def time_text(timestamp: str) -> str:
    return moment_text(parse_time_ns(timestamp))


def silence_text(silence: Json) -> str:
    return "accepted" if silence["Accepted"] else f"silenced until {time_text(silence['Until'])}"


def findings_about(client: Client, service_names: Collection[str]) -> dict[str, list[Json]]:
    """Return what `shoal status` says about some services, by its sections."""
    status: Json = {}
    # Docker has no findings
    with contextlib.suppress(ShoalError):
        status = client.get("/shoal/status")
    return {
        section: [each for each in status.get(section, ()) if set(each.get("Services", ())) & set(service_names)]
        for section in ("Alerts", *HEADINGS)
    }


def print_findings(findings: Mapping[str, Sequence[Json]], *, quiet: bool) -> None:
    """Print to stderr; if `quiet`, only failures."""
    for section, heading in {"Alerts": "Needs a person:", **({} if quiet else HEADINGS)}.items():
        if found := findings.get(section):
            click.echo("\n".join((heading, *finding_lines(found))), err=True)
