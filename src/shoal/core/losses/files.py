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
from shoal.core.losses.loss import NO_EVIDENCE, deployer_of, listed_paths, loss_of
from shoal.model.base import replace
from shoal.model.containers.release_sources import SourceFiles
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, Evidence, Kind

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
    is_same_sender: bool = False
    committed_since: Mapping[str, Collection[str]] = {}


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


def unfetched_losses(unfetched: Mapping[str, str]) -> Iterator[Effect]:
    for reason, (what, command) in _UNFETCHED.items():
        if paths := [path.rstrip("/") for path in unfetched if unfetched[path] == reason]:
            yield loss_of(what.format(listed_paths(paths)), f"run `{command}`, or let CI fetch that")


def mount_losses(name: str, deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> Iterator[Effect]:
    """Yield an effect for every file that a mount loses. Those that didn't come from git may be harmful."""
    deployer = deployer_of(comparison.live)
    lacking = lacking_files(deployed, here, comparison)
    yield from _thinned_folder_losses(deployed, here, comparison, lacking)
    is_emptied = here.is_missing and bool(deployed.digests)
    if is_emptied and NO_EVIDENCE not in lacking.values() and not _may_commit_have_removed(here, comparison):
        yield missing_mount_loss(name, comparison.live)
    for evidence in sorted(set(lacking.values())):
        paths = listed_paths(path for path in lacking if lacking[path] == evidence)
        what = f"{paths}, which {deployer} has deployed from outside git, and this checkout lacks"
        yield replace(loss_of(what, "get a copy, or build it", evidence), text=f"Removes {paths}")
    changes = file_changes(deployed.digests, here.files.digests)
    yield from _replaced_settings(set(changes.changed).intersection(here.files.ignored), comparison)
    removed = set(changes.removed).difference(here.given_up)
    named_already = {*lacking, *here.files.unfetched}
    if others := [path for path in removed if not entry_for(path, named_already)]:
        yield Effect(text=f"Removes {listed_paths(others)}")


def _replaced_settings(ignored: Collection[str], comparison: Comparison) -> Iterator[Effect]:
    """An ignored file among committed ones, such as `.env`, is like a config. An ignored folder may be a build's."""
    if paths := listed_paths(path for path in ignored if not path.endswith(("/", ".log", *_BUNDLE_ENDINGS))):
        yield Effect(
            kind=Kind.CONFIG_CHANGES,
            text=f"Replaces {paths}",
            loss=f"the live content of {paths}, which {deployer_of(comparison.live)} has deployed from elsewhere",
            remedy="no commit explains that: check that your files outside git are up to date",
            evidence=(Evidence.FROM_LOCAL_FILE, *(() if comparison.is_same_sender else (Evidence.SET_ELSEWHERE,))),
        )


def count_files(paths: Iterable[str], folders: Collection[str]) -> Counter[str]:
    """Return the numbers of files in these folders, without those that differ from build to build."""
    steady = (path for path in paths if not path.endswith(_BUNDLE_ENDINGS) and not is_leftover(path))
    return Counter(filter(None, (entry_for(path, folders) for path in steady)))


def _thinned_folder_losses(
    deployed: SourceFiles, here: LocalFiles, comparison: Comparison, lacking: Collection[str]
) -> Iterator[Effect]:
    """Of a large folder outside git, only the number of files is known."""
    counts = count_files(here.files.digests, deployed.file_counts)
    for folder, deployed_count in deployed.file_counts.items():
        lost_count = deployed_count - counts[folder]
        is_explained = folder in here.given_up or folder in with_folders(comparison.committed_since)
        if lost_count <= 0 or is_explained or entry_for(folder, lacking):
            continue
        what = f"at least {lost_count} of the files in {listed_paths([folder])}"
        if comparison.is_same_checkout:
            yield loss_of(what, evidence=Evidence.SET_HERE)
            continue
        # it may be the output of a build, from which a commit has removed something
        may_be_release = not comparison.is_same_commit and lost_count < counts[folder]
        what = f"{what}, which {deployer_of(comparison.live)} has deployed from outside git"
        yield loss_of(what, "get a copy, or build it", Evidence.MAY_BE_MEANT if may_be_release else NO_EVIDENCE)


def missing_mount_loss(name: str, live: LiveRelease) -> Effect:
    what = f"the files of {listed_paths([name])}, which is missing here"
    return loss_of(what, f"build it, or get it from {deployer_of(live)}")


def _may_commit_have_removed(here: LocalFiles, comparison: Comparison) -> bool:
    """Git keeps no empty folder. What it has failed to fetch is a loss of its own."""
    is_gone_from_commit = here.git_ids is not None and not here.git_ids and not comparison.is_same_commit
    return is_gone_from_commit or bool(here.files.unfetched)


def lacking_files(deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> dict[str, str]:
    """Return the evidence about each path from outside git that this checkout lacks."""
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
    found: dict[str, str] = {}
    # a shortened list may have only a folder around an entry
    for path in {*changes.removed, *outside_git} - present - accounted_for:
        entry = entry_for(path, outside_git)
        is_in_folder = entry in present_outside_git
        if not entry or entry_for(path, here.files.unfetched):
            continue
        is_rebuilt = _build_folder(path, outside_git) in rebuilt
        # a build that doesn't empty its folder leaves the bundles of earlier builds there
        is_old_bundle = (is_rebuilt and path.endswith(_BUNDLE_ENDINGS)) or _bundle_name(path) in bundles
        if comparison.is_same_checkout and (is_in_folder or entry not in ignored):
            found[path] = Evidence.SET_HERE
        elif is_old_bundle or (is_rebuilt and is_in_folder) or path in only_logs:
            found[path] = Evidence.SEEMS_GENERATED
        elif is_in_folder and entry in renewed and not comparison.is_same_commit:
            # it may be the output of a build, from which a commit has removed something
            found[path] = Evidence.MAY_BE_MEANT
        else:
            found[path] = NO_EVIDENCE
    return {path: evidence for path, evidence in found.items() if not _is_in_lacking_folder(path, found)}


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


def undone_edits(deployed: SourceFiles, here: LocalFiles, comparison: Comparison, *, is_mount: bool) -> dict[str, str]:
    """Return the files that were deployed with an uncommitted change, which this checkout doesn't have."""
    found: dict[str, str] = {}
    for path, edit in deployed.edits.items():
        was_committed = edit.deployed in comparison.committed_since.get(path, ())
        # a job that edits a file before each deployment has its own change there
        is_edited_here = path in here.files.edits
        if was_committed or is_edited_here or path in here.given_up or path in here.files.unfetched:
            continue
        if here.git_ids is None:
            if here.files.digests.get(path) != deployed.digests.get(path):
                found[path] = Evidence.MAY_BE_MEANT
        elif here.git_ids.get(path) == edit.committed:
            from_elsewhere = NO_EVIDENCE if is_mount else Evidence.MAY_BE_MEANT
            found[path] = Evidence.SET_HERE if comparison.is_same_checkout else from_elsewhere
        elif here.git_ids.get(path, edit.deployed) != edit.deployed and not comparison.is_same_checkout:
            # a commit has changed the file since, and may have a later form of that change
            found[path] = Evidence.MAY_BE_MEANT
    return found


def edit_losses(undone: Mapping[str, str], live: LiveRelease) -> Iterator[Effect]:
    for evidence in sorted(set(undone.values())):
        paths = listed_paths(path for path in undone if undone[path] == evidence)
        what = f"the uncommitted changes that {deployer_of(live)} has deployed in {paths}"
        yield loss_of(what, "have them committed, or get a copy", evidence)
