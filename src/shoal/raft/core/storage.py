"""A log in memory: the copy that a log on disk is read from, and the storage of tests and the simulation."""

from __future__ import annotations

from shoal.raft.core.log import CompactedError, UnavailableError, limit_bytes
from shoal.raft.core.messages import ConfState, Entry, HardState, SnapshotMeta


class MemoryStorage:
    """Entries after a snapshot. It also knows the index and term of the entry before the first."""

    def __init__(self) -> None:
        self.hard_state = HardState()
        self._snapshot = SnapshotMeta()
        self._entries: list[Entry] = []
        self._stub = (0, 0)  # index and term of the entry before the first

    def initial_state(self) -> tuple[HardState, ConfState]:
        """Return the last written state."""
        return self.hard_state, self._snapshot.conf_state

    def entries(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        """Return entries low ≤ index < high, up to `max_bytes`."""
        offset = self._stub[0]
        if low <= offset:
            raise CompactedError
        if high > self.last_index() + 1:
            raise UnavailableError
        return limit_bytes(self._entries[low - offset - 1 : high - offset - 1], max_bytes)

    def term(self, index: int) -> int:
        """Return the term of an entry, or of the one before the first."""
        offset, term = self._stub
        if index < offset:
            raise CompactedError
        if index == offset:
            return term
        if index > self.last_index():
            raise UnavailableError
        return self._entries[index - offset - 1].term

    def first_index(self) -> int:
        """Return the first available index; earlier entries are only part of the snapshot."""
        return self._stub[0] + 1

    def last_index(self) -> int:
        return self._stub[0] + len(self._entries)

    def snapshot(self) -> SnapshotMeta:
        """Return the newest snapshot."""
        return self._snapshot

    def apply_snapshot(self, snapshot: SnapshotMeta) -> None:
        """Replace everything by a snapshot."""
        self._snapshot = snapshot
        self._stub = (snapshot.index, snapshot.term)
        self._entries = []

    def set_snapshot(self, snapshot: SnapshotMeta) -> None:
        """Set a newer snapshot; the entries stay until `compact`."""
        self._snapshot = snapshot

    def keep_older(self, entries: list[Entry]) -> None:
        """Prepend entries that the snapshot includes, for members that lag a little.

        The term of the entry before them is unknown. It is never requested: that index counts as compacted.
        """
        self._entries = list(entries)
        self._stub = (entries[0].index - 1, 0)

    def compact(self, index: int) -> None:
        """Remove the entries up to and including `index`."""
        offset = self._stub[0]
        if index <= offset:
            raise CompactedError
        term = self.term(index)
        del self._entries[: index - offset]
        self._stub = (index, term)

    def append(self, entries: list[Entry]) -> None:
        """Append entries, replacing existing ones from the first index on."""
        if not entries:
            return
        offset = self._stub[0]
        fresh = [entry for entry in entries if entry.index > offset]
        if not fresh:
            return
        position = fresh[0].index - offset - 1
        assert position <= len(self._entries), f"a gap before entry {fresh[0].index}"
        self._entries[position:] = fresh
