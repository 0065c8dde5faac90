"""Asks git how the commit of a checkout is related to the live one. It fetches nothing.

If Ann has deployed a fix and Bob deploys without pulling, the fix is gone. But a live commit that is no ancestor of
Bob's needn't be lost: it may have been rebased, squashed or amended.
"""

from __future__ import annotations

import hashlib
import os
import re
import socket
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

from shoal.cli.stacks.git.checkout import ask_git, is_commit_id, is_shallow, paths_of, pathspecs, resolved
from shoal.cli.stacks.git.work_trees import work_tree_of
from shoal.cli.stacks.losses.git_hotfixes import judged_by_files
from shoal.compose.loading.project import Project
from shoal.core.losses.commits import MAX_ANCESTORS, History, has_live_commit, short_id
from shoal.core.losses.listings import project_path
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import CI_SENDER

_RAW = ("--raw", "-z", "--no-abbrev", "--no-renames")
_RAW_LOG = ("log", *_RAW, "--format=", "--no-relative", "--no-show-signature")
# of GitHub, Gitea and Forgejo; GitLab and Woodpecker; Bitbucket; CircleCI
_BRANCH_VARIABLES = (
    "GITHUB_HEAD_REF", "GITHUB_REF", "CI_MERGE_REQUEST_SOURCE_BRANCH_NAME", "CI_COMMIT_SOURCE_BRANCH",
    "CI_COMMIT_BRANCH", "BITBUCKET_BRANCH", "CIRCLE_BRANCH",
)  # fmt: skip
_COMMITTED_AT = re.compile(r"^committer .* ([0-9]{1,12}) \S+$", re.MULTILINE)


def read_history(project: Project, live: LiveRelease) -> History:
    """Describe this checkout's commit, with the live commits that it lacks if git can tell."""
    folder = resolved(project.directory)
    # unlike other formats, this one shows the parents that a shallow clone lacks
    raw = ask_git(folder, "rev-list", "--header", f"--max-count={MAX_ANCESTORS}", "HEAD", "--") or ""
    headers = [text.partition("\n\n")[0].split("\n") for text in raw.split("\0") if text]
    if not headers:
        return History()
    commits, parents = [], []
    for lines in headers:
        commits.append(short_id(lines[0]))
        parents += [short_id(line.split()[1]) for line in lines if line.startswith("parent ")]
    committed_at = _COMMITTED_AT.search("\n".join(headers[0]))
    only = pathspecs(folder, paths_of(project))
    history = History(
        project_commit=(ask_git(folder, "rev-list", "-1", "HEAD", "--", *only) or "").strip(),
        commit=headers[0][0],
        trees=[lines[1].removeprefix("tree ") for lines in headers],
        committed_at_seconds=int(committed_at[1]) if committed_at else 0,
        ancestors=list(dict.fromkeys(parents)),
        cut_at=sorted(set(parents) - set(commits)) if is_shallow(folder) else (),
        branch=_branch(folder),
    )
    if live.commit == history.commit:
        return history
    live_commits = [live.commit]
    if live.sources is not None:
        # in a monorepo, this checkout needn't have the commits of other projects
        live_commits.append(live.sources.project_commit)
    for commit in filter(is_commit_id, live_commits):
        lacking = _lacking_commits(folder, commit, only)
        if lacking is None:
            continue
        if lacking:
            amended = _as_amended(folder, commit)
            if amended != commit and _lacking_commits(folder, amended, only) == []:
                lacking = []
        is_before_live = bool(lacking) and ask_git(folder, "merge-base", "--is-ancestor", "HEAD", commit) is not None
        history = history._replace(lacking=lacking, is_before_live=is_before_live)
        break
    return history if has_live_commit(live, history) else judged_by_files(folder, live, history, only)


def _branch(folder: Path) -> str:
    """Most jobs check out a commit, and have its branch only in a variable. A tag is no branch."""
    if own := (ask_git(folder, "symbolic-ref", "--quiet", "--short", "HEAD") or "").strip():
        return own
    for name in _BRANCH_VARIABLES:
        value = os.environ.get(name, "").removeprefix("refs/heads/")
        if value and not value.startswith("refs/"):
            return value.encode(errors="replace").decode()
    return ""


def _as_amended(folder: Path, commit: str) -> str:
    """Return what `git commit --amend` has made of a commit in this checkout."""
    reflog = ask_git(folder, "log", "--walk-reflogs", "--no-show-signature", "--format=%H %gs", "HEAD", "--") or ""
    steps = [line.partition(" ") for line in reversed(reflog.split("\n"))]
    for (before, _, _), (after, _, action) in pairwise(steps):
        if before == commit and action.startswith("commit (amend):"):
            commit = after
    return commit


