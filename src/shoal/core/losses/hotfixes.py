"""Decides whether a checkout undoes a hotfix whose commits it doesn't have.

Ann deploys a branch. The forge squashes or rebases it, and deletes it. No clone of CI will ever have her commits. So a
release stores what its last commits have done to which files. The fix is lost if one of them is as it was before.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from shoal.core.losses.commits import ID_CHARACTERS, History, is_from_job, short_id
from shoal.model.containers.release_sources import RecentCommit
from shoal.model.deployments import LiveRelease

MAX_COMMITS, MAX_FILES = 10, 100
NO_FILE = "0" * ID_CHARACTERS


def shared_commit_to_store(live: LiveRelease, history: History) -> str:
    """Return the newest commit of this checkout that CI is known to have, after which a hotfix would begin."""
    if live.sources is None:
        return ""
    of_jobs = {short_id(live.commit), *live.sources.ancestors} if is_from_job(live) else {live.sources.shared_commit}
    return next((each for each in (short_id(history.commit), *history.ancestors) if each in of_jobs), "")


def fix_of(live: LiveRelease, history: History) -> tuple[Sequence[RecentCommit], str]:
    """Return the live commits after the last shared one, newest first, and its id.

    That id is empty unless this checkout is known to have it. If nothing tells where the fix begins, only the newest
    commit counts, since the others may be the main branch's own.
    """
    if live.sources is None:
        return (), ""
    recent, shared = live.sources.recent_commits, {short_id(history.commit), *history.ancestors}
    # commands of 0.9 store no parents, and no merges
    parents = [commit.parent or ancestor for commit, ancestor in zip(recent, live.sources.ancestors, strict=False)]
    for count, parent in enumerate(parents, 1):
        if parent in shared:
            return recent[:count], parent
        if parent == live.sources.shared_commit:
            return recent[:count], ""
    is_longer = live.sources.shared_commit in live.sources.ancestors
    return recent if is_longer else recent[:1], ""


def _results(fix: Sequence[RecentCommit]) -> dict[str, str]:
    return {path: file_id for commit in reversed(fix) for path, file_id in commit.after.items()}


def unfixed_files(fix: Sequence[RecentCommit], file_ids: Mapping[str, str]) -> list[str]:
    """Return the files that have a content which the fix has replaced. `file_ids`: of this checkout's commit."""
    results = _results(fix)
    replaced = {(path, file_id) for commit in fix for path, file_id in commit.before.items()} - results.items()
    return sorted({path for path, file_id in replaced if file_ids.get(path, NO_FILE) == file_id})


def has_results(fix: Sequence[RecentCommit], file_ids: Mapping[str, str], written: Collection[tuple[str, str]]) -> bool:
    """Whether each file is or was as the fix has left it. `written`: by the commits since the shared one."""
    return all(file_ids.get(path, NO_FILE) == each or (path, each) in written for path, each in _results(fix).items())
