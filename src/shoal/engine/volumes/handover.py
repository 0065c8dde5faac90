"""Moves a volume's data between the directories of two engines by one rename. Blocking; each may be repeated.

Nothing is copied or deleted, and a crash leaves the data whole on one side. The side that gives it is left without a
directory, not with an empty one, on which a database would initialise itself.
"""

from __future__ import annotations

import errno
import itertools
from pathlib import Path

from shoal.errors import Conflict
from shoal.lib.files import sync_directory

SET_ASIDE = "before-shoal"


def has_data(directory: Path) -> bool:
    """Whether a directory exists and isn't empty."""
    return directory.is_dir() and any(directory.iterdir())


def take_data(source: Path, target: Path) -> None:
    """Move data to a volume that has none. Raises Conflict if both have some, or for different filesystems."""
    if has_data(target):
        if has_data(source):
            raise Conflict(f"both {source} and {target} have data: remove the volume that isn't needed")
    elif source.is_dir():
        _rename(source, target)


def return_data(source: Path, target: Path) -> Path | None:
    """Move data back. What the target still has from earlier is set aside beside it; returns where."""
    if not source.is_dir() or (target.is_dir() and not has_data(source)):
        return None
    aside = None
    if has_data(target):
        places = (target.with_name(f"{target.name}.{SET_ASIDE}.{number}") for number in itertools.count(1))
        aside = next(place for place in places if not place.exists())
        _rename(target, aside)
    _rename(source, target)
    return aside


def _rename(source: Path, target: Path) -> None:
    try:
        source.rename(target)
    except OSError as error:
        remedy = ": give Shoal a data-root on the filesystem of Docker's volumes" if error.errno == errno.EXDEV else ""
        raise Conflict(f"{source} can't be renamed to {target}: {error.strerror}{remedy}") from error
    sync_directory(target.parent)
    sync_directory(source.parent)
