"""Keeps copies of the data from filling the disk that production writes to."""

from __future__ import annotations

import contextlib
import math
import os
import shutil
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

from shoal.recipes.postgres.programs import abortable_programs
from shoal.recipes.postgres.records import Failure, Report
from shoal.recipes.postgres.volume import VOLUME

MEGABYTE = 1 << 20
RESERVE_BYTES = 256 * MEGABYTE
WATCH_SECONDS = 0.05


def free_bytes() -> int:
    return shutil.disk_usage(VOLUME).free


def size_bytes(directory: Path, *, with_wal: bool = False) -> int:
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names if with_wal or Path(folder).name != "pg_wal" else ():
            with contextlib.suppress(FileNotFoundError):
                total += Path(folder, name).lstat().st_size
    return total


def check_space(work: str, needed_bytes: int, available_bytes: int) -> None:
    if needed_bytes + RESERVE_BYTES > available_bytes:
        raise Failure(
            f"too little space: {work} needs {_text(needed_bytes)} and {_text(RESERVE_BYTES)} to spare, but its "
            f"host's disk has {_text(available_bytes)} free. Free some, or enlarge the disk"
        )


def check_standbys(standbys: Iterable[Report], needed_bytes: int) -> None:
    for each in standbys:
        if each.free_bytes is not None:
            check_space(f"the copy of member {each.slot}", needed_bytes, each.free_bytes)


@contextlib.contextmanager
def sparing_disk(work: str, needed_bytes: int) -> Iterator[None]:
    """Raise Failure unless the work fits. Kill its programs at the reserve, since its WAL and others need space too."""
    check_space(work, needed_bytes, free_bytes())
    is_over, is_short = threading.Event(), threading.Event()

    def watch() -> None:
        while not is_over.wait(WATCH_SECONDS):
            if is_short.is_set() or free_bytes() < RESERVE_BYTES:
                is_short.set()
                abort()

    with abortable_programs() as abort:
        watcher = threading.Thread(target=watch, daemon=True)
        watcher.start()
        try:
            yield
        except Failure:
            if not is_short.is_set():
                raise
        finally:
            is_over.set()
            watcher.join()
    if is_short.is_set():
        raise Failure(
            f"too little space: {work} was given up when its host's disk had only {_text(RESERVE_BYTES)} free. "
            "Free some, or enlarge the disk"
        )


def _text(count: int) -> str:
    return f"{math.ceil(count / MEGABYTE):,} MB"
