"""Tells whether a disk has gone back in time: its archive then has WAL that its data doesn't know."""

from __future__ import annotations

import contextlib
import hashlib
import re
import time
from datetime import UTC, datetime
from pathlib import Path

from shoal.recipes.postgres.programs import run
from shoal.recipes.postgres.records import Failure, History
from shoal.recipes.postgres.saving.marks import read_pulse
from shoal.recipes.postgres.server import programs_of
from shoal.recipes.postgres.storage.archive import Archive
from shoal.recipes.postgres.storage.chain import log_of, timeline_of
from shoal.recipes.postgres.volume import directory_of

# the control file and S3 have whole seconds
ROUNDING_SECONDS = 2


class Diverged(Failure):
    """The database and its archive may each have rows that the other lacks."""


def is_behind(archive: Archive, history: History) -> bool:
    """Whether the archive has all rows of a stopped server, and later ones. Raises Failure."""
    directory = directory_of(history)
    output = run(programs_of(history.version) / "pg_controldata", directory, variables={"LC_ALL": "C", "TZ": "UTC"})
    control = dict(re.findall(r"(?m)^(.*?): +(.*)", output))
    # a server keeps all segments since its last checkpoint
    archived = archive.segments(history, control["Latest checkpoint's REDO WAL file"])
    newest = max(archived, default="")
    if not newest or _checksum(directory / "pg_wal" / newest) == archived[newest].checksum:
        return False
    ran_at = datetime.strptime(control["pg_control last modified"], "%c").replace(tzinfo=UTC).timestamp()
    # if it has served since then, it has diverged, which the primary finds
    has_served = ran_at > time.time() - archived[newest].age_seconds + ROUNDING_SECONDS
    return not has_served and bool(archive.backups(history))


def refuse_divergence(archive: Archive, record: History, segment: str) -> None:
    """`segment`: one that this primary has just been writing. Raises Diverged or Failure."""
    newest = max((record.saved_segment, *archive.segments(record, segment)))
    # ask again, since the server may have archived that one meanwhile
    if newest >= read_pulse().segment or _waits_in_vain(archive, record, timeline_of(segment)):
        raise Diverged(
            "the archive has other WAL than this database, whose disks may have gone back in time. To keep both, "
            f"deploy a copy with from: {archive.name}, and then run `shoal service update --force {archive.name}`"
        )


def _waits_in_vain(archive: Archive, history: History, timeline: str) -> bool:
    """Whether the archive has other content under the name of the segment that is to be sent next."""
    wal = directory_of(history) / "pg_wal"
    waiting = min(wal.glob(f"archive_status/{timeline}{'?' * 16}.ready"), default=None)
    if waiting is None:
        return False
    name = waiting.stem
    archived = archive.segments(history, name, within=log_of(name)).get(name)
    return archived is not None and archived.checksum != _checksum(wal / name) and waiting.exists()


def _checksum(segment: Path) -> str:
    with contextlib.suppress(FileNotFoundError), segment.open("rb") as file:
        return hashlib.file_digest(file, "sha1").hexdigest()
    return ""
