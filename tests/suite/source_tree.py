"""Names the content of a checkout, so that a recorded result counts only for the files that it was made with."""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]


def git_paths(root: Path, *arguments: str) -> set[str]:
    """Return the paths that a git command lists. Raises CalledProcessError."""
    command = ["git", "-C", root, arguments[0], "-z", *arguments[1:]]
    return set(filter(None, subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.split("\0")))


def tree_id(root: Path = REPOSITORY, without: Path | None = None, *, with_pages: bool = True) -> str:
    """Return a digest of all files that git doesn't ignore, committed or not. `without`: where the results go."""
    untracked = git_paths(root, "ls-files", "--others", "--exclude-standard")
    if without is not None:
        untracked = {name for name in untracked if not (root / name).is_relative_to(without.resolve())}
    digest = hashlib.sha256()
    for name in sorted(git_paths(root, "ls-files") | untracked):
        if (path := root / name).is_file() and (with_pages or path.suffix != ".md"):
            digest.update(f"{name}\0{path.stat().st_mode & 0o100}\0".encode())
            digest.update(hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:12]
