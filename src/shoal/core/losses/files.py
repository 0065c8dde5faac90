"""Finds the files that production has, and that a checkout merely lacks.

The same commit is not the same project everywhere. Ann has deployed `config/local.php`, which git ignores. Bob's clone
can't have it, so his deployment would delete it. If a commit had removed the file, that would be a release.
"""

from __future__ import annotations

import posixpath
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from shoal.core.losses.listings import entry_for, file_changes, with_folders
from shoal.core.losses.loss import Loss, Response, deployer_of, listed_paths
from shoal.model.containers.release_sources import SourceFiles
from shoal.model.deployments import LiveRelease

SUBMODULE, OUTDATED_SUBMODULE, LFS, SPARSE = "submodule", "outdated submodule", "lfs", "sparse"
_UNFETCHED = {
    SUBMODULE: ("the files of the submodule {}, which isn't checked out", "git submodule update --init --recursive"),
    OUTDATED_SUBMODULE: ("commits of the submodule {}, which is outdated", "git submodule update --init --recursive"),
    LFS: ("{}, for which this checkout has only pointers of Git LFS", "git lfs pull"),
    SPARSE: ("{}, which this sparse checkout leaves out", "git sparse-checkout disable"),
}
# editors, desktops and interpreters leave these behind, and a read-only mount has sent them with the rest
_LEFTOVER_NAMES = frozenset(
    {"__pycache__", ".DS_Store", "Thumbs.db", "desktop.ini", ".pytest_cache", ".mypy_cache", ".ruff_cache", ".idea"}
    | {".vscode", ".coverage", ".eslintcache", ".phpunit.cache", ".phpunit.result.cache"}
)
_LEFTOVER_ENDINGS = (".swp", ".swo", "~", ".tsbuildinfo")
# bundlers put a digest into these names, so each build replaces some of them by others
_BUNDLE_ENDINGS = (".js", ".mjs", ".css", ".map")
_DIGEST_IN_NAME = re.compile(r"[.-](?=[\w-]*[0-9A-Z])[\w-]{8,}(?=\.[^/]*$)")


class LocalFiles(NamedTuple):
    """What a checkout has for a mount, a build's context or the settings.

    `files`: with the whole list. `git_ids`: of the committed files as they are on the disk; None without git.
    `given_up`: those of the live release's paths that the Compose file no longer sends, or leaves to the node.
    `is_missing`: there is no such folder.
    """

    files: SourceFiles
    git_ids: Mapping[str, str] | None = None
    given_up: Collection[str] = ()
    is_missing: bool = False


class Comparison(NamedTuple):
    """`committed_since`: by path, git's ids of what the commits after the live one have put there."""

    live: LiveRelease
    is_same_checkout: bool = False
    is_same_commit: bool = True
    committed_since: Mapping[str, Collection[str]] = {}
    was_from_git: bool = True


def is_leftover(path: str) -> bool:
    return path.endswith(_LEFTOVER_ENDINGS) or not _LEFTOVER_NAMES.isdisjoint(path.split("/"))


def unfetched_files(deployed: SourceFiles, here: LocalFiles) -> dict[str, str]:
    """Return the reasons by path, for what git hasn't fetched here although production has it."""
    present = with_folders(deployed.digests)
    # a commit may have moved what production has to a path that git hasn't fetched here
    may_be_moved = not deployed.unfetched and not present <= with_folders({*here.files.digests, *here.files.unfetched})
    found = {}
    for path, reason in here.files.unfetched.items():
        if reason == OUTDATED_SUBMODULE:
            is_lost = deployed.submodules.get(path) not in (None, here.files.submodules[path])
        else:
            was_sent = may_be_moved or path in present or bool(entry_for(path, deployed.digests))
            is_lost = was_sent and not entry_for(path, deployed.unfetched)
        if is_lost:
            found[path] = reason
    if here.git_ids is None:
        # an archive of the repository has empty folders in their place
        found |= dict.fromkeys(deployed.submodules.keys() & present - with_folders(here.files.digests), SUBMODULE)
    return found


def unfetched_losses(unfetched: Mapping[str, str]) -> Iterator[Loss]:
    for reason, (what, command) in _UNFETCHED.items():
        if paths := [path.rstrip("/") for path in unfetched if unfetched[path] == reason]:
            yield Loss(Response.REFUSE, what.format(listed_paths(paths)), f"run `{command}`, or let CI fetch that")


