"""Asks git which commit a project's folder has."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from shoal.cli.stacks.git import run_git
from shoal.cli.stacks.project_files.work_trees import work_tree_of
from shoal.cli.windows import local_path


class Checkout(NamedTuple):
    commit: str = ""
    subject: str = ""
    has_uncommitted_files: bool = False
    repository: str = ""


def read_checkout(directory: str) -> Checkout:
    """Return an empty checkout if there is no git, no repository or no commit."""
    last = _git(directory, "log", "-1", "--no-show-signature", "--encoding=UTF-8", "--format=%H %s")
    if not last:
        return Checkout()
    commit, _, subject = last.partition(" ")
    # if git can't tell, the commit must not be taken for all that was deployed
    changes = _git(directory, "status", "--porcelain", "--untracked-files=normal")
    return Checkout(commit, subject, has_uncommitted_files=changes != "", repository=_repository(directory))


def _repository(directory: str) -> str:
    """Return the first commit and the folder, which all clones share. A shallow one doesn't know that commit."""
    place = _git(directory, "rev-parse", "--is-shallow-repository", "--show-prefix") or ""
    is_shallow, _, folder = place.partition("\n")
    first_commit = _git(directory, "rev-list", "--first-parent", "--max-parents=0", "HEAD")
    return f"{first_commit}:{folder}" if first_commit and is_shallow == "false" else ""


def _git(directory: str, *words: str) -> str | None:
    try:
        folder = Path(local_path(directory)).resolve()
        tree = work_tree_of(folder)
        options = tree.options if tree is not None and tree.is_from_variables else ()
        done = run_git(folder, *options, *words)
    except OSError:
        return None
    return None if done.returncode else done.stdout.decode(errors="replace").strip()
