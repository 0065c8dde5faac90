"""Recognizes the files of a database, in a project's folder or in a volume."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase

from shoal.core.databases.servers import SERVERS, Layout, Server

# without a server of the table: LevelDB and RocksDB, MinIO, LMDB
_OTHER_MARKS = (r"MANIFEST-\d{6}", r"\.minio\.sys", r"data\.mdb")
_MARKS = re.compile("|".join((*(re.escape(mark) for each in SERVERS for mark in each.marks), *_OTHER_MARKS)))
# SQLite with its log and its journal, DuckDB, H2 and Bolt
_OTHER_BEGINNINGS = rb"SQLite format 3\0|\x37\x7f\x06[\x82\x83]|\xd9\xd5\x05\xf9|.{8}DUCK|H:2,|.{16}\xed\xda\x0c\xed"
_DUMP_BEGINNINGS = (each.dump_beginning for each in SERVERS if each.dump_beginning)
_BEGINNINGS = re.compile(b"|".join((*_DUMP_BEGINNINGS, _OTHER_BEGINNINGS)), re.DOTALL)
HEAD_BYTES = 20
_DATABASE_NAME = re.compile(
    r"[^.]*|.*\.(db3?|s3db|sqlite.*|rdb|aof|duckdb|ddb|bolt|mdb|dat)|.*-(wal|shm)", re.IGNORECASE
)


def is_database_folder(names: Iterable[str]) -> bool:
    return any(map(_MARKS.fullmatch, names))


def server_of_directory(name: str, entries: Mapping[str, bool]) -> Server | None:
    """`entries`: the names in the directory, with whether they are directories."""
    present = {f"{entry}/" if is_directory else entry for entry, is_directory in entries.items()}

    def fits(layout: Layout) -> bool:
        return layout.name in ("", name) and all(_has_entry(present, pattern) for pattern in layout.entries)

    return next((server for server in SERVERS if any(map(fits, server.layouts))), None)


def _has_entry(present: set[str], pattern: str) -> bool:
    return any(fnmatchcase(entry, pattern) for entry in present) if "*" in pattern else pattern in present


def may_be_database_file(name: str) -> bool:
    """Whether a file is worth opening, unlike the pictures and documents that most volumes are full of."""
    return _DATABASE_NAME.fullmatch(name) is not None


def is_database_file(name: str, head: bytes) -> bool:
    return name.endswith((".aof", "-shm", "-wal")) or _BEGINNINGS.match(head) is not None
