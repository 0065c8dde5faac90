"""Recognizes the files of a database, in a project's folder or in a volume."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

# PostgreSQL, MySQL and MariaDB, MongoDB, LevelDB and RocksDB, Redis, RabbitMQ, MinIO, Elasticsearch, LMDB, InfluxDB
_MARKS = re.compile(
    r"PG_VERSION|ibdata1|aria_log_control|WiredTiger|MANIFEST-\d{6}|appendonlydir|mnesia|\.minio\.sys|node\.lock"
    r"|data\.mdb|influxd\.bolt"
)
# SQLite with its log and its journal, Redis, DuckDB, H2 and Bolt
_BEGINNINGS = re.compile(
    rb"SQLite format 3\0|\x37\x7f\x06[\x82\x83]|\xd9\xd5\x05\xf9|REDIS\d{4}|.{8}DUCK|H:2,|.{16}\xed\xda\x0c\xed",
    re.DOTALL,
)
HEAD_BYTES = 20
# Each has a directory, marked by a slash, so that no visitor can upload files that pass for a server's.
_SERVER_ENTRIES = (
    {"PG_VERSION", "base/", "global/"},
    {"ibdata1", "mysql/"},
    {"aria_log_control", "mysql/"},
    {"WiredTiger", "journal/"},
    {"appendonlydir/"},
    {"mnesia/"},
    {"node.lock", "_state/"},
    {"influxd.bolt", "engine/"},
)
_DATABASE_NAME = re.compile(
    r"[^.]*|.*\.(db3?|s3db|sqlite.*|rdb|aof|duckdb|ddb|bolt|mdb|dat)|.*-(wal|shm)", re.IGNORECASE
)


def is_database_folder(names: Iterable[str]) -> bool:
    return any(map(_MARKS.fullmatch, names))


def is_server_directory(entries: Mapping[str, bool]) -> bool:
    """`entries`: the names in a directory, with whether they are directories."""
    names = {f"{name}/" if is_directory else name for name, is_directory in entries.items()}
    return any(needed <= names for needed in _SERVER_ENTRIES)


def may_be_database_file(name: str) -> bool:
    """Whether a file is worth opening, unlike the pictures and documents that most volumes are full of."""
    return _DATABASE_NAME.fullmatch(name) is not None


def is_database_file(name: str, head: bytes) -> bool:
    return name.endswith((".aof", "-shm", "-wal")) or _BEGINNINGS.match(head) is not None
