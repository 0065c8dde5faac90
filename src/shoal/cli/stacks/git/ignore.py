"""Asks git which files of a folder belong to the project: those that its index has, or that no rule matches.

What git ignores in a writable folder, such as `storage/logs`, is the data of development, and must not reach
production. The rules come from several places, so git itself applies them, if need be in a temporary repository.
"""

from __future__ import annotations

import os
import posixpath
import shutil
import tempfile
import unicodedata
from collections.abc import Iterable
from pathlib import Path

from shoal.cli.stacks.git.folders import GitFolders, git_folders
from shoal.cli.stacks.git.running import run_git
from shoal.cli.stacks.git.work_trees import WorkTree, copy_around, work_tree_of
from shoal.core.project_files.repositories import GIT, IGNORE_RULES

_SUBMODULE_MODE = "160000"
_IGNORES_CASE = ("--type=bool", "core.ignorecase")


class Unignored:
    """What git lists in the checkout `top`. The index may spell a name differently than the disk does."""

    def __init__(
        self,
        top: Path,
        paths: Iterable[str],
        checkouts: Iterable[str] = (),
        untracked: Iterable[str] = (),
        *,
        ignores_case: bool,
    ) -> None:
        self._top_length = len(top.as_posix().rstrip("/")) + 1
        self._ignores_case = ignores_case
        self._listed = {self._spelling(path.rstrip("/")) for path in paths}
        self._checkouts = {self._spelling(path.rstrip("/")) for path in checkouts}
        self._untracked = set(map(self._spelling, untracked))
        self._folders: set[str] = set()
        for path in self._listed:
            folder = posixpath.dirname(path)
            while folder and folder not in self._folders:
                self._folders.add(folder)
                folder = posixpath.dirname(folder)

    def has(self, file: str) -> bool:
        """Whether git lists a file, or something in a folder."""
        key = self._key(file)
        return key in self._listed or key in self._folders

    def is_tracked(self, file: str) -> bool:
        """In a copy without its repository, all that isn't ignored counts as tracked."""
        return self.has(file) and self._key(file) not in self._untracked

    @property
    def is_empty(self) -> bool:
        return not self._listed

    def is_other_checkout(self, folder: str) -> bool:
        """Git lists a submodule or a nested repository like a file, without its content."""
        return self._key(folder) in self._checkouts

    def _key(self, file: str) -> str:
        return self._spelling(file[self._top_length :].replace(os.sep, "/"))

    def _spelling(self, path: str) -> str:
        # on a Mac, git composes the accents that the disk has apart
        composed = unicodedata.normalize("NFC", path)
        return composed.lower() if self._ignores_case else composed


class GitRules:
    """Says what git ignores in and around a resolved folder. It asks git only when it must, and raises OSError.

    No rules count in a folder of which git has nothing, since whoever names it means its content. Nor do any without
    git, as in a job of CI, whose clone has no ignored files.
    """

    def __init__(self, root: Path, project: Path) -> None:
        self._root, self._project = root, project
        self._listings: dict[Path, Unignored | None] = {}

    def tracks(self, file: Path) -> bool:
        listing = self._listing(file.parent)
        return listing is not None and listing.is_tracked(str(file))

    def ignores(self, file: Path) -> bool:
        listing = self._listing(file.parent)
        if listing is None or listing.is_empty or listing.has(str(file)):
            return False
        # git lists no empty folder
        return file.is_symlink() or not file.is_dir() or any(files for _, _, files in os.walk(file))

    def _listing(self, folder: Path) -> Unignored | None:
        if folder not in self._listings:
            is_root = self._root not in folder.parents
            outer = None if is_root else self._listing(folder.parent)
            has_git = os.path.lexists(folder / GIT)
            try:
                self._listings[folder] = listing_in(folder, outer, self._project, is_root=is_root, has_git=has_git)
            except FileNotFoundError:
                self._listings[folder] = None
        return self._listings[folder]


