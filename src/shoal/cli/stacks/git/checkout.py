"""Asks git which commit a project's folder has.

In a repository with several projects, an edit in `blog/` doesn't give `shop/` uncommitted files. An edit in `shared/`
does if the shop's Compose file names `../shared`.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from shoal.cli.effects import print_effects
from shoal.cli.stacks.git.running import run_git
from shoal.cli.stacks.git.work_trees import work_tree_of
from shoal.cli.windows import local_path
from shoal.compose.loading.project import Project
from shoal.model.deployments import ProjectOrigin
from shoal.model.stacks.effects import caution

GIT_TIMEOUT_SECONDS = 30.0
# by the top of the checkout; each would cost that time again for every mount
_unanswered_commands: set[tuple[Path, str]] = set()


class Checkout(NamedTuple):
    commit: str = ""
    subject: str = ""
    has_uncommitted_files: bool = False
    repository: str = ""


def read_checkout(directory: str, named_paths: Iterable[str] = ()) -> Checkout:
    """Return an empty checkout if there is no git, no repository or no commit. `named_paths`: by the Compose files."""
    folder = resolved(directory)
    last = ask_git(folder, "log", "-1", "--no-show-signature", "--format=%H %s")
    if not last:
        return Checkout()
    commit, _, subject = last.strip().partition(" ")
    # if git can't tell, the commit must not be taken for all that was deployed
    only = ("--", *pathspecs(folder, named_paths))
    changes = ask_git(folder, "status", "--porcelain", "--untracked-files=normal", *only, ignores_line_ends=True)
    return Checkout(commit, subject, has_uncommitted_files=changes != "", repository=_repository(folder))


def origin_of(project: Project, checkout: Checkout) -> ProjectOrigin:
    return ProjectOrigin(
        files=project.chosen_files, are_files_named=project.are_files_named, repository=checkout.repository
    )


def resolved(path: str) -> Path:
    return Path(os.path.realpath(local_path(path)))


def paths_of(project: Project) -> list[str]:
    return [*project.relative_paths, *project.files]


def pathspecs(folder: Path, named_paths: Iterable[str]) -> list[str]:
    """Return the parts of a repository that belong to a project: its folder, and what its files name outside that."""
    tree = work_tree_of(folder)
    if tree is None:
        return ["."]
    outside = set()
    for path in set(map(resolved, named_paths)):
        if not path.is_relative_to(tree.top) or path.is_relative_to(folder):
            continue
        inner = work_tree_of(path)
        if inner is not None and inner.top != tree.top:
            # git refuses a path inside a submodule, but takes the submodule itself
            path = inner.top
        outside.add(path.relative_to(tree.top))
    return [".", *(f":(top,literal){'/'.join(path.parts)}" for path in sorted(outside))]


def _repository(folder: Path) -> str:
    """Return the first commit and the folder, which all clones share. A shallow one doesn't know that commit."""
    place = ask_git(folder, "rev-parse", "--is-shallow-repository", "--show-prefix") or ""
    shallowness, _, prefix = place.strip().partition("\n")
    first_commit = (ask_git(folder, "rev-list", "--first-parent", "--max-parents=0", "HEAD") or "").strip()
    return f"{first_commit}:{prefix}" if first_commit and shallowness == "false" else ""


def is_shallow(folder: Path) -> bool:
    return ask_git(folder, "rev-parse", "--is-shallow-repository") == "true\n"


def is_commit_id(text: str) -> bool:
    """Any client may have stored the text, and git must not take it for an option."""
    return bool(text) and set(text) <= set("0123456789abcdef")


def unanswered_commands(folder: Path) -> list[str]:
    """Return the commands of git that have hung in the checkout around a resolved folder, or in one below it."""
    in_checkout = (
        each for top, each in _unanswered_commands if folder.is_relative_to(top) or top.is_relative_to(folder)
    )
    return sorted(set(in_checkout))


def ask_git(folder: Path, *words: str, ignores_line_ends: bool = False) -> str | None:
    """Return what git prints in a resolved folder; None if it fails, hangs, or isn't installed.

    `ignores_line_ends`: Git for Windows writes CR LF, and the git of WSL lacks the setting that takes them back.
    """
    try:
        tree = work_tree_of(folder)
        if tree is None or (tree.top, words[0]) in _unanswered_commands:
            return None
        options = tree.options if tree.is_from_variables else ()
        if ignores_line_ends:
            options = (*options, "-c", "core.autocrlf=input")
        try:
            done = run_git(folder, *options, *words, timeout_seconds=GIT_TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            _unanswered_commands.add((tree.top, words[0]))
            warning = f"`git {words[0]}` gave no answer in {GIT_TIMEOUT_SECONDS:g} s, so a loss may go unnoticed"
            print_effects([caution(warning)])
            return None
    except OSError:
        return None
    return None if done.returncode else done.stdout.decode(errors="replace")
