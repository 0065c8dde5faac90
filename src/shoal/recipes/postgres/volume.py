"""A member's volume: a directory for each history, and a file that names the present one."""

from __future__ import annotations

import os
import shutil
import time
from pathlib import Path

from shoal.recipes.postgres.records import History

VOLUME = Path("/var/lib/postgresql/data")
RUN = Path("/run/postgresql")
# emptied whenever a change ends
SCRATCH = VOLUME / "scratch"
_PRESENT = VOLUME / "history.json"


def directory_of(history: History) -> Path:
    return VOLUME / f"history-{history.directory_id or history.id}"


def behind_mark(history: History) -> Path:
    """While this file exists, the archive has later rows than the history's directory, which so doesn't count."""
    return VOLUME / f"behind-{history.id}"


def has_data(history: History | None) -> bool:
    if history is None or behind_mark(history).exists():
        return False
    # pg_basebackup copies this file last
    return (directory_of(history) / "global/pg_control").exists()


def stored_history() -> History | None:
    return History.decode(_PRESENT.read_text()) if _PRESENT.exists() else None


def store_history(history: History) -> None:
    write_file(_PRESENT, history.encode())


def read_file(path: Path) -> str:
    """Return a text that `write_file` stores unchanged: ALTER SYSTEM writes in the encoding of its database."""
    return path.read_text(errors="surrogateescape")


def write_file(path: Path, text: str) -> None:
    """Replace a file completely or not at all, even in a power cut."""
    if path.exists() and read_file(path) == text:
        return  # so a full disk doesn't prevent a start
    draft = path.with_suffix(".draft")
    with draft.open("w", errors="surrogateescape") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    draft.rename(path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


def remove(directory: Path) -> None:
    shutil.rmtree(directory, ignore_errors=True)


def remove_left_histories(present: History, idle_seconds: float) -> None:
    """Remove former histories and interrupted drafts. A server changes its directory when it starts and stops."""
    for directory in set(VOLUME.glob("history-*")) - {directory_of(present)}:
        if time.time() - max(directory.stat().st_mtime, present.began_at) > idle_seconds:
            remove(directory)
