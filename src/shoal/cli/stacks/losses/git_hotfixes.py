"""Asks git what commits have done to which files, to recognize a hotfix under another id."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from pathlib import Path

from shoal.cli.stacks.git.checkout import ask_git, is_commit_id, is_shallow
from shoal.core.losses.commits import MAX_ANCESTORS, History, live_commit_line, short_id
from shoal.core.losses.hotfixes import MAX_COMMITS, MAX_FILES, OwnWork, branch_of, has_copy, is_untouched_by
from shoal.model.containers.release_sources import RecentCommit
from shoal.model.deployments import LiveRelease

_LOG = ("log", "--raw", "-z", "--root", "--no-abbrev", "--no-renames", "--no-relative", "--no-show-signature")
# a damaged commit may have a time that can't be stored
_MAX_TIME_DIGITS = 12
_FORMAT = ("--encoding=UTF-8", "--format=%P%n%ct%n%at %ae %s")


def read_recent_commits(folder: Path) -> tuple[RecentCommit, ...]:
    """Return the newest commits up to a merge, as far as they are small enough to be stored."""
    if is_shallow(folder):
        # it takes its oldest commit for one that has added every file
        return ()
    found: list[RecentCommit] = []
    file_count = 0
    for commit, parent_count in _commits(folder, "--first-parent", f"--max-count={MAX_COMMITS}", "HEAD"):
        file_count += len(commit.after)
        if parent_count != 1 or file_count > MAX_FILES:
            break
        found.append(commit)
    return tuple(found)


def judged_by_files(folder: Path, live: LiveRelease, history: History) -> History:
    """Return the history with what the stored commits of the live release say about `lacking`."""
    if live.sources is None or not live.sources.recent_commits or short_id(live.commit) in history.ancestors:
        return history
    listing = ask_git(folder, "ls-tree", "-r", "-z", "--full-tree", "HEAD")
    if listing is None:
        return history
    entries = (line.split("\t", 1) for line in listing.split("\0")[:-1])
    file_ids = {path: short_id(details.split()[2]) for details, path in entries}
    branch, base = branch_of(live, history)
    if is_commit_id(base) and has_copy(branch, _work_since(folder, base), file_ids):
        return history._replace(lacking=[])
    if history.lacking is None and is_untouched_by(live.sources.recent_commits[0], file_ids):
        return history._replace(lacking=[live_commit_line(live)])
    return history


def _work_since(folder: Path, base: str) -> OwnWork:
    # a shallow clone may know only the id of the base
    since = ("--ignore-missing", f"--max-count={MAX_ANCESTORS}", "HEAD", f"^{base}")
    commits = [commit for commit, _ in _commits(folder, *since)]
    return OwnWork(
        committed_at_seconds={commit.authorship: commit.committed_at_seconds for commit in commits},
        written={each for commit in commits for each in commit.after.items()},
    )


def _commits(folder: Path, *selection: str) -> Iterator[tuple[RecentCommit, int]]:
    """Yield each commit with the number of its parents."""
    fields = (ask_git(folder, *_LOG, *_FORMAT, *selection, "--") or "").split("\0")[:-1]
    position = 0
    while position < len(fields):
        parents, seconds, authorship = fields[position].split("\n", 2)
        position += 1
        before, after = {}, {}
        # each changed file has two fields: `:MODE MODE ID ID STATUS`, and its path
        while position < len(fields) and fields[position].lstrip("\n").startswith(":"):
            details, path = fields[position].split(), fields[position + 1]
            before[path], after[path] = short_id(details[2]), short_id(details[3])
            position += 2
        commit = RecentCommit(
            authorship=short_id(hashlib.sha256(authorship.encode()).hexdigest()),
            committed_at_seconds=int(seconds) if seconds.isdigit() and len(seconds) <= _MAX_TIME_DIGITS else 0,
            before=before,
            after=after,
        )
        yield commit, len(parents.split())
