"""The audit trail: who changed what. Derived from log entries and part of snapshots, so every manager has all of it."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

import msgspec

from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.objects import Cluster, Config, Network, Node, Record, Secret, Service, node_name
from shoal.model.tokens import (
    AUDIT_NOTES,
    TOKENS,
    AuditEntry,
)
from shoal.store.apply import Change

MAX_ENTRIES = 5_000
MAX_FIELDS = 30


class AuditTrail:
    """When it is full, the actor with the most entries loses the oldest, so nobody can flush out those of another."""

    def __init__(self, entries: Iterable[AuditEntry] = ()) -> None:
        self._by_actor: dict[str, deque[AuditEntry]] = {}
        self._count = 0
        for entry in entries:
            self._add(entry)

    def all(self) -> tuple[AuditEntry, ...]:
        """Return the entries, oldest first."""
        return tuple(
            sorted((each for _, own in sorted(self._by_actor.items()) for each in own), key=lambda each: each.at_ns)
        )

    def note(self, changes: Iterable[Change], at_ns: int, actor: str) -> None:
        for change in changes:
            old, new = change.old, change.new
            value, action = new or old, "create" if old is None else "remove" if new is None else "update"
            if isinstance(value, Record):
                if value.topic == AUDIT_NOTES.topic:
                    self._add(replace(AUDIT_NOTES.decode(value), actor=actor, at_ns=at_ns))
                elif value.topic == TOKENS.topic:
                    self._add(
                        AuditEntry(action=action, subject=f"token {TOKENS.key_of(value)}", actor=actor, at_ns=at_ns)
                    )
            elif isinstance(value, Service | Node | Network | Secret | Config | Cluster):
                fields = tuple(islice(_changed_fields(old, new), MAX_FIELDS)) if old and new else ()
                name = node_name(value, value.id) if isinstance(value, Node) else value.spec.name
                if fields or action != "update":
                    stack = value.spec.labels.get(NAMESPACE_LABEL, "")[:100]
                    self._add(
                        AuditEntry(
                            action=action,
                            subject=f"{change.kind} {name}",
                            stack=stack,
                            fields=fields,
                            actor=actor,
                            at_ns=at_ns,
                        )
                    )

    def _add(self, entry: AuditEntry) -> None:
        self._by_actor.setdefault(entry.actor.partition("@")[0], deque()).append(entry)
        if self._count < MAX_ENTRIES:
            self._count += 1
            return
        actor, own = max(self._by_actor.items(), key=lambda each: (len(each[1]), -each[1][0].at_ns, each[0]))
        own.popleft()
        if not own:
            del self._by_actor[actor]


def _changed_fields(old: Any, new: Any) -> Iterator[str]:
    """Yield what differs in the specs or, as for new join tokens, beside them."""
    if old.spec != new.spec:
        yield from _differences(old.spec, new.spec, "")
    else:
        names = (name for name in new.__struct_fields__ if name not in ("meta", "feature_level"))
        yield from (name for name in names if getattr(old, name) != getattr(new, name))


def _differences(old: object, new: object, path: str) -> Iterator[str]:
    if old == new:
        return
    if isinstance(old, msgspec.Struct) and isinstance(new, type(old)):
        for name, spelled in zip(old.__struct_fields__, old.__struct_encode_fields__, strict=True):
            yield from _differences(getattr(old, name), getattr(new, name), f"{path}.{spelled}")
    else:
        yield sys.intern(path[1:])
