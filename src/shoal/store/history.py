"""The swarm's history: what a person asks about afterwards. Derived from the changes of log entries, like events.

Unlike Docker's events it tells of tasks, moves, backups, disks and incidents. Routine successes are only counted.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from itertools import chain

import structlog

from shoal.language.texts import ellipsis
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.events import BACKED_UP, INCIDENT, RAN, TASK_FAILED, Event, Successes
from shoal.store.apply import Change
from shoal.store.history_entries import happenings_of
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# of changes, and as many of incidents
MAX_ENTRIES = 1000
# of one action on one object
MAX_ALIKE = 20
MAX_ALIKE_INCIDENTS = 100
MAX_TEXT_CHARACTERS = 400
# failures of one revision with one cause are one entry, until it spans this time
SERIES_NS = 3600 * SECOND_NS
# An error may differ each time, as by an id. Within that time, the rest share an entry, so that the first one stays.
MAX_CAUSES = 5
OTHER_CAUSES = "various other causes"
# of one service: a week with a run every five minutes
MAX_SUCCESSES = 2016
MAX_COUNTED_SERVICES = 100

_Key = tuple[str, str, str]


class History:
    """The last entries. They are part of every snapshot.

    Attributes:
        complete_since_ns: every change and incident after this time is still here.
    """

    def __init__(
        self, entries: Iterable[Event] = (), successes: Iterable[Successes] = (), complete_since_ns: int = 0
    ) -> None:
        self.complete_since_ns = complete_since_ns
        self._changes, self._incidents = _Entries(MAX_ALIKE), _Entries(MAX_ALIKE_INCIDENTS)
        # the least recent first
        self._successes = {(each.action, each.name): each for each in successes}
        for entry in entries:
            self._append(entry)

    def note(self, changes: Iterable[Change], at_ns: int, index: int, actor: str, view: View, author: str = "") -> None:
        """Add what the changes of one log entry mean. `view` has them already."""
        last = None
        for change in changes:
            try:
                happenings = tuple(happenings_of(change, view))
            except Exception:
                # an error while an entry is applied would end every manager, again at each start
                _log.exception("a change is missing in the history", kind=change.kind, id=change.id)
                continue
            for each in happenings:
                entry = Event(
                    kind=each.kind,
                    action=each.action,
                    id=each.id,
                    attributes={
                        key: ellipsis(text, MAX_TEXT_CHARACTERS) for key, text in each.attributes.items() if text
                    },
                    at_ns=each.at_ns or at_ns,
                    index=index,
                    actor=actor,
                    author=author,
                )
                # the tasks of a run may end together
                if entry != last and (author or not each.needs_author):
                    self._add(last := entry)

    def all(self) -> tuple[Event, ...]:
        """Return the entries in the order in which they became known."""
        return tuple(sorted((*self._changes, *self._incidents), key=_order))

    def successes(self) -> tuple[Successes, ...]:
        return tuple(self._successes.values())

    def _add(self, entry: Event) -> None:
        if entry.action in (RAN, BACKED_UP):
            self._count_success(entry)
        if entry.kind == INCIDENT:
            self._add_incident(entry)
        elif entry.action == TASK_FAILED:
            self._add_failure(entry)
        elif entry.action != RAN:
            self._append(entry)

    def _count_success(self, entry: Event) -> None:
        name, stack = entry.attributes.get("name", ""), entry.attributes.get("stack", "")
        known = self._successes.pop((entry.action, name), None)
        times = (*(known.at_seconds if known else ()), entry.at_ns // SECOND_NS)
        self._successes[entry.action, name] = Successes(
            action=entry.action,
            name=name,
            stack=stack,
            at_seconds=times[-MAX_SUCCESSES:],
            is_cut=len(times) > MAX_SUCCESSES,
        )
        if len(self._successes) > MAX_COUNTED_SERVICES:
            del self._successes[next(iter(self._successes))]

    def _add_incident(self, entry: Event) -> None:
        alike = self._incidents.alike(entry)
        for place, known in enumerate(alike):
            if known.at_ns == entry.at_ns:
                # an incident can go on after a break, and can outlive the service whose stack it has
                lasting = {name: text for name, text in known.attributes.items() if name != "end"}
                alike[place] = replace(known, attributes=lasting | entry.attributes)
                return
        self._append(entry)

    def _add_failure(self, entry: Event) -> None:
        alike, about = self._changes.alike(entry), entry.attributes
        places = {
            each.attributes.get("text"): place
            for place, each in enumerate(alike)
            if each.attributes["revision"] == about["revision"] and entry.at_ns - each.at_ns < SERIES_NS
        }
        if about.get("text") not in places and len(places) >= MAX_CAUSES:
            about = about | {"text": OTHER_CAUSES}
        if (place := places.get(about.get("text"))) is None:
            self._append(replace(entry, attributes=about))
            return
        first = alike[place]
        count = int(first.attributes.get("count", 1)) + 1
        alike[place] = replace(first, attributes=first.attributes | {"count": str(count), "last": str(entry.at_ns)})

    def _append(self, entry: Event) -> None:
        dropped = (self._incidents if entry.kind == INCIDENT else self._changes).append(entry)
        # a backup is still counted
        if dropped is not None and dropped.action != BACKED_UP:
            ended_ns = int(dropped.attributes.get("end") or dropped.attributes.get("last") or dropped.at_ns)
            self.complete_since_ns = max(self.complete_since_ns, ended_ns)


class _Entries:
    """A limited number of entries. What repeats itself pushes out only its like."""

    def __init__(self, max_alike: int) -> None:
        self._max_alike = max_alike
        self._alike: dict[_Key, list[Event]] = {}
        self._count = 0
        # a heap with the index and the key of every entry, and of some that are gone
        self._ages: list[tuple[int, _Key]] = []

    def __iter__(self) -> Iterator[Event]:
        return chain.from_iterable(self._alike.values())

    def alike(self, entry: Event) -> list[Event]:
        """Return the entries with the same action and object. One may be replaced by another of the same index."""
        return self._alike.get((entry.kind, entry.id, entry.action), [])

    def append(self, entry: Event) -> Event | None:
        """Return the entry that has made room, if any."""
        key = entry.kind, entry.id, entry.action
        self._alike.setdefault(key, []).append(entry)
        self._count += 1
        heapq.heappush(self._ages, (entry.index, key))
        if len(self._ages) > 2 * MAX_ENTRIES:
            self._ages = sorted((each.index, its_key) for its_key, alike in self._alike.items() for each in alike)
        if len(self._alike[key]) <= self._max_alike:
            if self._count <= MAX_ENTRIES:
                return None
            key = self._pop_oldest()
        dropped = self._alike[key].pop(0)
        self._count -= 1
        if not self._alike[key]:
            del self._alike[key]
        return dropped

    def _pop_oldest(self) -> _Key:
        while True:
            index, key = heapq.heappop(self._ages)
            if (alike := self._alike.get(key)) and alike[0].index == index:
                return key


def _order(entry: Event) -> tuple[int, str, str, str]:
    return entry.index, entry.kind, entry.id, entry.action
