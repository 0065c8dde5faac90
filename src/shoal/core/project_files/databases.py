"""Recognizes the files of a database. Those on a laptop are for development, and may be half written."""

from __future__ import annotations

import re
from collections.abc import Iterable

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


def is_database_folder(names: Iterable[str]) -> bool:
    return any(map(_MARKS.fullmatch, names))


def is_database_file(name: str, head: bytes) -> bool:
    return name.endswith((".aof", "-shm", "-wal")) or _BEGINNINGS.match(head) is not None
