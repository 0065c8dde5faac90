"""The log on disk: SQLite in WAL mode with synchronous=FULL, records encrypted. Writes are durable when they return.

Appends and the compaction after a snapshot come from different threads, and a lock serializes them. A failed write ends
the member and is never retried: after a failed fsync nobody knows what is on the disk. A full disk (`DiskFull`) is
different, because SQLite reports it before the commit and the transaction is rolled back.
"""

from __future__ import annotations

import sqlite3
import struct
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import msgspec

from shoal.errors import Unavailable
from shoal.lib.disk import database_space
from shoal.raft.core.messages import Entry, EntryType, HardState, SnapshotMeta
from shoal.raft.core.storage import MemoryStorage
from shoal.raft.sealing import Sealer

SCHEMA_VERSION = 1
SCHEMA = """
CREATE TABLE IF NOT EXISTS entries (
    position INTEGER PRIMARY KEY, term INTEGER NOT NULL, type TEXT NOT NULL, sealed BLOB NOT NULL
);
CREATE TABLE IF NOT EXISTS state (key TEXT PRIMARY KEY, value BLOB NOT NULL);
"""


class DiskFull(Unavailable):
    """The disk is full. The transaction was rolled back and can be retried."""


class LogDatabase:
    """The file `raft/log.sqlite`."""

    def __init__(self, path: Path, sealer: Sealer) -> None:
        self._sealer = sealer
        self._path = path
        self._lock = threading.Lock()
        self._connection = database_space.connect(path)
        self._connection.execute("PRAGMA synchronous=FULL")
        version = self._connection.execute("PRAGMA user_version").fetchone()[0]
        if version > SCHEMA_VERSION:
            raise RuntimeError(f"{path} was written by a newer shoald (log schema {version})")
        self._connection.executescript(SCHEMA)
        if version != SCHEMA_VERSION:
            self._connection.execute(f"PRAGMA user_version = {SCHEMA_VERSION}")
        database_space.after_opening(path)
        self._hard_state_decoder = msgspec.msgpack.Decoder(HardState)
        self._snapshot_decoder = msgspec.msgpack.Decoder(SnapshotMeta)
        self._encoder = msgspec.msgpack.Encoder()

    def load(self) -> MemoryStorage:
        """Read and decrypt everything into a log in memory."""
        storage = MemoryStorage()
        snapshot = self._state("snapshot")
        if snapshot is not None:
            storage.apply_snapshot(self._snapshot_decoder.decode(snapshot))
        rows = self._connection.execute("SELECT position, term, type, sealed FROM entries ORDER BY position")
        entries = [
            Entry(term, position, EntryType(type_), self._sealer.open(sealed, _associated_data(position, term)))
            for position, term, type_, sealed in rows
        ]
        first = storage.first_index()
        if entries and entries[0].index < first:
            # Entries before the snapshot are kept for members that lag a little.
            storage.keep_older(entries[: first - entries[0].index])
        storage.append([entry for entry in entries if entry.index >= first])
        hard_state = self._state("hard_state")
        if hard_state is not None:
            storage.hard_state = self._hard_state_decoder.decode(hard_state)
        commit = max(storage.hard_state.commit, storage.snapshot().index)
        storage.hard_state = HardState(storage.hard_state.term, storage.hard_state.vote, commit)
        return storage

    def _state(self, key: str) -> bytes | None:
        row = self._connection.execute("SELECT value FROM state WHERE key = ?", (key,)).fetchone()
        return None if row is None else self._sealer.open(row[0], key.encode())

    def write(
        self, entries: Sequence[Entry], hard_state: HardState | None, snapshot: SnapshotMeta | None = None
    ) -> None:
        """Write entries (replacing existing ones from the first index on) and state in one transaction. Raises
        DiskFull.
        """
        with self._transaction() as execute:
            # Encrypt only while holding the lock: a key rotation may change the key before that.
            seal = self._sealer.seal
            rows = [(e.index, e.term, e.type.value, seal(e.data, _associated_data(e.index, e.term))) for e in entries]
            if snapshot is not None:
                execute("DELETE FROM entries")
                self._put_state("snapshot", self._encoder.encode(snapshot))
            if rows:
                execute("DELETE FROM entries WHERE position >= ?", (entries[0].index,))
                self._connection.executemany("INSERT INTO entries VALUES (?, ?, ?, ?)", rows)
            if hard_state is not None:
                self._put_state("hard_state", self._encoder.encode(hard_state))

    def compact(self, snapshot: SnapshotMeta, first_kept: int) -> None:
        """Record a snapshot that is on disk, and delete the entries before `first_kept`. Raises DiskFull."""
        with self._transaction() as execute:
            self._put_state("snapshot", self._encoder.encode(snapshot))
            execute("DELETE FROM entries WHERE position < ?", (first_kept,))

    def reencrypt(self, keys: Sequence[bytes]) -> None:
        """Switch to `keys`, the first of which encrypts, and re-encrypt everything with it."""
        with self._transaction() as execute:
            self._sealer.use(keys)
            for position, term, sealed in self._connection.execute(
                "SELECT position, term, sealed FROM entries"
            ).fetchall():
                associated_data = _associated_data(position, term)
                again = self._sealer.seal(self._sealer.open(sealed, associated_data), associated_data)
                execute("UPDATE entries SET sealed = ? WHERE position = ?", (again, position))
            for key, sealed in self._connection.execute("SELECT key, value FROM state").fetchall():
                self._put_state(key, self._sealer.open(sealed, key.encode()))

    @contextmanager
    def _transaction(self) -> Iterator[Callable[..., object]]:
        """Take the lock and run a transaction, which is rolled back if the body raises.

        After an exception other than DiskFull the connection must not be used again.
        """
        with self._lock:
            try:
                self._connection.execute("BEGIN IMMEDIATE")
                yield self._connection.execute
                self._connection.execute("COMMIT")
            except sqlite3.OperationalError as error:
                if not database_space.is_full(error, self._path):
                    raise
                if self._connection.in_transaction:
                    self._connection.execute("ROLLBACK")
                raise DiskFull(f"no room on the disk for {self._path}") from error

    def _put_state(self, key: str, value: bytes) -> None:
        sealed = self._sealer.seal(value, key.encode())
        self._connection.execute("INSERT OR REPLACE INTO state VALUES (?, ?)", (key, sealed))

    def close(self) -> None:
        """Close the file, after any transaction in progress."""
        with self._lock:
            database_space.before_closing(self._path)
            self._connection.close()


def _associated_data(index: int, term: int) -> bytes:
    return struct.pack(">QQ", index, term)
