"""Lists the files of a project in the layer that carries them. Nothing changes a layer while it is read."""

from __future__ import annotations

import hashlib
import os
import stat
from pathlib import Path
from typing import NamedTuple

from shoal.core.project_files.signatures import leads_outside, mode_of, signature

PIECE_BYTES = 1 << 16


class Listing(NamedTuple):
    """`files`: signatures by path. `is_exact`: they leave out no path, and no bit of a mode."""

    files: dict[str, str]
    is_exact: bool


def files_at(origin: Path) -> Listing:
    """Raises OSError."""
    files: dict[str, str] = {}
    is_exact = True
    # strings and descriptors, since a Path or a file object costs more than reading a small file
    waiting = [("", str(origin))] if os.path.lexists(origin) else []
    while waiting:
        path, location = waiting.pop()
        mode = os.lstat(location).st_mode
        found = _signature_of(path, location, mode)
        if found is not None:
            files[path] = found
        is_exact = is_exact and found is not None and mode_of(found) == stat.S_IMODE(mode)
        if stat.S_ISDIR(mode):
            prefix = f"{path}/" if path else ""
            waiting += [(prefix + name, f"{location}/{name}") for name in os.listdir(location)]  # noqa: PTH208
    return Listing(files, is_exact)


def _signature_of(path: str, location: str, mode: int) -> str | None:
    """Return None for what may not be written to a mount."""
    if stat.S_ISREG(mode):
        return signature(mode, _digest(location))
    if stat.S_ISDIR(mode):
        return signature(mode)
    if not stat.S_ISLNK(mode):
        return None
    link = os.readlink(location)  # noqa: PTH115
    # the client leaves out links that lead outside, but any image can be named as a set of files
    is_safe = bool(path) and not leads_outside(path, link)
    return signature(mode, hashlib.sha256(os.fsencode(link)).hexdigest()) if is_safe else None


def _digest(location: str) -> str:
    digest = hashlib.sha256()
    descriptor = os.open(location, os.O_RDONLY)
    try:
        while piece := os.read(descriptor, PIECE_BYTES):
            digest.update(piece)
    finally:
        os.close(descriptor)
    return digest.hexdigest()
