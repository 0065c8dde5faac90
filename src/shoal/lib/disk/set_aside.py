"""Moves objects that can't be read or removed out of the way, so that one of them never stops a daemon. Blocking.

They go to `set-aside/` in the data or exec root, each with a note of the reason. Nothing there is ever deleted.
"""

from __future__ import annotations

import contextlib
import errno
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TypeVar

import msgspec
import structlog

from shoal.lib.disk_space import lacks_space
from shoal.lib.files import spare_root_of

T = TypeVar("T")

DIRECTORY = "set-aside"
NOTE = "reason.txt"
# these say nothing about the object
_OF_THE_PROCESS = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)

_log = structlog.get_logger(__name__)


@contextlib.contextmanager
def setting_aside(path: Path) -> Iterator[None]:
    """Set `path` aside if the block fails to read, decode or remove it."""
    try:
        yield
    except (OSError, msgspec.DecodeError) as error:
        if lacks_space(error) or getattr(error, "errno", None) in _OF_THE_PROCESS:
            raise
        set_aside(path, str(error))


def set_aside(path: Path, reason: str) -> None:
    """Move a file or directory away and note why. If it can't be moved, there is only the note."""
    _log.error("setting aside what can't be read or removed", path=str(path), reason=reason)
    root = spare_root_of(path)
    if root is None:
        return
    with contextlib.suppress(OSError):
        (root / DIRECTORY).mkdir(exist_ok=True, mode=0o700)
        text = f"{path}: {reason}\n"
        if any(note == text.strip() and len(list(place.iterdir())) == 1 for place, note in things_set_aside(root)):
            return  # it could not be moved last time either
        place = Path(tempfile.mkdtemp(prefix=f"{path.parent.name[:64]}-", dir=root / DIRECTORY))
        (place / NOTE).write_text(text, errors="replace")
        path.rename(place / path.name)


def things_set_aside(root: Path) -> list[tuple[Path, str]]:
    """Return the places below a data or exec root, each with its note."""
    notes = sorted((root / DIRECTORY).glob(f"*/{NOTE}"))
    return [(note.parent, note.read_text(errors="replace").strip()) for note in notes]


def read_records(paths: Iterable[Path], kind: type[T]) -> dict[Path, T]:
    """Decode JSON files, and set aside those that can't be. One that was removed since it was listed is left out."""
    records = {}
    for path in sorted(paths):
        with setting_aside(path), contextlib.suppress(FileNotFoundError):
            records[path] = msgspec.json.decode(path.read_bytes(), type=kind)
    return records
