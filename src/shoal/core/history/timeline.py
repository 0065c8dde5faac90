"""Tells the history to a person who asks what has happened since some time. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from shoal.core.history.absences import TEXTS
from shoal.core.history.deployments import with_deployments_as_one
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct, replace
from shoal.model.events import BACKED_UP, DEPLOYED, INCIDENT, TASK_FAILED, Event, Successes
from shoal.model.status.finding import FAILURE, RISK
from shoal.model.status.kinds import BACKUP

# what begins and ends within this time of each other is taken to have one cause
TOGETHER_NS = 30 * SECOND_NS
# The others are left out: they are routine, or an incident says the same.
_SENTENCES = {
    DEPLOYED: "{deployment}",
    "created": "created with {image}",
    "released": "released as revision {revision}",
    "changed": "changed",
    "edited": "{kind} changed",
    "rolled-back": "rolled back to {image}",
    "paused": "update paused",
    "awaits-promotion": "canaries await promotion",
    "run-started": "run started by hand",
    "scaled": "scaled from {from} to {to}",
    "removed": "removed",
    "exited": "exited with 0 on {node}",
    TASK_FAILED: "a task failed on {node}",
    "without-data": "a task started without its data on {node}",
    "availability": "availability set to {to}",
    "role": "became a {to}",
    "upgraded": "changed from version {from} to {to}",
    "move-started": "move to {to} started",
    "restore-started": "restore started",
    "moved": "moved from {from} to {to}",
    "move-failed": "could not be moved from {from} to {to}",
    "restored": "restored on {to}",
    "restore-failed": "could not be restored",
    "backup-failed": "backup failed",
    "silenced": "finding {finding} silenced",
    "accepted": "finding {finding} accepted",
}
# Imports and failovers are stored as restores, which is what programs know.
_BY_ORIGIN = {
    "import": {"restore-started": "import started", "restored": "imported on {to}", "restore-failed": "import failed"},
    "failover": {
        "restore-started": "failover from {from} to {to} started",
        "restored": "failed over from {from} to {to}, without the writes after {copy}",
        "restore-failed": "could not be failed over from {from} to {to}",
    },
}
_FIELD_WORDS = {"PullOptions.Images": "Image", "Secrets": "Secrets or project files"}


class Line(Struct):
    """An incident, which has a severity, or a change. `ended_ns`: 0 for an incident that lasts."""

    at_ns: int
    ended_ns: int
    kind: str
    subject: str
    text: str
    severity: str = ""
    remedy: str = ""
    services: tuple[str, ...] = ()
    actor: str = ""
    author: str = ""
    failed_requests: int = 0
    requests: int = 0
    key: str = ""
    explained_by: str = ""
    visitors: str = ""


def timeline(entries: Iterable[Event], since_ns: int) -> list[Line]:
    """Return what has happened since a time, oldest first. A failure that began earlier counts if it lasted so long."""
    lines = (
        _incident(each) if each.kind == INCIDENT else _change(each)
        for each in with_deployments_as_one(entries)
        if each.kind == INCIDENT or each.action in _SENTENCES
    )
    return _with_nodes_together(
        sorted((each for each in lines if _is_since(each, since_ns)), key=lambda each: each.at_ns)
    )


def count_incidents(lines: Iterable[Line]) -> int:
    """Count the failures of a timeline. Those that begin together count once."""
    count, last_ns = 0, -TOGETHER_NS
    for line in lines:
        if line.severity == FAILURE and line.at_ns - last_ns >= TOGETHER_NS:
            count, last_ns = count + 1, line.at_ns
    return count


class Routine(Struct):
    """`is_cut`: there were more."""

    backups: int
    runs: int
    is_cut: bool


def count_routine(successes: Iterable[Successes], since_ns: int) -> Routine:
    backups, runs, is_cut, since_seconds = 0, 0, False, since_ns // SECOND_NS
    for each in successes:
        count = sum(at_seconds >= since_seconds for at_seconds in each.at_seconds)
        is_cut = is_cut or (each.is_cut and count == len(each.at_seconds))
        if each.action == BACKED_UP:
            backups += count
        else:
            runs += count
    return Routine(backups=backups, runs=runs, is_cut=is_cut)


def _is_since(line: Line, since_ns: int) -> bool:
    if not line.ended_ns:
        # an old risk is in the status of the present
        return line.severity != RISK or line.at_ns >= since_ns
    return line.ended_ns >= since_ns


def _incident(entry: Event) -> Line:
    about = defaultdict(str, entry.attributes)
    return Line(
        at_ns=entry.at_ns,
        ended_ns=int(about["end"] or 0),
        kind=about["finding"],
        subject=about["name"],
        text=_with_kind(about["finding"], about["text"].removeprefix(f"{about['name']}: ")),
        severity=entry.action,
        remedy=about["remedy"],
        services=tuple(about["services"].split()),
        failed_requests=int(about["failed"] or 0),
        requests=int(about["requests"] or 0),
        key=entry.id,
        explained_by=about["cause"],
        visitors=about["visitors"],
    )


def _with_kind(kind: str, text: str) -> str:
    """The status of the present shows the kind beside the text, and the texts about backups rely on that."""
    return f"{kind}: {text}" if kind == BACKUP else text


def _change(entry: Event) -> Line:
    about = defaultdict(str, entry.attributes, kind="settings" if entry.kind == "cluster" else entry.kind)
    sentence = "{count} tasks failed, the first on {node}" if about["count"] else _SENTENCES[entry.action]
    text = _BY_ORIGIN.get(about["origin"], {}).get(entry.action, sentence).format_map(about)
    if entry.action == "released" and about["fields"] == "ForceUpdate":
        text, about["fields"] = "restarted", ""
    about["fields"] = ", ".join(dict.fromkeys(_FIELD_WORDS.get(each, each) for each in about["fields"].split(", ")))
    if by := entry.author or entry.actor:
        text += f" by {by}"
    for name, part in (("fields", " ({})"), ("text", ": {}"), ("output", "; its health check said: {}")):
        if about[name]:
            text += part.format(about[name])
    return Line(
        at_ns=entry.at_ns,
        ended_ns=int(about["last"] or entry.at_ns),
        kind=entry.action,
        subject=about["name"],
        text=text,
        services=(about["name"],) if entry.kind == "service" else tuple(about["services"].split()),
        actor=entry.actor,
        author=entry.author,
    )


def _with_nodes_together(lines: list[Line]) -> list[Line]:
    """Make one line of nodes that were away at the same time, as in a power cut."""
    merged: list[Line] = []
    places: dict[str, int] = {}
    for line in lines:
        place = places.get(line.kind)
        if place is not None and _are_together(first := merged[place], line):
            names = ",".join(sorted((*first.subject.split(","), line.subject)))
            merged[place] = replace(first, subject=names, ended_ns=max(first.ended_ns, line.ended_ns))
            continue
        if line.kind in TEXTS:
            places[line.kind] = len(merged)
        merged.append(line)
    return merged


def _are_together(first: Line, later: Line) -> bool:
    begins_with_it = later.at_ns < min(first.ended_ns, first.at_ns + TOGETHER_NS)
    return begins_with_it and abs(later.ended_ns - first.ended_ns) < TOGETHER_NS
