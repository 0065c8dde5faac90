"""Prints the answer of `GET /shoal/timeline`."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cli.screen import RED, paint
from shoal.cli.services.findings import time_text, wrapped
from shoal.language.texts import counted, span_text
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line
from shoal.lib.units import parse_time_ns

MAX_SUBJECT_WIDTH = 24
MIN_TEXT_WIDTH = 30


def timeline_lines(timeline: Json, columns: int | None = None) -> Iterator[str]:
    """Incidents stand below their causes. Lines are wrapped at the `columns` of a terminal."""
    entries, day = timeline["Entries"], timeline["Since"][:10]
    yield f"Since {time_text(timeline['Since'])}:{'' if entries else ' no incident and no change.'}"
    width = min(max((len(each["Subject"]) for each in entries), default=0), MAX_SUBJECT_WIDTH)
    for each, *effects in _by_cause(entries):
        if each["Time"][:10] != day:
            yield (day := each["Time"][:10])
        subject = printable_line(each["Subject"]).ljust(width)
        if each["Severity"] == "failure":
            subject = paint(subject, RED)
        lines = [_duration(each) + printable_line(each["Text"])]
        lines += (printable_line(f"- {_duration(one)}{one['Text']}") for one in effects)
        if columns:
            texts = (each.get("Visitors", ""), *lines)
            lines = [line for text in texts for line in wrapped(text, max(columns - width - 12, MIN_TEXT_WIDTH), "")]
        yield f"{each['Time'][11:19]}  {subject}  " + f"\n{'':<{width + 12}}".join(lines)
        # the other remedies are for a failure that lasts, which the status of the present shows
        if each["FailedRequests"]:
            yield f"{'':<{width + 12}}-> {printable_line(each['Remedy'])}"
    routine = timeline["Succeeded"]
    counts = [
        counted(routine[key], noun) for key, noun in (("Backups", "backup"), ("Runs", "scheduled run")) if routine[key]
    ]
    if counts:
        yield f"{'More than ' if routine['More'] else ''}{' and '.join(counts)} succeeded."
    if timeline["CompleteSince"] != timeline["Since"]:
        yield f"Some entries before {time_text(timeline['CompleteSince'])} were dropped: the history is limited."


def _by_cause(entries: list[Json]) -> list[list[Json]]:
    """An effect belongs to the spell of its cause that was the first to end after the effect began."""
    groups = [[each] for each in entries if not each.get("ExplainedBy")]
    for effect in (each for each in entries if each.get("ExplainedBy")):
        spells = (group for group in groups if group[0]["Key"] == effect["ExplainedBy"])
        began_ns = parse_time_ns(effect["Time"])
        group = next((each for each in spells if not each[0]["End"] or parse_time_ns(each[0]["End"]) >= began_ns), None)
        if group is None:
            groups.append([effect])
        else:
            group.append(effect)
    return sorted(groups, key=lambda group: parse_time_ns(group[0]["Time"]))


def _duration(entry: Json) -> str:
    if entry["End"] is None:
        return "until now, "
    lasted_ns = parse_time_ns(entry["End"]) - parse_time_ns(entry["Time"])
    return f"{'for' if entry['Severity'] else 'within'} {span_text(lasted_ns)}, " if lasted_ns > 0 else ""