def possible_unfetched_losses(unfetched: Mapping[str, str]) -> Iterator[Loss]:
    """For a release of Shoal 0.6, which didn't store whether git had fetched everything."""
    for loss in unfetched_losses(unfetched):
        yield loss._replace(response=Response.WARN, what=f"{loss.what}, unless the last deployment lacked that too")


def mount_losses(name: str, deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> Iterator[Loss]:
    """Yield the losses of a mount's files that didn't come from git."""
    deployer = deployer_of(comparison.live)
    lacking = lacking_files(deployed, here, comparison)
    yield from _thinned_folder_losses(deployed, here, comparison, lacking)
    if unexplained := [
        path for path in _removed_by_no_commit(deployed, here, comparison) if not entry_for(path, lacking)
    ]:
        yield Loss(Response.MENTION, f"{listed_paths(unexplained)}, which {deployer} had sent")
    is_emptied = here.is_missing and bool(deployed.digests)
    if is_emptied and Response.REFUSE not in lacking.values() and not _may_commit_have_removed(here, comparison):
        yield missing_mount_loss(name, comparison.live)
    for response in Response:
        paths = [path for path in lacking if lacking[path] is response]
        if paths and response is Response.MENTION:
            sender = "this checkout" if comparison.is_same_checkout else deployer
            yield Loss(response, f"{listed_paths(paths)}, which {sender} had sent")
        elif paths:
            what = f"{listed_paths(paths)}, which {deployer} has deployed from outside git, and this checkout lacks"
            yield Loss(response, what, "get a copy, or build it")


def _removed_by_no_commit(deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> set[str]:
    """Nothing tells whether such a file was deleted on purpose."""
    if here.is_missing:
        return set()
    removed = set(file_changes(deployed.digests, here.files.digests).removed).difference(here.given_up)
    if not comparison.was_from_git:
        return removed
    if here.git_ids is None:
        return set()
    if not comparison.is_same_commit:
        removed &= with_folders(here.git_ids)
    judged_elsewhere = {*deployed.ignored, *deployed.untracked, *here.files.unfetched}
    return {path for path in removed if not entry_for(path, judged_elsewhere)}


def count_files(paths: Iterable[str], folders: Collection[str]) -> Counter[str]:
    """Return the numbers of files in these folders, without those that differ from build to build."""
    steady = (path for path in paths if not path.endswith(_BUNDLE_ENDINGS) and not is_leftover(path))
    return Counter(filter(None, (entry_for(path, folders) for path in steady)))


def _thinned_folder_losses(
    deployed: SourceFiles, here: LocalFiles, comparison: Comparison, lacking: Collection[str]
) -> Iterator[Loss]:
    """Of a large folder outside git, only the number of files is known."""
    counts = count_files(here.files.digests, deployed.file_counts)
    for folder, deployed_count in deployed.file_counts.items():
        lost_count = deployed_count - counts[folder]
        is_explained = folder in here.given_up or folder in with_folders(comparison.committed_since)
        if lost_count <= 0 or is_explained or entry_for(folder, lacking):
            continue
        what = f"at least {lost_count} of the files in {listed_paths([folder])}"
        if comparison.is_same_checkout:
            yield Loss(Response.MENTION, f"{what}, which this checkout had sent")
            continue
        # it may be the output of a build, from which a commit has removed something
        may_be_release = not comparison.is_same_commit and lost_count < counts[folder]
        what = f"{what}, which {deployer_of(comparison.live)} has deployed from outside git"
        yield Loss(Response.WARN if may_be_release else Response.REFUSE, what, "get a copy, or build it")


def missing_mount_loss(name: str, live: LiveRelease) -> Loss:
    what = f"the files of {listed_paths([name])}, which is missing here"
    return Loss(Response.REFUSE, what, f"build it, or get it from {deployer_of(live)}")


def _may_commit_have_removed(here: LocalFiles, comparison: Comparison) -> bool:
    """Git keeps no empty folder. What it has failed to fetch is a loss of its own."""
    is_gone_from_commit = here.git_ids is not None and not here.git_ids and not comparison.is_same_commit
    return is_gone_from_commit or bool(here.files.unfetched)


def lacking_files(deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> dict[str, Response]:
    ignored, outside_git = set(deployed.ignored), {*deployed.ignored, *deployed.untracked}
    if not outside_git:
        return {}
    present, changes = with_folders(here.files.digests), file_changes(deployed.digests, here.files.digests)
    # a committed bundle says nothing about the files beside it
    added = [path for path in changes.added if path not in (here.git_ids or ())]
    rebuilt = {_build_folder(path, outside_git) for path in added if path.endswith(_BUNDLE_ENDINGS)}
    rebuilt &= {_build_folder(path, outside_git) for path in changes.removed if path.endswith(_BUNDLE_ENDINGS)}
    renewed = {entry_for(path, outside_git) for path in (*added, *changes.changed)}
    present_outside_git = with_folders(path for path in here.files.digests if path not in (here.git_ids or ()))
    accounted_for = with_folders(comparison.committed_since).union(here.given_up)
    bundles = {_bundle_name(path) for path in here.files.digests if path in present_outside_git} - {""}
    logs = {path for path in deployed.digests if path.endswith(".log")}
    only_logs = with_folders(logs) - with_folders(deployed.digests.keys() - logs)
    found = {}
    # a shortened list may have only a folder around an entry
    for path in {*changes.removed, *outside_git} - present - accounted_for:
        entry = entry_for(path, outside_git)
        is_in_folder = entry in present_outside_git
        if not entry or entry_for(path, here.files.unfetched):
            continue
        is_rebuilt = _build_folder(path, outside_git) in rebuilt
        # a build that doesn't empty its folder leaves the bundles of earlier builds there
        if (is_rebuilt and path.endswith(_BUNDLE_ENDINGS)) or _bundle_name(path) in bundles:
            continue
        is_taken_back = comparison.is_same_checkout and (is_in_folder or entry not in ignored)
        if is_taken_back or (is_rebuilt and is_in_folder) or path in only_logs:
            response = Response.MENTION
        elif is_in_folder and entry in renewed and not comparison.is_same_commit:
            # it may be the output of a build, from which a commit has removed something
            response = Response.WARN
        else:
            response = Response.REFUSE
        found[path] = response
    return {path: response for path, response in found.items() if not _is_in_lacking_folder(path, found)}


def _bundle_name(path: str) -> str:
    """Return what all builds of a bundle have in common; empty for other files."""
    if not path.endswith(_BUNDLE_ENDINGS):
        return ""
    name, digest_count = _DIGEST_IN_NAME.subn("*", path)
    return name if digest_count else ""


def _build_folder(path: str, outside_git: Collection[str]) -> str:
    entry = entry_for(path, outside_git)
    return entry if entry.endswith("/") else posixpath.dirname(path)


def _is_in_lacking_folder(path: str, lacking: Collection[str]) -> bool:
    return entry_for(path, lacking) != path


def undone_edits(
    deployed: SourceFiles, here: LocalFiles, comparison: Comparison, *, is_mount: bool
) -> dict[str, Response]:
    """Return the files that were deployed with an uncommitted change, which this checkout doesn't have."""
    found = {}
    for path, edit in deployed.edits.items():
        was_committed = edit.deployed in comparison.committed_since.get(path, ())
        # a job that edits a file before each deployment has its own change there
        is_edited_here = path in here.files.edits
        if was_committed or is_edited_here or path in here.given_up or path in here.files.unfetched:
            continue
        if here.git_ids is None:
            if here.files.digests.get(path) != deployed.digests.get(path):
                found[path] = Response.WARN
        elif here.git_ids.get(path) == edit.committed:
            from_elsewhere = Response.REFUSE if is_mount else Response.WARN
            found[path] = Response.MENTION if comparison.is_same_checkout else from_elsewhere
        elif here.git_ids.get(path, edit.deployed) != edit.deployed and not comparison.is_same_checkout:
            # a commit has changed the file since, and may have a later form of that change
            found[path] = Response.WARN
    return found


def edit_losses(undone: Mapping[str, Response], live: LiveRelease) -> Iterator[Loss]:
    for response in Response:
        paths = [path for path in undone if undone[path] is response]
        if paths and response is Response.MENTION:
            yield Loss(response, f"the uncommitted changes to {listed_paths(paths)}, which this checkout had sent")
        elif paths:
            what = f"the uncommitted changes that {deployer_of(live)} has deployed in {listed_paths(paths)}"
            yield Loss(response, what, "have them committed, or get a copy")
