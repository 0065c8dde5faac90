"""Finds the checkout that a folder belongs to."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from shoal.cli.stacks.git import run_git
from shoal.cli.stacks.project_files.git_folders import GitFolders, git_folders, repository_at
from shoal.core.project_files.repositories import GIT, IGNORE_RULES, is_git_name


class WorkTree(NamedTuple):
    """A copy has no repository. `is_from_variables`: it has no `.git`, so git wouldn't find its repository."""

    top: Path
    repository: GitFolders | None = None
    is_from_variables: bool = False

    @property
    def options(self) -> tuple[str, ...]:
        """Git then ignores `core.bare` and `core.worktree`, and doesn't check who owns the repository."""
        return () if self.repository is None else (f"--git-dir={self.repository.own}", f"--work-tree={self.top}")


def work_tree_of(folder: Path) -> WorkTree | None:
    """Return the innermost checkout around a resolved folder that has a repository."""
    of_hook = _work_tree_of_variables()
    for each in _possible_tops(folder):
        if repository := git_folders(each):
            return WorkTree(each, repository)
        if of_hook is not None and of_hook.top == each:
            return of_hook
    return None


def copy_around(folder: Path, project: Path) -> WorkTree | None:
    """Return the outermost folder whose rules count without a repository; None if there are no rules."""
    tops = [each for each in _possible_tops(folder) if os.path.lexists(each / GIT)]
    between = [each for each in folder.parents if each.is_relative_to(project)]
    if any((each / IGNORE_RULES).exists() for each in (folder, *between, project)):
        tops.append(project if folder.is_relative_to(project) else folder)
    return WorkTree(min(tops, key=lambda each: len(each.parts))) if tops else None


def _possible_tops(folder: Path) -> list[Path]:
    tops = []
    for each in (folder, *folder.parents):
        if is_git_name(each.name):
            # a repository's folder is no part of its checkout
            break
        tops.append(each)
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
