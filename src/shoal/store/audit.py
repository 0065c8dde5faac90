"""The audit trail: who changed what. Derived from log entries and part of snapshots, so every manager has all of it."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from shoal.core.services.stack import stack_of
from shoal.core.settings.service import SERVICE
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.objects import Cluster, Config, Network, Node, Record, Secret, Service, node_name
from shoal.model.tokens import (
    AUDIT_NOTES,
    TOKENS,
    AuditEntry,
)
from shoal.model.variables import STACK_VARIABLES
from shoal.store.apply import Change

MAX_ENTRIES = 5_000
MAX_FIELDS = 30
MAX_NAME_CHARACTERS = 100
# so that one entry doesn't stand for the releases of many days
MAX_REPEATS_NS = 3600 * SECOND_NS
_AUDITED = (Service, Node, Network, Secret, Config, Cluster)
_CHANGES = ("create", "update", "remove")
# fields that change even if the caller has changed nothing
_BOOKKEEPING = (
    "meta", "feature_level", "deployment_id", "predecessor_ids", "partner_ids", "update_defaults", "deployed",
    "manual_change",
)  # fmt: skip


class AuditTrail:
    """Each actor has a queue of changes, one of other requests and one of refusals.

    When the trail is full, the longest queue loses its oldest entry. So nobody can flush out the entries of another, or
    their own changes by requests that change nothing.
    """

    def __init__(self, entries: Iterable[AuditEntry] = ()) -> None:
        self._queues: dict[tuple[str, str], deque[AuditEntry]] = {}
        self._count = 0
        for entry in entries:
            self._append(entry)

    def all(self) -> tuple[AuditEntry, ...]:
        """Return the entries, oldest first."""
        entries = (each for _, queue in sorted(self._queues.items()) for each in queue)
        return tuple(sorted(entries, key=lambda each: each.at_ns))

    def note(self, changes: Iterable[Change], at_ns: int, actor: str, view: SwarmView, author: str = "") -> None:
        for change in changes:
            if (entry := _entry_of(change, view)) is not None:
                self._add(replace(entry, actor=actor, at_ns=at_ns, author=entry.author or author))

    def _add(self, entry: AuditEntry) -> None:
        queue = self._queues.get(_queue_key(entry))
        if queue and _repeats(entry, last := queue[-1]):
            queue[-1] = replace(entry, count=last.count + 1, first_at_ns=last.first_at_ns or last.at_ns)
        else:
            self._append(entry)

    def _append(self, entry: AuditEntry) -> None:
        self._queues.setdefault(_queue_key(entry), deque()).append(entry)
        if self._count < MAX_ENTRIES:
            self._count += 1
            return
        key, longest = max(self._queues.items(), key=lambda each: (len(each[1]), -each[1][0].at_ns, each[0]))
        longest.popleft()
        if not longest:
            del self._queues[key]


def _queue_key(entry: AuditEntry) -> tuple[str, str]:
    others = "refusals" if entry.action == "refused" else "other requests"
    return entry.actor.partition("@")[0], "changes" if entry.action in _CHANGES else others


def _repeats(entry: AuditEntry, last: AuditEntry) -> bool:
    return (
        entry.subject == last.subject
        and entry.at_ns - (last.first_at_ns or last.at_ns) < MAX_REPEATS_NS
        and entry == replace(last, at_ns=entry.at_ns, count=1, first_at_ns=0)
    )


def _entry_of(change: Change, view: SwarmView) -> AuditEntry | None:
    old, new = change.old, change.new
    value, action = new or old, "create" if old is None else "remove" if new is None else "update"
    if isinstance(value, Record):
        if value.topic == STACK_VARIABLES.topic:
            return _entry_of_variables(change, STACK_VARIABLES.key_of(value), action)
        return _entry_of_record(value, action)
    if not isinstance(value, _AUDITED):
        return None
    fields: tuple[str, ...] = ()
    if old and new:
        if not (fields := _most_telling(_changed_fields(old, new))):
            return None
    elif isinstance(new, Service) and (settings := SERVICE.keys() & new.spec.labels.keys()):
        fields = _most_telling(f"Labels.{label}" for label in sorted(settings))
    name = node_name(value, value.id) if isinstance(value, Node) else value.spec.name
    stack = "" if isinstance(value, Node | Cluster) else stack_of(view, value.spec)[:MAX_NAME_CHARACTERS]
    return AuditEntry(action=action, subject=f"{change.kind} {name}", stack=stack, fields=fields)


def _entry_of_record(record: Record, action: str) -> AuditEntry | None:
    if record.topic == AUDIT_NOTES.topic:
        return AUDIT_NOTES.decode(record)
    if record.topic != TOKENS.topic:
        return None
    token = TOKENS.decode(record)
    rights = (f"role:{token.role.name.lower()}", *(f"stack:{each}" for each in token.stacks), *token.grants)
    return AuditEntry(action=action, subject=f"token {token.name}", fields=_most_telling(rights))


def _entry_of_variables(change: Change, stack: str, action: str) -> AuditEntry:
    before, after = (
        STACK_VARIABLES.decode(record).values if isinstance(record, Record) else {}
        for record in (change.old, change.new)
    )
    names = sorted({name[:MAX_NAME_CHARACTERS] for name, _ in before.items() ^ after.items()})
    return AuditEntry(action=action, subject=f"variables of {stack}", stack=stack, fields=_most_telling(names))


def _most_telling(fields: Iterable[str]) -> tuple[str, ...]:
    """Return at most `MAX_FIELDS`. Labels that users can make up come last, so that they can't hide the others."""
    ranked = sorted(fields, key=lambda field: "Labels." in field and field.removeprefix("Labels.") not in SERVICE)
    if len(ranked) > MAX_FIELDS:
        ranked[MAX_FIELDS - 1 :] = [f"and {len(ranked) - MAX_FIELDS + 1} more"]
    return tuple(map(sys.intern, ranked))


def _changed_fields(old: Any, new: Any) -> Iterator[str]:
    """Yield what differs in the specs or, as for new join tokens, beside them."""
    if old.spec != new.spec:
        yield from _differences(old.spec, new.spec, "")
    else:
        names = (name for name in new.__struct_fields__ if name not in _BOOKKEEPING)
        yield from (name for name in names if getattr(old, name) != getattr(new, name))


def changed_names(old: object, new: object) -> str:
    """Name the fields in which two specs differ, briefly: `Env, Image`."""
    paths = _differences(old, new, "")
    return ", ".join(dict.fromkeys(path.removeprefix("TaskTemplate.").removeprefix("ContainerSpec.") for path in paths))


def _differences(old: object, new: object, path: str) -> Iterator[str]:
    if old == new:
        return
    if isinstance(old, msgspec.Struct) and isinstance(new, type(old)):
        for name, spelled in zip(old.__struct_fields__, old.__struct_encode_fields__, strict=True):
            yield from _differences(getattr(old, name), getattr(new, name), f"{path}.{spelled}")
    elif path.endswith(".Labels") and isinstance(old, dict) and isinstance(new, dict):
        keys = {key for key, _ in old.items() ^ new.items()}
        yield from (f"{path[1:]}.{key[:MAX_NAME_CHARACTERS]}" for key in sorted(keys))
    else:
        yield path[1:]
