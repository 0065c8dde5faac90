"""Collects the violations of a history, and checks the rules about the log.

The judge applies the entries of all managers, in the order of the log, to a store of its own.
"""

from __future__ import annotations

import sqlite3
import sys
import traceback
from collections import Counter
from collections.abc import Callable
from typing import Any

import structlog

from shoal.errors import ShoalError
from shoal.manager.manager import Manager
from shoal.model.objects import Service, Task
from shoal.raft.core.messages import MessageType
from shoal.store.apply import Change
from shoal.store.store import Store
from tests.sim.cluster.host import Host, VirtualClock
from tests.sim.cluster.rules import RULES
from tests.sim.virtual_loop import PROCESS, VirtualLoop

LEADERS_MESSAGES = {MessageType.APPEND, MessageType.HEARTBEAT, MessageType.SNAPSHOT}
CLAIMS_PERIOD_ENTRIES = 10


class Judge:
    """Observes all managers.

    Attributes:
        broken: the first violation of each rule.
        judged: how often each rule had something to decide.
        seen: how often notable situations occurred.
        on_changes: called with the changes of each entry.
    """

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop
        self.store = Store(VirtualClock(loop))
        self._feed = self.store.follow()
        self.entries: dict[int, bytes] = {}
        self.applied = 0
        self.leaders: dict[int, int] = {}
        self.broken: dict[str, str] = {}
        self.judged: Counter[str] = Counter()
        self.seen: Counter[str] = Counter()
        self.on_changes: Callable[[tuple[Change, ...]], None] = lambda _changes: None
        self.is_verbose = False
        self.say: Callable[[str], None] = lambda _text: None

    def check(self, rule: str, holds: object, what: str) -> None:
        """Record that a rule applied, and `what` happened unless it `holds`."""
        assert rule in RULES, rule
        self.judged[rule] += 1
        if not holds and rule not in self.broken:
            self.broken[rule] = f"at {self._loop.now:.3f} s: {what}"
            self.say(f"!! {rule}: {what}")

    def unexpected(self, what: str) -> None:
        self.check("no-unexpected-errors", False, what)

    def note_unhandled(self, _loop: Any, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if not isinstance(error, sqlite3.OperationalError):
            details = "".join(traceback.format_exception(error)[-3:]) if error is not None else ""
            self.unexpected(f"{context.get('message')}: {details}")

    def note_log_line(self, _logger: Any, method: str, event: dict[str, Any]) -> Any:
        error = event.get("exc_info")
        shown = sys.exc_info()[1] if error is True or method == "exception" else error
        process = PROCESS.get()
        is_bad = method in ("exception", "critical") or (method == "error" and error)
        if is_bad and not isinstance(shown, ShoalError | sqlite3.OperationalError):
            self.unexpected(f"{process.name if process else ''} {event.get('event')}: {shown!r}")
        if self.is_verbose:
            if shown is not None:
                self.say("".join(traceback.format_exception(shown)))
            rest = " ".join(f"{key}={value}" for key, value in event.items() if key not in ("event", "exc_info"))
            self.say(f"{process.name if process else '':6} {method}: {event.get('event')} {rest}")
        raise structlog.DropEvent

    # -- the log

    def watch(self, host: Host, manager: Manager) -> None:
        """Observe everything that a manager applies and sends."""
        apply, send = manager.store.apply, manager.transport.send

        def applied(index: int, data: bytes) -> object:
            self.note_entry(host, index, data)
            return apply(index, data)

        def sent(messages: Any) -> None:
            batch = list(messages)
            for message in batch:
                if message.type in LEADERS_MESSAGES:
                    self._note_leader(message.term, message.sender)
            send(batch)

        manager.store.apply = applied
        manager.transport.send = sent

    def _note_leader(self, term: int, raft_id: int) -> None:
        if self.leaders.setdefault(term, raft_id) != raft_id:
            self.check("one-log", False, f"two leaders of term {term}: {self.leaders[term]:x} and {raft_id:x}")

    def note_entry(self, host: Host, index: int, data: bytes) -> None:
        """Apply an entry, or compare it with the one that another manager has applied."""
        if index <= self.applied:
            self.check("one-log", self.entries.get(index) == data, f"{host.name} applies another entry {index}")
            return
        self.entries[index] = data
        self.applied = index
        result = self.store.apply(index, data)
        self.seen["entries refused" if isinstance(result, Exception) else "entries"] += 1
        changes = self._feed.take().changes
        for change in changes:
            if isinstance(change.old, Task) and isinstance(change.new, Task):
                self._judge_task(change.old, change.new)
        if self.seen["entries"] % CLAIMS_PERIOD_ENTRIES == 0:
            self.judge_claims()
        try:
            self.on_changes(changes)
        except Exception:
            # a fault of the judge must not look like one of the manager that applies the entry
            self.unexpected(traceback.format_exc())

    def _judge_task(self, old: Task, new: Task) -> None:
        goes_back = new.status.state < old.status.state or new.desired_state < old.desired_state
        is_wrong = goes_back or old.node_id not in ("", new.node_id)
        self.check("tasks-go-forward", not is_wrong, f"{old} becomes {new}" if is_wrong else "")

    def judge_claims(self) -> None:
        """Check that every address and port has a single owner."""
        addresses: dict[str, str] = {}
        ports: dict[tuple[str, int], str] = {}
        for service in self.store.view.find(Service):
            for virtual in service.endpoint.virtual_ips:
                self._claim(addresses, f"{virtual.network_id} {virtual.address.partition('/')[0]}", service.id)
            for port in service.endpoint.ports:
                if port.publish_mode != "host":
                    self._claim(ports, (port.protocol, port.published_port), service.id)
        for task in self.store.view.find(Task):
            if not task.status.state.is_terminal:
                for attachment in task.attachments:
                    for address in attachment.addresses:
                        self._claim(addresses, f"{attachment.network_id} {address.partition('/')[0]}", task.id)

    def _claim(self, claims: dict[Any, str], what: Any, who: str) -> None:
        owner = claims.setdefault(what, who)
        self.check("claims-are-unique", owner == who, f"{what} belongs to {owner} and to {who}")

    def states_equal(self, manager: Manager) -> str:
        """Return how a manager's store differs from the judge's, or nothing."""
        ours = {(type(o).__name__, o.id): o for o in self.store._tables.everything()}
        theirs = {(type(o).__name__, o.id): o for o in manager.store._tables.everything()}
        if ours == theirs:
            return ""
        different = [key for key in sorted({*ours, *theirs}) if ours.get(key) != theirs.get(key)]
        return f"{different[:3]}: {[ours.get(k) for k in different[:1]]} {[theirs.get(k) for k in different[:1]]}"
