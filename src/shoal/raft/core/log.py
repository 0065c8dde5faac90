"""The log of a member: entries in storage and entries not written yet, with the commit and apply indexes."""

from __future__ import annotations

from typing import Protocol

from shoal.raft.core.messages import ConfState, Entry, HardState, SnapshotMeta

# Overhead of an entry beside its data, so that empty entries count toward limits, too.
ENTRY_OVERHEAD_BYTES = 12


class CompactedError(Exception):
    """The requested entries have been compacted into a snapshot."""


class UnavailableError(Exception):
    """The requested entries don't exist (yet)."""


class SnapshotUnavailableError(Exception):
    """The snapshot is still being written; retry later."""


class Storage(Protocol):
    """What is on disk: everything that a handled `Ready` asked to write. The core only reads it."""

    def initial_state(self) -> tuple[HardState, ConfState]:
        """Return the last written state, to start from."""

    def entries(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        """Return entries low ≤ index < high, up to `max_bytes` but at least one. Raises Compacted/UnavailableError."""

    def term(self, index: int) -> int:
        """Return the term of an entry, from `first_index - 1` on. Raises Compacted/UnavailableError."""

    def first_index(self) -> int:
        """Return the first available index; earlier entries are only part of the snapshot."""

    def last_index(self) -> int:
        """Return the last index; that of the snapshot if no entries follow it."""

    def snapshot(self) -> SnapshotMeta:
        """Return the newest snapshot. Raises SnapshotUnavailableError."""


def entry_bytes(entry: Entry) -> int:
    """Return the size of an entry as it counts toward limits."""
    return len(entry.data) + ENTRY_OVERHEAD_BYTES


def limit_bytes(entries: list[Entry], max_bytes: int) -> list[Entry]:
    """Return the leading entries that fit into `max_bytes`, but at least one."""
    total = 0
    for position, entry in enumerate(entries):
        total += entry_bytes(entry)
        if total > max_bytes and position > 0:
            return entries[:position]
    return entries


class RaftLog:
    """Storage and unwritten entries as one log.

    Always `applied` ≤ `applying` ≤ `committed` ≤ `last_index()`.

    Args:
        storage: what is on disk.
        max_applying_bytes: of committed entries that one `Ready` hands out.

    Attributes:
        committed: the highest index known to be on disk on a quorum. It never decreases.
        applying: up to where entries were handed out to be applied.
        applied: up to where the state machine has applied them.
        offset: index of the first entry of `unstable`. Storage may still hold older entries from there on, which
            `unstable` replaces.
        unstable: entries not known to be on disk; those before `_offset_in_progress` are being written.
        pending_snapshot: a received snapshot that isn't on disk yet; it comes before `unstable`.
    """

    def __init__(self, storage: Storage, max_applying_bytes: int = 1 << 20) -> None:
        self.storage = storage
        self._max_applying_bytes = max_applying_bytes
        first = storage.first_index()
        last = storage.last_index()
        self.committed = first - 1
        self.applying = first - 1
        self.applied = first - 1
        self.offset = last + 1
        self.unstable: list[Entry] = []
        self.pending_snapshot: SnapshotMeta | None = None
        self._offset_in_progress = last + 1
        self._snapshot_in_progress = False

    # -- positions

    def first_index(self) -> int:
        """Return the first available index; earlier entries are only part of the snapshot."""
        if self.pending_snapshot is not None:
            return self.pending_snapshot.index + 1
        return self.storage.first_index()

    def last_index(self) -> int:
        if self.unstable:
            return self.unstable[-1].index
        if self.pending_snapshot is not None:
            return self.pending_snapshot.index
        return self.storage.last_index()

    def last_term(self) -> int:
        """Return the term of the last entry."""
        return self.term(self.last_index())

    def term(self, index: int) -> int:
        """Return the term of an entry. Raises CompactedError, UnavailableError."""
        if index + 1 < self.first_index():
            raise CompactedError
        if index > self.last_index():
            raise UnavailableError
        if self.unstable and index >= self.offset:
            return self.unstable[index - self.offset].term
        if self.pending_snapshot is not None and index == self.pending_snapshot.index:
            return self.pending_snapshot.term
        return self.storage.term(index)

    def term_or_zero(self, index: int) -> int:
        """Return the term of an entry, 0 if unknown."""
        try:
            return self.term(index)
        except (CompactedError, UnavailableError):
            return 0

    def matches(self, term: int, index: int) -> bool:
        """Whether the entry at `index` has the term `term`; then both logs are identical up to there."""
        try:
            return self.term(index) == term
        except (CompactedError, UnavailableError):
            return False

    def is_up_to_date(self, last_term: int, last_index: int) -> bool:
        """Whether a log with this last entry is at least as up-to-date as this one (thesis 3.6.1)."""
        own = self.last_term()
        return last_term > own or (last_term == own and last_index >= self.last_index())

    # -- reading

    def entries(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        """Return entries low ≤ index < high, up to `max_bytes` but at least one if there is any."""
        if low >= high:
            return []
        if low < self.first_index():
            raise CompactedError
        if high > self.last_index() + 1:
            raise UnavailableError
        found: list[Entry] = []
        if low < self.offset:
            found = self.storage.entries(low, min(high, self.offset), max_bytes)
            if len(found) < min(high, self.offset) - low:
                return found
        if high > self.offset:
            found = [*found, *self.unstable[max(low, self.offset) - self.offset : high - self.offset]]
        return limit_bytes(found, max_bytes)

    # -- writing

    def append(self, entries: list[Entry]) -> int:
        """Append entries, replacing existing ones from the first index on. Return the last index."""
        if not entries:
            return self.last_index()
        first = entries[0].index
        assert first > self.committed, f"entry {first} is committed and cannot be replaced"
        if first == self.offset + len(self.unstable):
            self.unstable.extend(entries)
        elif first <= self.offset:
            self.unstable = list(entries)
            self.offset = first
            self._offset_in_progress = first
        else:
            self.unstable[first - self.offset :] = entries
            self._offset_in_progress = min(self._offset_in_progress, first)
        return self.last_index()

    def find_conflict(self, entries: tuple[Entry, ...]) -> int:
        """Return the index of the first entry that is missing or different in this log; 0 if there is none."""
        for entry in entries:
            if not self.matches(entry.term, entry.index):
                return entry.index
        return 0

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Return the last index ≤ `index` whose term is ≤ `term`, and its term (0 if unknown)."""
        while index > 0:
            try:
                own = self.term(index)
            except (CompactedError, UnavailableError):
                return index, 0
            if own <= term:
                return index, own
            index -= 1
        return 0, 0

    def try_append(
        self, previous_term: int, previous_index: int, entries: tuple[Entry, ...], committed: int
    ) -> int | None:
        """Append a leader's entries if this log matches the entry before them. Return the last index, or None."""
        if not self.matches(previous_term, previous_index):
            return None
        last_new = previous_index + len(entries)
        conflict = self.find_conflict(entries)
        if conflict:
            assert conflict > self.committed, f"entry {conflict} conflicts with a committed entry"
            self.append(list(entries[conflict - previous_index - 1 :]))
        self.commit_to(min(committed, last_new))
        return last_new

    def commit_to(self, index: int) -> None:
        """Raise the commit index; a lower `index` changes nothing."""
        if index > self.committed:
            assert index <= self.last_index(), (
                f"commit index {index} is beyond the last entry: part of the log was lost"
            )
            self.committed = index

    def try_commit(self, index: int, term: int) -> bool:
        """Raise the commit index, but only to an entry of the leader's own term; return whether it rose.

        Entries of earlier terms are committed along with it. Counting their copies alone isn't safe (thesis 3.6.2).
        """
        if index > self.committed and self.term_or_zero(index) == term:
            self.commit_to(index)
            return True
        return False

    def restore(self, snapshot: SnapshotMeta) -> None:
        """Replace the log by a snapshot."""
        self.committed = snapshot.index
        self.offset = snapshot.index + 1
        self._offset_in_progress = self.offset
        self.unstable = []
        self.pending_snapshot = snapshot
        self._snapshot_in_progress = False

    # -- handing out (Ready) and confirming (Advance)

    def next_unstable(self) -> list[Entry]:
        """Return the entries to write that weren't handed out yet."""
        return self.unstable[self._offset_in_progress - self.offset :]

    def next_snapshot(self) -> SnapshotMeta | None:
        """Return the snapshot to write if it wasn't handed out yet."""
        return None if self._snapshot_in_progress else self.pending_snapshot

    def next_committed(self) -> list[Entry]:
        """Return committed entries to apply that weren't handed out yet.

        They may be unwritten: the caller must first write the entries of the same `Ready`.
        """
        if self.pending_snapshot is not None:
            return []
        low, high = self.applying + 1, self.committed + 1
        if low >= high:
            return []
        return self.entries(low, high, self._max_applying_bytes)

    def has_next_committed(self) -> bool:
        """Whether there are entries to apply."""
        return self.pending_snapshot is None and self.applying < self.committed

    def accept(self, entries: list[Entry], committed: list[Entry]) -> None:
        """Note the entries that were handed out, to write and to apply."""
        self._snapshot_in_progress = self.pending_snapshot is not None
        if entries:
            self._offset_in_progress = entries[-1].index + 1
        if committed:
            self.applying = committed[-1].index

    def stable_to(self, index: int, term: int) -> None:
        """Note that entries up to `index` are on disk, unless they were replaced since they were handed out."""
        if not self.unstable or index < self.offset or index > self.unstable[-1].index:
            return
        if self.unstable[index - self.offset].term != term:
            return
        self.unstable = self.unstable[index + 1 - self.offset :]
        self.offset = index + 1
        self._offset_in_progress = max(self._offset_in_progress, self.offset)

    def stable_snapshot_to(self, index: int) -> None:
        """Note that the snapshot of `index` is on disk."""
        if self.pending_snapshot is not None and self.pending_snapshot.index == index:
            self.pending_snapshot = None
            self._snapshot_in_progress = False

    def applied_to(self, index: int) -> None:
        """Note that entries up to `index` are applied."""
        assert self.applied <= index <= self.committed, f"applied {index} is not in [{self.applied}, {self.committed}]"
        self.applied = index
        self.applying = max(self.applying, index)
