"""Finds the checkout that a folder belongs to.

Usually that is the nearest folder with a `.git`. But a hook that deploys after a push names its checkout in variables,
and an unpacked archive has no repository at all, although its `.gitignore` still counts.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from shoal.cli.stacks.git.folders import GitFolders, git_folders, repository_at
from shoal.cli.stacks.git.running import run_git
from shoal.core.project_files.repositories import GIT, IGNORE_RULES, is_git_name


class WorkTree(NamedTuple):
    """A copy has no repository. `is_from_variables`: it has no `.git`, so git wouldn't find its repository."""

    top: Path
    repository: GitFolders | None = None
    is_from_variables: bool = False

    @property
    def options(self) -> tuple[str, ...]:
        """Git then ignores `core.bare` and `core.worktree`, and doesn't check who owns the repository."""
        if self.repository is None:
            return ()
        return (f"--git-dir={self.repository.own}", f"--work-tree={self.top}")


def work_tree_of(folder: Path) -> WorkTree | None:
    """Return the innermost checkout around a resolved folder that has a repository."""
    of_hook = _work_tree_of_variables()
    for candidate in _possible_tops(folder):
        if repository := git_folders(candidate):
            return WorkTree(candidate, repository)
        if of_hook is not None and of_hook.top == candidate:
            return of_hook
    return None


def copy_around(folder: Path, project: Path) -> WorkTree | None:
    """Return the outermost folder whose rules count without a repository; None if there are no rules."""
    tops = [candidate for candidate in _possible_tops(folder) if os.path.lexists(candidate / GIT)]
    between = [candidate for candidate in folder.parents if candidate.is_relative_to(project)]
    if any((candidate / IGNORE_RULES).exists() for candidate in (folder, *between, project)):
        tops.append(project if folder.is_relative_to(project) else folder)
    if not tops:
        return None
    return WorkTree(min(tops, key=lambda top: len(top.parts)))


def _possible_tops(folder: Path) -> list[Path]:
    tops = []
    for candidate in (folder, *folder.parents):
        if is_git_name(candidate.name):
            # a repository's folder is no part of its checkout
            break
        tops.append(candidate)
    return tops


def _work_tree_of_variables() -> WorkTree | None:
    """A hook of a bare repository checks out into a folder without a `.git`. GIT_DIR alone names no such folder."""
    named = os.environ.get("GIT_DIR")
    repository = repository_at(Path(named)) if named else None
    if repository is None:
        return None
    if top := os.environ.get("GIT_WORK_TREE"):
        return WorkTree(Path(top).resolve(), repository, is_from_variables=True)
    setting = run_git(repository.own, "config", "--file", str(repository.common / "config"), "core.worktree")
    if top := os.fsdecode(setting.stdout).strip():
        return WorkTree((repository.own / top).resolve(), repository, is_from_variables=True)
    return None
