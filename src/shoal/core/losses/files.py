"""Finds the files that production has, and that a checkout merely lacks.

The same commit is not the same project everywhere. Ann has deployed `config/local.php`, which git ignores. Bob's clone
can't have it, so his deployment would delete it. If a commit had removed the file, that would be a release.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from shoal.core.losses.generated import BUNDLE_ENDINGS, Builds, is_build_folder, is_leftover
from shoal.core.losses.listings import entry_for, file_changes, folders_around, with_folders
from shoal.core.losses.loss import deployer_of, listed_paths, loss_of
from shoal.model.base import replace
from shoal.model.containers.release_sources import SourceFiles
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import CI_SENDER, Effect, Evidence, Kind

SUBMODULE, OUTDATED_SUBMODULE, LFS, SPARSE = "submodule", "outdated submodule", "lfs", "sparse"
_UNFETCHED = {
    SUBMODULE: ("the files of the submodule {}, which isn't checked out", "git submodule update --init --recursive"),
    OUTDATED_SUBMODULE: ("commits of the submodule {}, which is outdated", "git submodule update --init --recursive"),
    LFS: ("{}, for which this checkout has only pointers of Git LFS", "git lfs pull"),
    SPARSE: ("{}, which this sparse checkout leaves out", "git sparse-checkout disable"),
}


class LocalFiles(NamedTuple):
    """What a checkout has for a mount, a build's context or the settings.

    `files`: with the whole list. `git_ids`: of the committed files as they are on the disk; None without git.
    `given_up`: those of the live release's paths that the Compose file no longer sends, or leaves to the node.
    `unneeded`: what git hasn't fetched, and no service would get anyway. `is_missing`: there is no such folder.
    """

    files: SourceFiles
    git_ids: Mapping[str, str] | None = None
    given_up: Collection[str] = ()
    unneeded: Collection[str] = ()
    is_missing: bool = False


class Comparison(NamedTuple):
    """`committed_since`: by path, git's ids of what the commits after the live one have put there."""

    live: LiveRelease
    sender: str
    is_same_commit: bool = True
    committed_since: Mapping[str, Collection[str]] = {}

    @property
    def is_same_sender(self) -> bool:
        sources = self.live.sources
        return sources is not None and self.sender == (sources.sender or sources.checkout_id)

    @property
    def is_own(self) -> bool:
        """Whether this very folder has sent the live release. What it no longer has, somebody has removed there."""
        return self.is_same_sender and self.sender != CI_SENDER

    @property
    def may_thin_folders(self) -> bool:
        """Only its commit decides what a job puts into a folder outside git."""
        return self.is_own or (self.is_same_sender and not self.is_same_commit)


def unfetched_files(deployed: SourceFiles, here: LocalFiles) -> dict[str, str]:
    """Return the reasons by path, for what git hasn't fetched here, unless the live release has done without it too."""
    present = with_folders(deployed.digests)
    found = {}
    for path, reason in here.files.unfetched.items():
        if reason == OUTDATED_SUBMODULE:
            is_as_live = deployed.submodules.get(path) == here.files.submodules[path]
        else:
            is_as_live = bool(entry_for(path, deployed.unfetched))
        # the ONBUILD of a base image may copy what the Dockerfile doesn't name
        is_needed = path not in here.unneeded or (path in present and path not in here.given_up)
        if is_needed and not is_as_live:
            found[path] = reason
    if here.git_ids is None:
        # an archive of the repository has empty folders in their place
        found |= dict.fromkeys(deployed.submodules.keys() & present - with_folders(here.files.digests), SUBMODULE)
    return found


def unfetched_losses(unfetched: Mapping[str, str]) -> Iterator[Effect]:
    for reason, (what, command) in _UNFETCHED.items():
        if paths := [path.rstrip("/") for path in unfetched if unfetched[path] == reason]:
            leave_out = "if no service needs it, list it in .dockerignore, or `omit` it in x-shoal-files"
            yield loss_of(
                what.format(listed_paths(paths)), f"run `{command}`, or let CI fetch that; {leave_out}", names=paths
            )


