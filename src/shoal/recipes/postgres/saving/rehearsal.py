"""The nightly job that restores the archive."""

from __future__ import annotations

import time

from shoal.recipes.postgres import drafts
from shoal.recipes.postgres.programs import run
from shoal.recipes.postgres.records import Failure, History, time_text
from shoal.recipes.postgres.server import programs_of
from shoal.recipes.postgres.space import sparing_disk
from shoal.recipes.postgres.storage.chain import holes
from shoal.recipes.postgres.task import Task
from shoal.recipes.postgres.volume import SCRATCH, remove

MAX_LOSS_SECONDS = 300


def rehearse(task: Task) -> None:
    """Restore the latest data, read all of its pages, and look for holes in the WAL before it. Raises Failure."""
    began_at, history = time.time(), task.archive.latest()
    if history is None:
        raise Failure(f"the archive has nothing of {task.service}: see `shoal service logs {task.service}`")
    backups = task.archive.backups(history)
    source = task.archive.source({history: backups}, 0)
    try:
        with sparing_disk("the rehearsal", source.backup.size_bytes):
            reached = drafts.replay(task, source, 0, SCRATCH)
        _check_pages(history)
    finally:
        remove(SCRATCH)
    if began_at - reached > MAX_LOSS_SECONDS:
        raise Failure(f"a restore would lose everything since {time_text(int(reached))}: see `shoal status`")
    _check_earlier_times(task, history)


def _check_pages(history: History) -> None:
    try:
        run(programs_of(history.version) / "pg_checksums", "--check", SCRATCH)
    except Failure as failure:
        raise Failure(f"the restored data has damaged pages: {failure}") from None


def _check_earlier_times(task: Task, history: History) -> None:
    """The primary only watches the newest chain."""
    known, segments = task.archive.backups(history), task.archive.segments(history)
    # backups are made and expire meanwhile
    backups = [each for each in task.archive.backups(history) if each in known]
    if missing := [each for each in holes(segments, backups) if each > history.reported_segment]:
        later = [each for each in backups if each.first_segment > missing[-1]]
        since = time_text(later[0].ended_at) if later else "the next base backup"
        raise Failure(
            f"the archive has a hole at the WAL segment {missing[-1]}, so only times from {since} on are certain. "
            "Make sure that nothing else removes files from the bucket"
        )
