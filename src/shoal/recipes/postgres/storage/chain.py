"""Decides which base backup a restore begins with, which one is due, and where an archive has holes. Pure.

A time can be restored if its *chain* is unbroken: a base backup without damaged pages, and every WAL segment since.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from shoal.recipes.postgres.records import DAY_SECONDS, HOUR_SECONDS, Failure, History, time_text

SEGMENTS_PER_LOG = 256
FULL_BACKUP_SECONDS, BACKUP_SECONDS = 7 * DAY_SECONDS, 6 * HOUR_SECONDS
# while there is damage: only a backup can show that it is gone
RECHECK_SECONDS = HOUR_SECONDS
# pgBackRest's names
FULL, INCREMENTAL = "full", "incr"


class Backup(NamedTuple):
    """`size_bytes`: of the restored data. `references`: the labels of the backups that have some of its files."""

    label: str
    is_full: bool
    ended_at: int
    first_segment: str
    last_segment: str = ""
    began_at: int = 0
    size_bytes: int = 0
    is_damaged: bool = False
    references: tuple[str, ...] = ()


class Break(NamedTuple):
    """`lack`: what the archive lacks, in words. `repair`: the type of backup that begins a new chain."""

    lack: str
    repair: str


def base_of(backups: Sequence[Backup], at: float = math.inf) -> Backup | None:
    """Return the backup with which the chain of a time begins."""
    return next((each for each in reversed(backups) if each.ended_at <= at and not each.is_damaged), None)


def continues(backup: Backup, history: History, segment: str) -> bool:
    """Whether a primary's WAL is known to follow a backup. A former primary may have left a hole."""
    return timeline_of(backup.first_segment) == timeline_of(segment) and backup.began_at >= history.chain_since


def needed_segments(backup: Backup, until_segment: str) -> Iterator[str]:
    """Yield a backup's own segments, and the later ones of its timeline."""
    timeline = timeline_of(backup.first_segment)
    last = max(backup.last_segment, until_segment if timeline_of(until_segment) == timeline else "")
    for number in range(_number(backup.first_segment), _number(last) + 1):
        yield _name(timeline, number)


def choose_backups(backups: Mapping[History, Sequence[Backup]], at: float) -> tuple[History, Sequence[Backup]]:
    """Return where a restore to a time can begin, or to the end if `at` is 0. Raises Failure."""
    ranges = []
    for history in sorted(backups, key=lambda each: each.id, reverse=True):
        own = backups[history]
        if not at:
            # an earlier history would be old data
            if not own:
                raise Failure("the archive has no base backup of its latest data: choose a time with at", "archive")
            return history, own
        first = max(history.began_at, own[0].ended_at) if own else math.inf
        if first > history.saved_until:
            continue
        if first <= at <= history.safe_until:
            return history, [each for each in own if each.ended_at <= history.target_for(at)]
        ranges.append(f"from {time_text(math.ceil(first))} to {time_text(int(history.safe_until))}")
    known = " and ".join(reversed(ranges)) or "no time yet"
    raise Failure(f"{time_text(at)} is outside the archive, which reaches {known}: choose a time in it", "at")


def due_backup(backups: Sequence[Backup], now: float, written_at: float, damage_seen_at: float) -> str:
    """Return the type of backup that the schedule asks for, or nothing."""
    full_age_seconds = now - _last_full_at(backups)
    if full_age_seconds >= FULL_BACKUP_SECONDS:
        return FULL
    newest = backups[-1]
    # an incremental backup doesn't read the files that haven't changed
    if has_damage(backups, damage_seen_at) and not newest.is_damaged and full_age_seconds >= RECHECK_SECONDS:
        return FULL
    is_old = now - newest.ended_at >= (RECHECK_SECONDS if newest.is_damaged else BACKUP_SECONDS)
    return INCREMENTAL if is_old and written_at >= newest.began_at else ""


def has_damage(backups: Sequence[Backup], damage_seen_at: float) -> bool:
    """`damage_seen_at`: when the server has last read a page with a wrong checksum."""
    return damage_seen_at > _last_full_at(backups) or any(each.is_damaged for each in backups[-1:])


def _last_full_at(backups: Sequence[Backup]) -> float:
    return max((each.began_at for each in backups if each.is_full), default=0)


def holes(segments: Iterable[str], backups: Sequence[Backup]) -> list[str]:
    """Return the first name of each run of WAL segments that is missing since the oldest backup."""
    needed = sorted({each for each in segments if each >= backups[0].first_segment})
    missing = {each.first_segment for each in backups} - set(needed)
    for before, after in itertools.pairwise(_without_abandoned(needed)):
        # a new timeline repeats the number of the segment in which it began
        if _number(after) > _number(before) + 1:
            missing.add(_name(timeline_of(before), _number(before) + 1))
    return sorted(missing)


def _without_abandoned(segments: Sequence[str]) -> list[str]:
    """Leave out what a former primary has archived from the point on at which a later timeline begins."""
    kept: list[str] = []
    for segment in reversed(segments):
        if not kept or _number(segment) < _number(kept[-1]):
            kept.append(segment)
    return kept[::-1]


def timeline_of(segment: str) -> str:
    return segment[:8]


def log_of(segment: str) -> str:
    """Return the name of a segment's folder in the archive."""
    return segment[:16]


def _number(segment: str) -> int:
    return int(segment[8:16], 16) * SEGMENTS_PER_LOG + int(segment[16:], 16)


def _name(timeline: str, number: int) -> str:
    log, segment = divmod(number, SEGMENTS_PER_LOG)
    return f"{timeline}{log:08X}{segment:08X}"
