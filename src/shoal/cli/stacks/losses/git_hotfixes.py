"""Asks git what commits have done to which files, to recognize a hotfix under another id."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

from shoal.cli.stacks.git.checkout import ask_git, is_commit_id
from shoal.core.losses.commits import MAX_ANCESTORS, History, short_id
from shoal.core.losses.hotfixes import MAX_COMMITS, MAX_FILES, fix_of, has_results, unfixed_files
from shoal.model.base import replace
from shoal.model.containers.release_sources import RecentCommit
from shoal.model.deployments import LiveRelease

_LOG = ("log", "--raw", "-z", "--root", "--no-abbrev", "--no-renames", "--no-relative", "--no-show-signature")
# every commit, with what it has changed against its first parent
_MAIN_LINE = ("--first-parent", "-m", "--sparse")


def read_recent_commits(folder: Path, only: Sequence[str]) -> tuple[RecentCommit, ...]:
    """Return the newest commits with their changes to the paths `only`, as far as they can be stored."""
    found: list[RecentCommit] = []
    room = MAX_FILES
    for commit in _commits(folder, *_MAIN_LINE, f"--max-count={MAX_COMMITS}", "HEAD", "--", *only):
        # a shallow clone takes its oldest commit for one that has added every file
        if not commit.parent or room <= 0:
            break
        before, after = (dict(islice(files.items(), room)) for files in (commit.before, commit.after))
        found.append(replace(commit, before=before, after=after))
        room -= len(after)
    return tuple(found)


def judged_by_files(folder: Path, live: LiveRelease, history: History, only: Sequence[str]) -> History:
    """Return the history with what the files of the live commits say."""
    fix, base = fix_of(live, history)
    if history.lacking is not None and is_commit_id(live.commit):
        # git may have them all
        own = ("--ignore-missing", f"--max-count={MAX_ANCESTORS}", live.commit, "^HEAD", "--", *only)
        if whole_fix := list(_commits(folder, *_MAIN_LINE, *own)):
            fix, base = whole_fix, whole_fix[-1].parent
    listing = ask_git(folder, "ls-tree", "-r", "-z", "--full-tree", "HEAD") if fix else None
    if listing is None:
        return history
    entries = (line.split("\t", 1) for line in listing.split("\0")[:-1])
    file_ids = {path: short_id(details.split()[2]) for details, path in entries}
    if is_commit_id(base) and has_results(fix, file_ids, _written_since(folder, base)):
        return history._replace(lacking=[])
    return history._replace(unfixed=unfixed_files(fix, file_ids))


def _written_since(folder: Path, base: str) -> set[tuple[str, str]]:
    # a shallow clone may know only the id of the base
    since = ("--ignore-missing", f"--max-count={MAX_ANCESTORS}", "HEAD", f"^{base}", "--")
    return {each for commit in _commits(folder, *since) for each in commit.after.items()}


def _commits(folder: Path, *selection: str) -> Iterator[RecentCommit]:
    fields = (ask_git(folder, *_LOG, "--format=%P", *selection) or "").split("\0")[:-1]
    position = 0
    while position < len(fields):
        parent = fields[position].partition(" ")[0]
        position += 1
        before, after = {}, {}
        # each changed file has two fields: `:MODE MODE ID ID STATUS`, and its path
        while position < len(fields) and fields[position].lstrip("\n").startswith(":"):
            details, path = fields[position].split(), fields[position + 1]
            before[path], after[path] = short_id(details[2]), short_id(details[3])
            position += 2
        yield RecentCommit(authorship="", committed_at_seconds=0, parent=short_id(parent), before=before, after=after)
