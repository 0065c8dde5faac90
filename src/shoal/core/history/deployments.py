"""Makes one entry of all that a deployment has written, from its release to its undo. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.language.texts import ellipsis
from shoal.model.base import replace
from shoal.model.events import DEPLOYED, DEPLOYMENT_ENDED, Event
from shoal.model.status.finding import listed

SUBJECT_CHARACTERS, MAX_NAMED = 50, 6
# what a deployment does to its objects; the failures of its tasks keep their own entries
_WRITES = frozenset(("created", "released", "changed", "edited", "scaled", "removed", "rolled-back", "paused"))
_OUTCOMES = {"undone": "it was undone", "failed": "it has failed"}


def with_deployments_as_one(entries: Iterable[Event]) -> Iterator[Event]:
    """`entries`: in the order of the log. A deployment's entry gets `deployment`, `services` and `text`."""
    entries = list(entries)
    ends = {(each.id, each.index) for each in entries if each.action in (DEPLOYED, DEPLOYMENT_ENDED)}
    starts = {(each.id, each.index): each for each in entries if each.action == DEPLOYED}
    parts: dict[tuple[str, int], list[Event]] = {key: [] for key in starts}
    # by stack: the last deployment that has begun, and whether it still runs
    last: dict[str, tuple[str, int]] = {}
    running: set[str] = set()
    for entry in entries:
        stack = entry.attributes.get("stack", "")
        if (stack, entry.index) in starts:
            last[stack] = stack, entry.index
            running.add(stack)
        # while it runs, the leader's own writes are its undo or its pruning
        is_by_leader = stack in running and not entry.author
        is_own_write = entry.action in _WRITES and (
            (stack, entry.index) in ends or (is_by_leader and entry.action != "scaled")
        )
        if stack in last and (is_own_write or entry.action == DEPLOYMENT_ENDED):
            parts[last[stack]].append(entry)
        elif entry.action != DEPLOYED:
            yield entry
        if entry.action == DEPLOYMENT_ENDED:
            running.discard(stack)
    yield from (_as_one(starts[key], own) for key, own in parts.items())


def _as_one(start: Event, parts: list[Event]) -> Event:
    about = start.attributes
    text = f"deployment {about['number']}"
    if about.get("restored"):
        text += f", back to {about['restored']}"
    if about.get("commit"):
        text += f' ({about["commit"][:7]} "{ellipsis(about.get("subject", ""), SUBJECT_CHARACTERS)}")'
    services = sorted({each.attributes["name"] for each in parts if each.kind == "service"})
    ends = (each for each in parts if each.action == DEPLOYMENT_ENDED and each.attributes["number"] == about["number"])
    outcomes = [each.attributes["outcome"] for each in ends]
    outcome = _OUTCOMES.get(outcomes[-1], "") if outcomes else ""
    changed = listed([name.removeprefix(f"{start.id}_") for name in services], MAX_NAMED) if services else ""
    more = {"deployment": text, "services": " ".join(services), "text": "; ".join(filter(None, (changed, outcome)))}
    return replace(start, attributes=about | more)
