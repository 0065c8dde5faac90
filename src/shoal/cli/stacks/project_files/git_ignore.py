"""Asks git which files of a folder belong to the project."""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path, PurePosixPath

_LIST = ("ls-files", "-z", "--cached", "--others", "--exclude-standard")


def unignored(folder: Path, project: Path) -> set[Path] | None:
    """Return the files that git doesn't ignore, and their folders; None if it has no rules here.

    Raises:
        FileNotFoundError: there are rules, but git isn't installed.
    """
    ruled = [each for each in (folder, *folder.parents) if (each / ".git").exists()]
    if not ruled and not any((each / ".gitignore").exists() for each in (folder, project)):
        return None
    done = _git(folder, *_LIST)
    if done.returncode:
        # a copy without its repository, or the checkout of another user
        top = next(iter(ruled), project if folder.is_relative_to(project) else folder)
        with tempfile.TemporaryDirectory() as empty:
            _git(Path(empty), "init", "--bare")
            done = _git(folder, f"--git-dir={empty}", f"--work-tree={top}", *_LIST)
    if done.returncode:
        raise OSError(0, done.stderr.decode(errors="replace").strip(), str(folder))
    paths = [PurePosixPath(os.fsdecode(each)) for each in done.stdout.split(b"\0") if each]
    return {folder / each for each in {part for path in paths for part in (path, *path.parents)}}


def _git(folder: Path, *words: str) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(["git", *words], cwd=folder, input=b"", capture_output=True, check=False)
