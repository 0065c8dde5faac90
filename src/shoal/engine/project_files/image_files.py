"""Lists the files of a project in the layer that carries them. Nothing changes a layer while it is read."""

from __future__ import annotations

import hashlib
import os
import stat
from pathlib import Path

from shoal.core.project_files.signatures import leads_outside, signature

PIECE_BYTES = 1 << 16


def files_at(origin: Path) -> dict[str, str]:
    """Return the signatures by path. Raises OSError."""
    files: dict[str, str] = {}
    # strings and descriptors, since a Path or a file object costs more than reading a small file
    waiting = [("", str(origin))] if os.path.lexists(origin) else []
    while waiting:
        path, location = waiting.pop()
        mode = os.lstat(location).st_mode
        if stat.S_ISREG(mode):
            files[path] = signature(mode, _digest(location))
        elif stat.S_ISDIR(mode):
            files[path] = signature(mode)
            prefix = f"{path}/" if path else ""
            waiting += [(prefix + name, f"{location}/{name}") for name in os.listdir(location)]  # noqa: PTH208
        elif stat.S_ISLNK(mode):
            link = os.readlink(location)  # noqa: PTH115
            # the client leaves out links that lead outside, but any image can be named as a set of files
            if path and not leads_outside(path, link):
                files[path] = signature(mode, hashlib.sha256(os.fsencode(link)).hexdigest())
    return files


def _digest(location: str) -> str:
    digest = hashlib.sha256()
    descriptor = os.open(location, os.O_RDONLY)
    try:
        while piece := os.read(descriptor, PIECE_BYTES):
            digest.update(piece)
    finally:
        os.close(descriptor)
    return digest.hexdigest()
