"""Keeps an SQLite database in WAL mode writable while its disk is full.

SQLite overwrites the blocks of the write-ahead log, starting over after each checkpoint. So the log is allocated as
many blocks in advance as it needs between two checkpoints. SQLite deletes the log when the last connection closes; a
second hard link keeps the blocks for the next start.
"""

from __future__ import annotations

import contextlib
import errno
import os
import sqlite3
from pathlib import Path

from shoal.lib.disk_space import allocate, free_spares, refusal, shortage
from shoal.lib.files import spare_root_of

# SQLite's default is a checkpoint every 1000 pages of 4 KiB, each with a 24-byte header; plus one large change
LOG_BYTES = 4608 << 10
# SQLite creates a new index of the log at each start: 32 KiB, plus half as much for anything else it needs
INDEX_BYTES = 48 << 10
_HEADER_BYTES = 32
# the spare files last for this many with each of the three databases of a manager
MAX_OPENING_ATTEMPTS = 6


# a write to the log or its index failed: SQLite reports a full disk with its own code, but not an exceeded quota
_REFUSED_WRITES = (sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_IOERR_SHMSIZE)


def is_full(error: BaseException, path: Path | None = None) -> bool:
    """Whether SQLite ran out of space. It has then committed nothing, and the transaction can be retried.

    Args:
        error: raised by SQLite.
        path: of the database, to check whether a quota is exceeded. Blocking.
    """
    code = getattr(error, "sqlite_errorcode", 0) if isinstance(error, sqlite3.Error) else 0
    if code in _REFUSED_WRITES and path is not None:
        return refusal(str(path.parent)) in (errno.ENOSPC, errno.EDQUOT)
    return bool(code == sqlite3.SQLITE_FULL)


def connect(path: Path, busy_seconds: float = 5.0) -> sqlite3.Connection:
    """Open a database in WAL mode, for any thread and without implicit transactions. Raises sqlite3.Error.

    On a full disk, spare files make room for the index of the log. Whatever has filled the disk may take it first.
    """
    _restore_log(path)
    attempts = 0
    while True:
        attempts += 1
        spare_root = spare_root_of(path)
        if spare_root is not None and shortage(str(spare_root)):
            free_spares(str(spare_root), INDEX_BYTES)
        connection = sqlite3.connect(path, timeout=busy_seconds, check_same_thread=False, isolation_level=None)
        try:
            connection.execute("PRAGMA journal_mode=WAL")
        except sqlite3.Error as error:
            before_closing(path)
            connection.close()
            _restore_log(path)
            if attempts == MAX_OPENING_ATTEMPTS or not is_full(error, path):
                raise
        else:
            return connection


def _restore_log(path: Path) -> None:
    """Restore the write-ahead log's blocks that `before_closing` kept."""
    log, kept = _names(path)
    if log.exists():
        kept.unlink(missing_ok=True)  # the process was killed while closing
        return
    with contextlib.suppress(FileNotFoundError):
        descriptor = os.open(kept, os.O_WRONLY | os.O_CLOEXEC)
        try:
            # without a valid header SQLite doesn't take the old content for changes
            os.pwrite(descriptor, bytes(_HEADER_BYTES), 0)
            os.fdatasync(descriptor)
        finally:
            os.close(descriptor)
        kept.rename(log)


def after_opening(path: Path) -> None:
    """Allocate the blocks of the write-ahead log, if there is space."""
    allocate(str(_names(path)[0]), LOG_BYTES)


def before_closing(path: Path) -> None:
    """Keep the blocks of the write-ahead log, which SQLite deletes with the last connection."""
    log, kept = _names(path)
    with contextlib.suppress(OSError):
        kept.unlink(missing_ok=True)
        kept.hardlink_to(log)


def _names(path: Path) -> tuple[Path, Path]:
    return path.with_name(f"{path.name}-wal"), path.with_name(f"{path.name}-room")