def mount_losses(name: str, deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> Iterator[Effect]:
    """Yield an effect for every file that a mount loses. Those that didn't come from git may be harmful."""
    lacking = lacking_files(deployed, here, comparison)
    yield from _thinned_folder_losses(deployed, here, comparison, lacking)
    if lacking:
        paths = listed_paths(lacking)
        what = f"{paths}, which {deployer_of(comparison.live)} has deployed from outside git, and this checkout lacks"
        yield replace(loss_of(what, "get a copy, or build it", names=[name]), text=f"Removes {paths}")
    elif here.is_missing and deployed.digests and not _may_commit_have_removed(here, comparison):
        yield missing_mount_loss(name, comparison.live)
    changes = file_changes(deployed.digests, here.files.digests)
    yield from _replaced_settings(set(changes.changed).intersection(here.files.ignored), comparison)
    named_already = {*lacking, *here.files.unfetched}
    others = [path for path in changes.removed if path not in here.given_up and not entry_for(path, named_already)]
    if others:
        yield Effect(text=f"Removes {listed_paths(map(_without_leftover_details, others))}")


def _without_leftover_details(path: str) -> str:
    """The thousands of files in `node_modules` must not crowd out the others."""
    return next(filter(is_leftover, folders_around(path)), path)


def _replaced_settings(ignored: Collection[str], comparison: Comparison) -> Iterator[Effect]:
    """An ignored file among committed ones, such as `.env`, is like a config. An ignored folder may be a build's."""
    if paths := listed_paths(path for path in ignored if not path.endswith(("/", *BUNDLE_ENDINGS))):
        yield Effect(
            kind=Kind.CONFIG_CHANGES,
            text=f"Replaces {paths}",
            loss=f"the live content of {paths}, which {deployer_of(comparison.live)} has deployed from elsewhere",
            remedy="no commit explains that: check that your files outside git are up to date",
            evidence=(Evidence.FROM_LOCAL_FILE, *(() if comparison.is_same_sender else (Evidence.SET_ELSEWHERE,))),
        )


def count_files(paths: Iterable[str], folders: Collection[str]) -> Counter[str]:
    """Return the numbers of files in these folders, without those that differ from build to build."""
    steady = (path for path in paths if not path.endswith(BUNDLE_ENDINGS) and not is_leftover(path))
    return Counter(filter(None, (entry_for(path, folders) for path in steady)))


def _thinned_folder_losses(
    deployed: SourceFiles, here: LocalFiles, comparison: Comparison, lacking: Collection[str]
) -> Iterator[Effect]:
    """Of a large folder outside git, only the number of files is known."""
    if comparison.may_thin_folders:
        return
    counts = count_files(here.files.digests, deployed.file_counts)
    for folder, deployed_count in deployed.file_counts.items():
        lost_count = deployed_count - counts[folder]
        is_explained = folder in here.given_up or folder in with_folders(comparison.committed_since)
        is_generated = is_build_folder(folder) or is_leftover(folder)
        if lost_count > 0 and not (is_explained or is_generated or entry_for(folder, lacking)):
            files = f"at least {lost_count} of the files in {listed_paths([folder])}"
            what = f"{files}, which {deployer_of(comparison.live)} has deployed from outside git"
            yield loss_of(what, "get a copy, or build it", names=[folder])


def missing_mount_loss(name: str, live: LiveRelease) -> Effect:
    what = f"the files of {listed_paths([name])}, which is missing here"
    return loss_of(what, f"build it, or get it from {deployer_of(live)}", names=[name])


def _may_commit_have_removed(here: LocalFiles, comparison: Comparison) -> bool:
    """Git keeps no empty folder. What it has failed to fetch is a loss of its own."""
    is_gone_from_commit = here.git_ids is not None and not here.git_ids and not comparison.is_same_commit
    return is_gone_from_commit or bool(here.files.unfetched)


def lacking_files(deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> set[str]:
    """Return the paths from outside git that this checkout lacks by accident."""
    outside_git = {*deployed.ignored, *deployed.untracked}
    if not outside_git:
        return set()
    changes = file_changes(deployed.digests, here.files.digests)
    local_paths = with_folders(path for path in here.files.digests if path not in (here.git_ids or ()))
    builds = Builds(outside_git, changes, local_paths)
    # a shortened list may have only a folder around an entry
    absent = {*changes.removed, *outside_git} - with_folders(here.files.digests)
    absent -= with_folders(comparison.committed_since).union(here.given_up, _leftovers(deployed))
    found = set()
    for path in absent:
        entry = entry_for(path, outside_git)
        if not entry or entry_for(path, here.files.unfetched) or builds.have_replaced(path):
            continue
        if entry in local_paths:
            is_meant = comparison.may_thin_folders
        else:
            # `git clean` may have removed an ignored one
            is_meant = comparison.is_own and entry not in deployed.ignored
        if not is_meant:
            found.add(path)
    return {path for path in found if entry_for(path, found) == path}


def _leftovers(deployed: SourceFiles) -> set[str]:
    """Return them with the folders that have nothing else."""
    leftovers = set(filter(is_leftover, (*deployed.digests, *deployed.ignored, *deployed.untracked)))
    return with_folders(leftovers) - with_folders(deployed.digests.keys() - leftovers)


def undone_edits(deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> Iterator[str]:
    """Yield the files that somebody else has deployed with an uncommitted change, which this checkout doesn't have."""
    if comparison.is_own:
        return
    for path, edit in deployed.edits.items():
        was_committed = edit.deployed in comparison.committed_since.get(path, ())
        # a job may edit a file before each deployment
        is_edited_again = comparison.is_same_sender and path in here.files.edits
        if was_committed or is_edited_again or path in here.given_up or path in here.files.unfetched:
            continue
        if here.git_ids is None:
            is_undone = here.files.digests.get(path) != deployed.digests.get(path)
        else:
            # a commit may have removed the file
            is_undone = here.git_ids.get(path, edit.deployed) != edit.deployed
        if is_undone:
            yield path


def is_edited_otherwise(path: str, deployed: SourceFiles, here: LocalFiles, comparison: Comparison) -> bool:
    """Whether a job has a later form of an uncommitted hotfix. It only loses one whose file is as it was before."""
    if comparison.sender != CI_SENDER or here.git_ids is None:
        return False
    return here.git_ids.get(path) != deployed.edits[path].committed


def replaced_edits(paths: Collection[str], live: LiveRelease) -> Effect:
    text = f"Replaces the uncommitted changes that {deployer_of(live)} has deployed in {listed_paths(paths)}"
    return Effect(text=text, names=tuple(sorted(paths)))


def edit_loss(paths: Collection[str], live: LiveRelease) -> Effect:
    what = f"the uncommitted changes that {deployer_of(live)} has deployed in {listed_paths(paths)}"
    return loss_of(what, "have them committed; if they are outdated, deploy once more from that checkout", names=paths)
