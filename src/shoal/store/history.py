"""The swarm's history: what a person asks about afterwards. Derived from the changes of log entries, like events.

Unlike Docker's events it tells of tasks, moves, backups and disks, and what repeats itself pushes out only its like.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from typing import TypeVar

import msgspec

from shoal.core.orchestrate.comparison import is_same_release
from shoal.core.services.defaults import is_replicated, wanted_replicas
from shoal.core.status.nodes import FULL_DISKS
from shoal.language.texts import ellipsis
from shoal.lib.units import SECOND_NS
from shoal.model.backups import BACKUPS
from shoal.model.base import Struct, replace
from shoal.model.events import Event
from shoal.model.objects import Node, Record, Service, Task, node_name
from shoal.model.records import RecordKind
from shoal.model.states import NodeState, Promotion, TaskState, UpdateState
from shoal.model.volumes.moves import MOVES
from shoal.store.apply import Change
from shoal.store.view import View

MAX_ENTRIES = 1000
# of one action on one object
MAX_ALIKE = 20
MAX_TEXT_CHARACTERS = 400
# failures of one revision are one entry, until it spans this time
SERIES_NS = 3600 * SECOND_NS
TASK_FAILED = "task-failed"

Value = TypeVar("Value", bound=Struct)
# the kind and the id of an object, the action, and the attributes
_Entry = tuple[str, str, str, dict[str, str]]
_Key = tuple[str, str, str]


class History:
    """The last entries. They are part of every snapshot; an earlier release ignores them."""

    def __init__(self, entries: Iterable[Event] = ()) -> None:
        self._alike: dict[_Key, list[Event]] = {}
        self._count = 0
        # a heap with the index and the key of every entry, and of some that are gone
        self._ages: list[tuple[int, _Key]] = []
        for entry in entries:
            self._append(entry)

    def note(self, changes: Iterable[Change], at_ns: int, index: int, actor: str, view: View, author: str = "") -> None:
        """Add what the changes of one log entry mean. `view` has them already."""
        for change in changes:
            for kind, id_, action, attributes in _entries_of(change, view):
                short = {name: ellipsis(text, MAX_TEXT_CHARACTERS) for name, text in attributes.items() if text}
                entry = Event(
                    kind=kind,
                    action=action,
                    id=id_,
                    attributes=short,
                    at_ns=at_ns,
                    index=index,
                    actor=actor,
                    author=author,
                )
                if not self._continues_series(entry):
                    self._append(entry)

    def all(self) -> tuple[Event, ...]:
        """Return the entries, oldest first."""
        return tuple(sorted((entry for alike in self._alike.values() for entry in alike), key=_order))

    def _continues_series(self, entry: Event) -> bool:
        alike = self._alike.get((entry.kind, entry.id, entry.action))
        if entry.action != TASK_FAILED or not alike:
            return False
        first = alike[-1]
        if first.attributes["revision"] != entry.attributes["revision"] or entry.at_ns - first.at_ns >= SERIES_NS:
            return False
        count = int(first.attributes.get("count", 1)) + 1
        alike[-1] = replace(first, attributes=entry.attributes | {"count": str(count), "last": str(entry.at_ns)})
        return True

    def _append(self, entry: Event) -> None:
        key = entry.kind, entry.id, entry.action
        self._alike.setdefault(key, []).append(entry)
        self._count += 1
        heapq.heappush(self._ages, (entry.index, key))
        if len(self._ages) > 2 * MAX_ENTRIES:
            self._ages = sorted((each.index, its_key) for its_key, alike in self._alike.items() for each in alike)
        if len(self._alike[key]) <= MAX_ALIKE:
            if self._count <= MAX_ENTRIES:
                return
            key = self._pop_oldest()
        del self._alike[key][0]
        self._count -= 1
        if not self._alike[key]:
            del self._alike[key]

    def _pop_oldest(self) -> _Key:
        while True:
            index, key = heapq.heappop(self._ages)
            if (alike := self._alike.get(key)) and alike[0].index == index:
                return key


def _order(entry: Event) -> tuple[int, str, str, str]:
    return entry.index, entry.kind, entry.id, entry.action


def _entries_of(change: Change, view: View) -> Iterable[_Entry]:
    old, new = change.old, change.new
    if isinstance(old, Task) and isinstance(new, Task):
        return _of_task(old, new, view) if old.status.state != new.status.state else ()
    if isinstance(value := new or old, Service):
        happenings = _of_service(old if isinstance(old, Service) else None, value) if new else [("removed", {})]
        return (("service", value.id, action, {"name": value.spec.name} | about) for action, about in happenings)
    if isinstance(old, Node):
        happenings = _of_node(old, new) if isinstance(new, Node) else [("removed", {})]
        return (("node", old.id, action, {"name": node_name(old, old.id)} | about) for action, about in happenings)
    return _of_record(value, change, view) if isinstance(value, Record) else ()


def _of_task(old: Task, new: Task, view: View) -> Iterator[_Entry]:
    has_failed = new.status.state in (TaskState.FAILED, TaskState.REJECTED)
    lacks_data = bool(new.data_notice) and old.status.state < TaskState.STARTING <= new.status.state
    if not (has_failed or lacks_data) or (service := view.service(new.service_id)) is None:
        return
    about = {"name": service.spec.name, "node": node_name(view.node(new.node_id), new.node_id)}
    if has_failed:
        failure = {"task": new.id, "revision": str(new.spec_version), "text": new.status.err}
        yield "service", service.id, TASK_FAILED, about | failure
    if lacks_data and new.status.state not in (TaskState.REJECTED, TaskState.SHUTDOWN, TaskState.ORPHANED):
        yield "service", service.id, "without-data", about | {"text": new.data_notice}


def _of_service(old: Service | None, new: Service) -> Iterable[tuple[str, dict[str, str]]]:
    container, status = new.spec.task_template.container_spec, new.update_status
    revision = {"revision": str(new.spec_version), "image": container.image.partition("@")[0] if container else ""}
    if old is None:
        yield "created", revision
        return
    is_scaled = is_replicated(new.spec) and wanted_replicas(old) != wanted_replicas(new)
    if old.spec_version != new.spec_version:
        if status is not None and status.state == UpdateState.ROLLBACK_STARTED and status != old.update_status:
            yield "rolled-back", revision | {"text": status.cause}
        elif not is_same_release(old.spec, new.spec):
            yield "released", revision
        elif not is_scaled:
            yield "changed", revision
    elif status is not None and (old.update_status is None or status.state != old.update_status.state):
        if status.state in (UpdateState.PAUSED, UpdateState.ROLLBACK_PAUSED):
            is_canary = status.promotion == Promotion.AWAITED
            yield "awaits-promotion" if is_canary else "paused", {"text": status.message}
        elif status.state == UpdateState.COMPLETED:
            yield "completed", {"revision": revision["revision"]}
    if is_scaled:
        reason = new.scaling.reason.partition(": ")[2] if new.scaling and new.scaling != old.scaling else ""
        yield "scaled", {"from": str(wanted_replicas(old)), "to": str(wanted_replicas(new)), "text": reason}


def _of_node(old: Node, new: Node) -> Iterable[tuple[str, dict[str, str]]]:
    if old.status.state != new.status.state:
        if new.status.state == NodeState.DOWN:
            yield "down", {"text": new.status.message}
        elif old.status.state == NodeState.DOWN:
            yield "back", {}
    if old.spec.availability != new.spec.availability:
        yield "availability", {"to": str(new.spec.availability)}
    if old.spec.role != new.spec.role:
        yield "role", {"to": str(new.spec.role)}


def _of_record(record: Record, change: Change, view: View) -> Iterator[_Entry]:
    if record.topic == MOVES.topic:
        before, move = _decoded(MOVES, change.old), _decoded(MOVES, change.new)
        if move is not None and move.has_ended and not (before is not None and before.has_ended):
            done, failed = ("restored", "restore-failed") if move.is_restore else ("moved", "move-failed")
            about = {
                "services": " ".join(sorted({name for name, _ in move.slots})),
                "from": node_name(view.node(move.source_id), move.source_id),
                "to": node_name(view.node(move.target_id), move.target_id),
                "text": move.error,
            }
            for volume in move.volumes:
                yield "volume", volume, failed if move.error else done, about | {"name": volume}
    elif record.topic == BACKUPS.topic:
        earlier, state = _decoded(BACKUPS, change.old), _decoded(BACKUPS, change.new)
        if state is not None and earlier is not None and state.results > earlier.results:
            name = BACKUPS.key_of(record).rpartition("/")[0]
            about = {"name": name, "services": name, "text": state.error or state.warning}
            yield "backup", BACKUPS.key_of(record), "backup-failed" if state.error else "backed-up", about
    elif record.topic == FULL_DISKS.topic and (change.old is None or change.new is None):
        report = _decoded(FULL_DISKS, change.new)
        if (node := view.node(FULL_DISKS.key_of(record))) is not None:
            about = {"name": node_name(node, node.id), "text": report.text if report is not None else ""}
            yield "node", node.id, "disk-freed" if change.new is None else "disk-full", about


def _decoded(kind: RecordKind[Value], record: object) -> Value | None:
    """A later release may have stored what this one can't read, and applying an entry must not fail for that."""
    try:
        return kind.decode(record) if isinstance(record, Record) else None
    except msgspec.DecodeError:
        return None
