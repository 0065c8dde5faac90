"""How a primary proves that its archive has all commits up to a time, and that it has had none since."""

from __future__ import annotations

import re
from typing import NamedTuple

from shoal.recipes.postgres.server import query

# This rises whenever a transaction that has written ends. The position of the WAL also moves in an idle server.
_ENDED = (
    "txid_snapshot_xmax(txid_current_snapshot()) - (select count(*) from txid_snapshot_xip(txid_current_snapshot()))"
)
# The times differ on purpose: `now` is before the statement's snapshot, and `clock_timestamp` after it.
_PULSE = f"""select extract(epoch from now()), {_ENDED}, pg_walfile_name(pg_current_wal_insert_lsn()),
  (select coalesce(extract(epoch from max(checksum_last_failure)), 0) from pg_stat_database)"""
_MARK = f"""select extract(epoch from clock_timestamp()), {_ENDED}, txid_current();
  select pg_walfile_name(pg_switch_wal() - 1);"""


class Pulse(NamedTuple):
    """`segment`: the one that is being written. `damage_seen_at`: when a page last had a wrong checksum."""

    at: float
    ended_count: int
    segment: str
    damage_seen_at: float


class Mark(NamedTuple):
    """A commit, since a restore only reaches a time if one follows it. `segment` has it, and all before it."""

    at: float
    ended_count: int
    segment: str


def read_pulse() -> Pulse:
    """It writes nothing. Raises Failure."""
    at, ended, segment, damage_seen_at = query(_PULSE).split("|")
    return Pulse(float(at), int(ended), segment, float(damage_seen_at))


def set_mark() -> Mark:
    """It ends a segment, of which the disk and each standby get all 16 MB. Raises Failure."""
    at, ended_before, _, segment = re.split(r"[|\n]", query(_MARK))
    return Mark(float(at), int(ended_before) + 1, segment)