def listing_in(
    folder: Path, outer: Unignored | None, project: Path, *, is_root: bool, has_git: bool
) -> Unignored | None:
    """Return the list that counts in a folder. A `.git` that is no repository doesn't end the `outer` one.

    Raises like `unignored`.
    """
    if has_git and (repository := git_folders(folder)):
        return unignored(folder, WorkTree(folder, repository))
    if is_root or (outer is None and (has_git or os.path.lexists(folder / IGNORE_RULES))):
        tree = work_tree_of(folder) or copy_around(folder, project)
        outer = None if tree is None else unignored(folder, tree)
    if outer is not None and outer.is_other_checkout(str(folder)):
        return unignored(folder, WorkTree(folder))
    return outer


def unignored(folder: Path, tree: WorkTree) -> Unignored:
    """List a folder of a checkout.

    Raises:
        FileNotFoundError: git isn't installed.
        OSError: git has failed.
    """
    if _is_trusted(tree):
        return _listing(folder, tree.top, *tree.options)
    # a copy without its repository, or the checkout of another user
    with tempfile.TemporaryDirectory() as temporary:
        _make_stand_in(Path(temporary), tree.repository)
        return _listing(
            folder, tree.top, f"--git-dir={temporary}", f"--work-tree={tree.top}", has_index=tree.repository is not None
        )


def _is_trusted(tree: WorkTree) -> bool:
    """Whether git would read the repository's settings by itself."""
    if tree.repository is None:
        return False
    return tree.is_from_variables or run_git(tree.top, "rev-parse", "--git-dir").returncode == 0


def _listing(folder: Path, top: Path, *options: str, has_index: bool = True) -> Unignored:
    ignores_case = _setting(top, *options, "config", *_IGNORES_CASE) == "true"
    # from the top, since the index may spell the folder's own name differently too
    magic = "literal,icase" if ignores_case else "literal"
    only = () if folder == top else (f":({magic}){folder.relative_to(top).as_posix()}",)

    def lines(*kinds: str) -> list[str]:
        output = _output(top, *options, "ls-files", "-z", *kinds, "--", *only)
        return os.fsdecode(output).split("\0")[:-1]

    tracked, submodules = [], []
    for line in lines("--stage"):
        details, path = line.split("\t", 1)
        tracked.append(path)
        if details.startswith(_SUBMODULE_MODE):
            submodules.append(path)
    untracked = lines("--others", "--exclude-standard")
    nested = [path for path in untracked if path.endswith("/")]
    return Unignored(
        top, [*tracked, *untracked], [*submodules, *nested], untracked if has_index else (), ignores_case=ignores_case
    )


def _make_stand_in(stand_in: Path, repository: GitFolders | None) -> None:
    """Make a repository with the index and the rules of another, but without its settings, which can name programs."""
    if repository is None:
        _output(stand_in, "init", "--bare")
        return
    theirs = ("config", "--includes", "--file", str(repository.common / "config"))
    object_format = _setting(stand_in, *theirs, "extensions.objectformat")
    # Git 3 has another default format, and only finds a bare repository that is named
    _output(stand_in, "init", "--bare", f"--object-format={object_format or 'sha1'}")
    ours = (f"--git-dir={stand_in}", "config")
    _output(stand_in, *ours, "core.ignorecase", _setting(stand_in, *theirs, *_IGNORES_CASE) or "false")
    if excludes_file := _setting(stand_in, *theirs, "core.excludesFile"):
        _output(stand_in, *ours, "core.excludesFile", excludes_file)
    # a sparse index refers to trees
    (stand_in / "objects/info/alternates").write_bytes(os.fsencode(repository.common / "objects"))
    for file in repository.own.iterdir():
        if file.name == "index" or file.name.startswith("sharedindex."):
            shutil.copyfile(file, stand_in / file.name)
    rules = repository.common / "info/exclude"
    if rules.is_file():
        (stand_in / "info").mkdir(exist_ok=True)
        shutil.copyfile(rules, stand_in / "info/exclude")


def _setting(folder: Path, *words: str) -> str:
    return run_git(folder, *words).stdout.decode(errors="replace").strip()


def _output(folder: Path, *words: str) -> bytes:
    done = run_git(folder, *words)
    if done.returncode:
        raise OSError(0, done.stderr.decode(errors="replace").strip(), str(folder))
    return done.stdout
