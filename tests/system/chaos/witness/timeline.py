"""Compares what `shoal status --since` lists with what the witness has seen."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Iterator
from datetime import datetime

from tests.system.chaos.witness.evidence import Evidence, ListedOutage, Request, Timeline

TOLERANCE_SECONDS = 30.0
# requests keep failing for so long, without a longer break
OUTAGE_SECONDS, BREAK_SECONDS = 20.0, 10.0
OUTAGE_KINDS = (
    "requests",
    "route",
    "replicas",
    "node",
    "path",
    "gateway",
    "host-crash",
    "daemon-crash",
    "no-leader",
    "shutdown",
)
# it explains an outage, but a disk counts as slow for a while after its last slow flush
DISK = "disk"


def read_timeline(output: str) -> Timeline:
    def moment(text: str | None) -> float:
        return datetime.fromisoformat(text).timestamp() - time.time() + time.monotonic() if text else math.inf

    entries = (each for each in json.loads(output)["Timeline"]["Entries"] if each["Kind"] in (*OUTAGE_KINDS, DISK))
    listed = (ListedOutage(each["Kind"], each["Text"], moment(each["Time"]), moment(each["End"])) for each in entries)
    return Timeline(time.monotonic(), tuple(listed))


def seen_outages(evidence: Evidence) -> list[list[Request]]:
    spells: list[list[Request]] = []
    for request in sorted((each for each in evidence.requests if not each.succeeded), key=lambda each: each.began):
        if not spells or request.began - spells[-1][-1].began > BREAK_SECONDS:
            spells.append([])
        spells[-1].append(request)
    asked_at = evidence.timeline.asked_at if evidence.timeline else -math.inf
    return [each for each in spells if each[0].began + OUTAGE_SECONDS <= each[-1].began < asked_at]


def untrue_timeline(evidence: Evidence) -> Iterator[str]:
    if (timeline := evidence.timeline) is None:
        return
    for spell in seen_outages(evidence):
        unlisted = [each for each in spell if not _is_near(each.began, timeline.outages)]
        if unlisted:
            yield f"an outage of {spell[-1].began - spell[0].began:.0f} s is not listed, in which {unlisted[0]}"
    failed = [each for each in evidence.requests if not each.succeeded]
    opened_at = min((each.began for each in evidence.requests), default=math.inf)
    for listed in (each for each in timeline.outages if each.began > opened_at and each.kind != DISK):
        # a node or a task can be missing without any request failing, but only through a fault
        causes = failed if listed.kind == "requests" else [*failed, *evidence.excuses, *evidence.troubles]
        for what, at in (("begins", listed.began), ("ends", min(listed.ended, timeline.asked_at))):
            if not _is_near(at, causes):
                yield f"{listed.kind}: {listed.text!r} {what} at {at:.0f}, when nothing was wrong"


def _is_near(at: float, periods) -> bool:
    return any(each.began - TOLERANCE_SECONDS <= at <= each.ended + TOLERANCE_SECONDS for each in periods)
