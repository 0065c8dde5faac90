"""Decides whether a checkout has the changes of live commits that it doesn't have themselves.

Ann deploys a branch. The forge squashes or rebases it, and deletes it. No clone of CI will ever have her commits. So a
release stores what its last commits have done to which files.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from shoal.core.losses.commits import ID_CHARACTERS, History, short_id
from shoal.model.containers.release_sources import RecentCommit
from shoal.model.deployments import LiveRelease

MAX_COMMITS, MAX_FILES = 10, 100
NO_FILE = "0" * ID_CHARACTERS


class OwnWork(NamedTuple):
    """What a checkout has after the last commit that it shares with the live release.

    `committed_at_seconds`: by authorship. `written`: the path and the id of each file that those commits have written.
    """

    committed_at_seconds: Mapping[str, int] = {}
    written: Collection[tuple[str, str]] = ()


def branch_of(live: LiveRelease, history: History) -> tuple[Sequence[RecentCommit], str]:
    """Return the live commits after the last shared one, and its id. Both are empty unless all are on record."""
    if live.sources is None:
        return (), ""
    shared, recent = {short_id(history.commit), *history.ancestors}, live.sources.recent_commits
    for count, commit in enumerate(live.sources.ancestors[: len(recent)], 1):
        if commit in shared:
            return recent[:count], commit
    return (), ""


def has_copy(branch: Sequence[RecentCommit], work: OwnWork, file_ids: Mapping[str, str]) -> bool:
    """`file_ids`: of this checkout's commit, by path."""
    # an earlier form of an amended commit is no copy of it
    if all(work.committed_at_seconds.get(commit.authorship, 0) > commit.committed_at_seconds for commit in branch):
        return True
    results = {path: file_id for commit in reversed(branch) for path, file_id in commit.after.items()}
    different = {(path, file_id) for path, file_id in results.items() if file_ids.get(path, NO_FILE) != file_id}
    # later commits may have changed them again
    return different.issubset(work.written)


def is_untouched_by(commit: RecentCommit, file_ids: Mapping[str, str]) -> bool:
    """Whether all files that a commit has changed are as they were before it."""
    is_as_before = all(file_ids.get(path, NO_FILE) == file_id for path, file_id in commit.before.items())
    return is_as_before and commit.before != commit.after
