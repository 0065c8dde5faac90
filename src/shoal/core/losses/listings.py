"""Lists of a release's files, by their paths in the project, which must be short enough to be stored.

A mount may have 100,000 files. In a list that is too long, the largest folders become one entry each:

    app/index.php: 1f2e, app/vendor/a.php: 77aa, app/vendor/b.php: 90c1  ->  app/index.php: 1f2e, app/vendor/: 5d03
"""

from __future__ import annotations

import hashlib
import posixpath
import unicodedata
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

DIGEST_CHARACTERS = 8
MAX_OUTERMOST_ENTRIES = 1500


class FileChanges(NamedTuple):
    added: list[str]
    changed: list[str]
    removed: list[str]


def project_path(name: str, inner: str) -> str:
    """Return the path in the project of what is `inner` in the folder `name`. A Mac has accents apart; git doesn't."""
    path = posixpath.normpath(posixpath.join(name, inner))
    return unicodedata.normalize("NFC", path.encode(errors="replace").decode())


def folders_around(path: str) -> Iterator[str]:
    """Yield the folders above a path, outermost first, each with a slash at its end."""
    parts = path.rstrip("/").split("/")
    for count in range(1, len(parts)):
        yield "/".join(parts[:count]) + "/"


def entry_for(path: str, entries: Collection[str]) -> str:
    """Return the entry that is this path, or stands for a folder around it; empty if there is none."""
    return next((entry for entry in (*folders_around(path), path) if entry in entries), "")


def with_folders(paths: Iterable[str]) -> set[str]:
    return {entry for path in paths for entry in (path, *folders_around(path))}


def shortened(digests: Mapping[str, str], max_characters: int) -> dict[str, str]:
    """Return a list within this size, or else the first of its outermost entries."""
    found = dict(digests)
    while (excess := sum(map(_size, found)) - max_characters) > 0:
        savings: Counter[str] = Counter()
        for path in found:
            savings.update(dict.fromkeys(folders_around(path), _size(path)))
        folders = _folders_to_join(savings, excess)
        if not folders:
            return {path: found[path] for path in sorted(found)[:MAX_OUTERMOST_ENTRIES]}
        found = _joined(found, folders)
    return found


def _size(path: str) -> int:
    return len(path) + DIGEST_CHARACTERS


def _folders_to_join(sizes: Mapping[str, int], excess: int) -> set[str]:
    """Choose the innermost folder that saves enough by itself, or else the largest outermost ones."""
    savings = {folder: size - _size(folder) for folder, size in sizes.items()}
    if enough := [folder for folder, saving in savings.items() if saving >= excess]:
        return {min(enough, key=lambda folder: (sizes[folder], -len(folder)))}
    chosen = set()
    for folder in sorted(savings, key=lambda folder: -savings[folder]):
        if excess > 0 and savings[folder] > 0 and folder.count("/") == 1:
            chosen.add(folder)
            excess -= savings[folder]
    return chosen


def _joined(digests: Mapping[str, str], folders: Collection[str]) -> dict[str, str]:
    found: dict[str, str] = {}
    sums: Counter[str] = Counter()
    for path, digest in digests.items():
        folder = entry_for(path, folders)
        if not folder:
            found[path] = digest
        elif path.endswith("/"):
            sums[folder] += int(digest, 16)
        else:
            # a sum is the same in whichever order the inner folders were joined
            text = f"{path}\0{digest}".encode(errors="replace")
            sums[folder] += int(hashlib.sha256(text).hexdigest()[:DIGEST_CHARACTERS], 16)
    return found | {folder: f"{total % 16**DIGEST_CHARACTERS:x}" for folder, total in sums.items()}


def file_changes(stored: Mapping[str, str], new: Mapping[str, str]) -> FileChanges:
    """Compare a list that may have been shortened with a whole one."""
    comparable = _joined(new, {path for path in stored if path.endswith("/")})
    return FileChanges(
        added=sorted(comparable.keys() - stored.keys()),
        changed=sorted(path for path, digest in stored.items() if comparable.get(path, digest) != digest),
        removed=sorted(stored.keys() - comparable.keys()),
    )