def _lacking_commits(folder: Path, live_commit: str, only: Sequence[str]) -> list[str] | None:
    """Return a line for each live commit whose changes to the paths `only` aren't here; None if git can't tell."""
    if ask_git(folder, "merge-base", "--is-ancestor", live_commit, "HEAD") is not None:
        return []
    live_tree = ask_git(folder, "rev-parse", "--verify", "--quiet", f"{live_commit}^{{tree}}")
    base = (ask_git(folder, "merge-base", live_commit, "HEAD") or "").strip()
    if live_tree is None or not base:
        return None
    # a squashed branch has left its tree here, and a rebased one its patches
    is_squashed = live_tree.strip() in (ask_git(folder, "rev-list", "--format=%T", f"{live_commit}..HEAD") or "")
    if is_squashed or ask_git(folder, "diff-tree", "-r", "--name-only", live_commit, "HEAD", "--", *only) == "":
        return []
    # if the main branch had moved on, a squashed one has left only its files
    their_files = _written_files(ask_git(folder, "diff-tree", "-r", *_RAW, base, live_commit, "--", *only))
    if their_files and their_files <= _written_files(ask_git(folder, *_RAW_LOG, f"{base}..HEAD", "--", *only)):
        return []
    only_theirs = ("--cherry-pick", "--right-only", "--no-merges", f"HEAD...{live_commit}")
    lines = ask_git(folder, "rev-list", *only_theirs, '--format=%h "%s" (%an)', "--", *only)
    if lines is None:
        return None
    return [line for line in lines.split("\n") if line and not line.startswith("commit ")]


def _written_files(raw: str | None) -> set[tuple[str, str, str]]:
    """Return the path, the new mode and the new id of each change in git's raw format."""
    fields = (raw or "").split("\0")
    changes = zip(map(str.split, fields[::2]), fields[1::2], strict=False)
    return {(path, details[1], details[3]) for details, path in changes}


def committed_since(project: Project, live_commit: str) -> dict[str, set[str]]:
    """Return, by paths in the project, git's ids of what the commits after the live one have put there."""
    folder = resolved(project.directory)
    tree = work_tree_of(folder)
    if tree is None or not is_commit_id(live_commit):
        return {}
    output = ask_git(folder, *_RAW_LOG, f"{live_commit}..HEAD", "--", *pathspecs(folder, paths_of(project)))
    found: dict[str, set[str]] = {}
    for path, _, git_id in _written_files(output):
        found.setdefault(_from_folder(folder.relative_to(tree.top), Path(path)), set()).add(git_id)
    return found


def renamed_since(project: Project, live_commit: str) -> dict[str, str]:
    """Return the new paths in the project of the files that have been renamed since the live commit."""
    folder = resolved(project.directory)
    tree = work_tree_of(folder)
    if tree is None or not is_commit_id(live_commit):
        return {}
    renames = ("diff-tree", "-r", "-z", "--find-renames", "--diff-filter=R", "--name-status", live_commit, "HEAD")
    fields = (ask_git(tree.top, *renames, "--") or "").split("\0")
    inner = folder.relative_to(tree.top)
    pairs = zip(fields[1::3], fields[2::3], strict=False)
    return {_from_folder(inner, Path(old)): _from_folder(inner, Path(new)) for old, new in pairs}


def _from_folder(folder: Path, path: Path) -> str:
    """Both are relative to the top of the checkout."""
    shared = next(outer for outer in (folder, *folder.parents) if path.is_relative_to(outer))
    return project_path("../" * (len(folder.parts) - len(shared.parts)), path.relative_to(shared).as_posix())


def checkout_id(project: Project) -> str:
    """Return what differs for another clone, also one at the same path; empty without git."""
    tree = work_tree_of(resolved(project.directory))
    if tree is None or tree.repository is None:
        return ""
    # git writes this file only when it creates a repository
    marker = tree.repository.common / "description"
    created_at_ns = marker.stat().st_mtime_ns if marker.exists() else tree.repository.common.stat().st_ino
    return _id_on_this_machine(f"{tree.top}\0{created_at_ns}")


def sender_id(project: Project) -> str:
    """Return what all deployments of one clone, of one folder without git, or of CI's changing clones have."""
    if os.environ.get("CI"):
        return CI_SENDER
    return checkout_id(project) or _id_on_this_machine(str(resolved(project.directory)))


def _id_on_this_machine(place: str) -> str:
    text = f"{socket.gethostname()}\0{place}"
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:16]
