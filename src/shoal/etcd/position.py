"""How far a manager has applied the log, and who waits for the result of which entry."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import structlog

from shoal.errors import ShoalError
from shoal.etcd.records import Change, Record, Snapshot
from shoal.raft.interfaces import StateMachine

_log = structlog.get_logger(__name__)


def changed_members(members: frozenset[int], change: Change, member: int) -> frozenset[int]:
    """Return the managers after a change of the group."""
    match change:
        case Change.ADD:
            return members | {member}
        case Change.REMOVE:
            return members - {member}
        case Change.KEEP_ONLY:
            return frozenset({member})
        case Change.NONE:
            return members


class Position:
    """Applies entries, each once and in order, and answers their proposers.

    Attributes:
        index: of the last entry applied.
        proposal: the id of that entry; empty if it came in a snapshot.
        members: the managers at that point.
    """

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self.index, self.proposal = 0, b""
        self.members: frozenset[int] = frozenset()
        self._waiting: dict[bytes, asyncio.Future[object]] = {}

    def expect(self, proposal: bytes) -> asyncio.Future[object]:
        """Return a future for the result of a proposal."""
        self._waiting[proposal] = result = asyncio.get_running_loop().create_future()
        return result

    def expects(self, record: Record) -> bool:
        """Return whether somebody still waits for the result of a proposal."""
        waiting = self._waiting.get(record.proposal)
        return waiting is not None and not waiting.done()

    def take(self, index: int, record: Record) -> bool:
        """Apply an entry unless it already was; return False if entries before it are missing."""
        if index != self.index + 1:
            return index <= self.index
        result: object = index
        if record.data:
            result = self._machine.apply(index, record.data)
        if record.change is not Change.NONE and not isinstance(result, Exception):
            # If its data is rejected, nobody changes the group, so that group and store always agree.
            self.members = changed_members(self.members, record.change, record.member)
            _log.info("managers changed", index=index, members=len(self.members))
        self.index, self.proposal = index, record.proposal
        waiting = self._waiting.pop(record.proposal, None)
        if waiting is not None and not waiting.done():
            waiting.set_result(result)
        return True

    def restore(self, snapshot: Snapshot, chunks: Iterable[bytes]) -> None:
        """Continue from a snapshot."""
        self._machine.restore(chunks)
        self.index, self.proposal, self.members = snapshot.index, b"", frozenset(snapshot.members)

    def fail(self, records: Iterable[Record], error: ShoalError) -> None:
        """Answer the proposers of some entries with an error."""
        for record in records:
            waiting = self._waiting.pop(record.proposal, None)
            if waiting is not None and not waiting.done():
                waiting.set_exception(error)

    def fail_all(self, error: ShoalError) -> None:
        """Answer all proposers with an error."""
        waiting, self._waiting = self._waiting, {}
        for result in waiting.values():
            if not result.done():
                result.set_exception(error)
