"""Asks git which commit a project's folder has."""

from __future__ import annotations

import subprocess
from typing import NamedTuple

from shoal.cli.windows import local_path


class Checkout(NamedTuple):
    commit: str = ""
    subject: str = ""
    has_uncommitted_files: bool = False


def read_checkout(directory: str) -> Checkout:
    """Return an empty checkout if there is no git, no repository or no commit."""
    last = _git(directory, "log", "-1", "--no-show-signature", "--encoding=UTF-8", "--format=%H %s")
    if not last:
        return Checkout()
    commit, _, subject = last.partition(" ")
    # if git can't tell, the commit must not be taken for all that was deployed
    changes = _git(directory, "status", "--porcelain", "--untracked-files=normal")
    return Checkout(commit, subject, has_uncommitted_files=changes != "")


def _git(directory: str, *words: str) -> str | None:
    command = ["git", "--no-optional-locks", "-C", local_path(directory), *words]
    try:
        done = subprocess.run(command, input=b"", capture_output=True, check=True)
    except (OSError, subprocess.SubprocessError):
        return None
    return done.stdout.decode(errors="replace").strip()
