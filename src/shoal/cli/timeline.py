"""Prints the answer of `GET /shoal/timeline`."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cli.screen import RED, paint
from shoal.cli.services.findings import time_text
from shoal.language.texts import counted, span_text
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line
from shoal.lib.units import parse_time_ns

MAX_SUBJECT_WIDTH = 24


def timeline_lines(timeline: Json) -> Iterator[str]:
    entries, day = timeline["Entries"], timeline["Since"][:10]
    yield f"Since {time_text(timeline['Since'])}:{'' if entries else ' no incident and no change.'}"
    width = min(max((len(each["Subject"]) for each in entries), default=0), MAX_SUBJECT_WIDTH)
    for each in entries:
        if each["Time"][:10] != day:
            yield (day := each["Time"][:10])
        subject = printable_line(each["Subject"]).ljust(width)
        if each["Severity"] == "failure":
            subject = paint(subject, RED)
        yield f"{each['Time'][11:19]}  {subject}  {_duration(each)}{printable_line(each['Text'])}"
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


def _duration(entry: Json) -> str:
    if entry["End"] is None:
        return "until now, "
    lasted_ns = parse_time_ns(entry["End"]) - parse_time_ns(entry["Time"])
    return f"{'for' if entry['Severity'] else 'within'} {span_text(lasted_ns)}, " if lasted_ns > 0 else ""
