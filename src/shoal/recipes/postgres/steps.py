"""Decides what a wish takes, which history has a time, and where an archive has holes. Pure."""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

from shoal.recipes.postgres.records import Failure, History, Report, Wish, time_text

SEGMENTS_PER_LOG = 256
DAY_SECONDS = 86400
FULL_BACKUP_SECONDS, BACKUP_SECONDS = 7 * DAY_SECONDS, 6 * 3600


class Step(Enum):
    CREATE = "creating an empty database"
    IMPORT = "importing"
    RESTORE = "restoring"
    RECOVER = "bringing the database back from its archive"
    UPGRADE = "upgrading"
    GROW = "going to three members"
    FINISH = "setting the password and the extensions"


class Backup(NamedTuple):
    label: str
    is_full: bool
    ended_at: int
    first_segment: str


def next_step(current: History | None, has_data: bool, wish: Wish) -> Step:
    """`current`: the members' history or, if none has data, the archive's. Raises Failure."""
    if current is None or wish.generation > current.generation:
        if wish.origin:
            return Step.IMPORT if wish.imported else Step.RESTORE
        if wish.generation > 1:
            raise Failure(f"generation {wish.generation} doesn't exist yet: add at, from or import", "generation")
        return Step.CREATE
    if wish.generation < current.generation:
        raise Failure(
            f"the file is outdated: the database is at generation {current.generation} ({current.origin}). "
            f"To keep its data, write generation: {current.generation}",
            "generation",
        )
    if wish.origin not in ("", current.origin):
        raise Failure(
            f"generation {current.generation} exists, and was not made by {wish.origin}. "
            f"To replace its data, write generation: {current.generation + 1}",
            "generation",
        )
    check_version(current, wish)
    if not has_data:
        return Step.RECOVER
    if wish.members < current.members:
        raise Failure(f"the database has {current.members} members: write members: {current.members}", "members")
    if wish.members > current.members:
        return Step.GROW
    return Step.UPGRADE if wish.version > current.version else Step.FINISH


def check_version(history: History, wish: Wish) -> None:
    if wish.version < history.version:
        raise Failure(
            f"the data is of PostgreSQL {history.version}, and can't be downgraded: write version: {history.version}",
            "version",
        )


def served_history(reports: Iterable[Report]) -> History | None:
    """Return the latest history of which a member has data."""
    histories = filter(None, (each.history for each in reports if each.has_data))
    return max(histories, key=lambda each: (each.id, each.members), default=None)


def choose_backup(backups: Mapping[History, Sequence[Backup]], at: float) -> tuple[History, Backup]:
    """Return where a restore to a time begins, or to the end if `at` is 0. Raises Failure with the times that exist."""
    ranges = []
    for history in sorted(backups, key=lambda each: each.id, reverse=True):
        own = backups[history]
        if not at:
            # an earlier history would be old data
            if not own:
                raise Failure("the archive has no base backup of its latest data: choose a time with at", "archive")
            return history, own[-1]
        first = max(history.began_at, own[0].ended_at) if own else math.inf
        if first <= at <= history.saved_until:
            return history, [each for each in own if each.ended_at <= at][-1]
        if first <= history.saved_until:
            ranges.append(f"from {time_text(math.ceil(first))} to {time_text(int(history.saved_until))}")
    known = " and ".join(reversed(ranges)) or "no time yet"
    raise Failure(f"{time_text(at)} is outside the archive, which reaches {known}: choose a time in it", "at")


def due_backup(backups: Sequence[Backup], timeline: str, now: float) -> str:
    """Return pgBackRest's name for the type of backup that is due, or nothing."""
    if not any(each.is_full and now - each.ended_at < FULL_BACKUP_SECONDS for each in backups):
        return "full"
    is_recent = now - backups[-1].ended_at < BACKUP_SECONDS
    return "" if is_recent and covers_timeline(backups, timeline) else "incr"


def covers_timeline(backups: Sequence[Backup], timeline: str) -> bool:
    """A primary that dies may leave a hole in the archive, so each timeline needs a base backup of its own."""
    return bool(backups) and backups[-1].first_segment.startswith(timeline)


def holes(segments: Iterable[str], backups: Sequence[Backup]) -> list[str]:
    """Return the first name of each run of WAL segments that is missing since the oldest backup."""
    needed = sorted({each for each in segments if each >= backups[0].first_segment})
    missing = {each.first_segment for each in backups} - set(needed)
    for before, after in itertools.pairwise(_without_abandoned(needed)):
        # a new timeline repeats the number of the segment in which it began
        if _number(after) > _number(before) + 1:
            log, segment = divmod(_number(before) + 1, SEGMENTS_PER_LOG)
            missing.add(f"{before[:8]}{log:08X}{segment:08X}")
    return sorted(missing)


def _without_abandoned(segments: Sequence[str]) -> list[str]:
    """Leave out what a former primary has archived from the point on at which a later timeline begins."""
    kept: list[str] = []
    for segment in reversed(segments):
        if not kept or _number(segment) < _number(kept[-1]):
            kept.append(segment)
    return kept[::-1]


def _number(segment: str) -> int:
    return int(segment[8:16], 16) * SEGMENTS_PER_LOG + int(segment[16:], 16)
