"""Asks git where the files at a path come from: the commit, an uncommitted change, or this machine alone.

That decides what a missing file means later. If it was committed, a commit has removed it on purpose. If only Ann's
laptop had it, Bob's clone lacks it by accident. A file is *unfetched* if the commit has it but the disk doesn't, as in
a submodule that nobody has checked out.
"""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from pathlib import Path

from shoal.cli.stacks.git.checkout import ask_git
from shoal.cli.stacks.git.folders import git_folders
from shoal.cli.stacks.git.work_trees import work_tree_of
from shoal.core.losses.files import OUTDATED_SUBMODULE, SPARSE, SUBMODULE
from shoal.core.losses.listings import project_path
from shoal.model.containers.release_sources import Edit

_SUBMODULE_MODE, _LINK_MODE = "160000", "120000"
# Windows limits the length of a command
_FILES_PER_COMMAND = 100


@dataclass
class GitFiles:
    """By paths in the project. `ids`: of the committed files as they are on the disk. `unignored`: the others."""

    ids: dict[str, str] = field(default_factory=dict)
    links: set[str] = field(default_factory=set)
    edits: dict[str, Edit] = field(default_factory=dict)
    unignored: set[str] = field(default_factory=set)
    unfetched: dict[str, str] = field(default_factory=dict)
    submodules: dict[str, str] = field(default_factory=dict)


def read_git_files(root: Path, name: str, project_folder: Path) -> GitFiles | None:
    """Describe the file or folder that is `name` in the project. None: git knows nothing about it."""
    root, found = Path(os.path.realpath(root)), GitFiles()
    tree = work_tree_of(root)
    if tree is None or not _read(tree.top, root, name, found):
        return None
    if project_folder.is_relative_to(tree.top):
        return found
    outer = work_tree_of(tree.top.parent)
    if outer is not None:
        # the path may be a submodule itself, or be in one
        entries = _lines(
            outer.top, "ls-tree", "-z", "HEAD", "--", f":(literal){tree.top.relative_to(outer.top).as_posix()}"
        )
        entry_name = f"{name}/" if root.is_dir() else name
        for line in entries or ():
            if line.startswith(_SUBMODULE_MODE):
                _note_commit(tree.top, entry_name, line.split()[2], found)
    return found


def _read(top: Path, root: Path, name: str, found: GitFiles) -> bool:
    """Add to `found` what the checkout `top` says about `root`. Return False if git can't list its commit."""
    inner = root.relative_to(top).as_posix()
    only = ("--", f":(literal){inner}") if root != top else ()

    def in_project(path: str) -> str:
        return project_path(name, path if root == top else path[len(inner) + 1 :])

    tree = _lines(top, "ls-tree", "-r", "-z", "HEAD", *only)
    if tree is None:
        return False
    committed = {}
    for line in tree:
        details, path = line.split("\t", 1)
        mode, _, git_id = details.split()
        if mode == _SUBMODULE_MODE:
            _read_submodule(top / path, in_project(path), git_id, found)
        elif mode == _LINK_MODE:
            found.links.add(in_project(path))
        else:
            committed[path] = found.ids[in_project(path)] = git_id
    if not tree and _is_in_submodule(top, inner):
        found.unfetched[f"{name}/"] = SUBMODULE
    status = _lines(top, "status", "--porcelain", "-z", "-uno", "--no-renames", "--ignore-submodules", *only)
    # with a damaged index, only their content tells
    changed = set(committed) if status is None else {line[3:] for line in status}
    for line in _lines(top, "ls-files", "-z", "-v", "--cached", "--others", "--exclude-standard", *only) or ():
        # H is an ordinary file of the index, and S one that git is told to skip
        tag, path = line[0], line[2:]
        if tag == "S" and not os.path.lexists(top / path):
            found.unfetched[in_project(path)] = SPARSE
        elif path not in committed:
            found.unignored.add(in_project(path))
        elif tag != "H":
            # people tell git to overlook the file that has their key
            changed.add(path)
    for path, git_id in _edited_ids(top, sorted(changed & committed.keys()), committed).items():
        found.edits[in_project(path)] = Edit(committed=committed[path], deployed=git_id)
        found.ids[in_project(path)] = git_id
    return True


def _edited_ids(top: Path, paths: list[str], committed: dict[str, str]) -> dict[str, str]:
    """Return the ids of those files that differ from the commit in more than the line ends that git converts."""
    different = {path: each for path, each in _ids_on_disk(top, paths).items() if each != committed[path]}
    converted = _ids_on_disk(top, list(different), ignores_line_ends=True)
    edited = {path: each for path, each in different.items() if converted.get(path) != committed[path]}
    # Git for Windows will commit such an edit with converted line ends, unless the commit has CR LF already
    rewritten = [path for path, each in edited.items() if converted.get(path, each) != each]
    for start in range(0, len(rewritten), _FILES_PER_COMMAND):
        some = [f":(literal){path}" for path in rewritten[start : start + _FILES_PER_COMMAND]]
        for line in _lines(top, "ls-files", "-z", "--eol", "--", *some) or ():
            if line.startswith("i/lf") and (path := line.split("\t", 1)[1]) in edited:
                edited[path] = converted[path]
    return edited


def _read_submodule(folder: Path, name: str, wanted_commit: str, found: GitFiles) -> None:
    if git_folders(folder) and _read(folder, folder, name, found):
        _note_commit(folder, f"{name}/", wanted_commit, found)
    elif not folder.is_dir() or not any(folder.iterdir()):
        found.unfetched[f"{name}/"] = SUBMODULE


def _note_commit(folder: Path, name: str, wanted_commit: str, found: GitFiles) -> None:
    """Note which commit a submodule has, and whether it is behind or ahead of the one that is wanted."""
    found.submodules[name] = (ask_git(folder, "rev-parse", "HEAD") or "").strip()
    # `git pull` leaves a submodule where it was
    if ask_git(folder, "merge-base", "--is-ancestor", wanted_commit, "HEAD") is None:
        found.unfetched[name] = OUTDATED_SUBMODULE
    elif name.endswith("/"):
        # a submodule that is ahead is an uncommitted change of the repository around it
        path, commit = name.rstrip("/"), found.submodules[name]
        found.ids[path] = commit
        if commit != wanted_commit:
            found.edits[path] = Edit(committed=wanted_commit, deployed=commit)


def _is_in_submodule(top: Path, inner: str) -> bool:
    """Only a submodule that isn't checked out leaves its paths to the repository around it."""
    folders = [f":(literal){folder}" for folder in map(Path.as_posix, Path(inner).parents) if folder != "."]
    if not folders:
        return False
    entries = _lines(top, "ls-tree", "-z", "HEAD", "--", *folders)
    submodules = (line.split("\t", 1)[1] for line in entries or () if line.startswith(_SUBMODULE_MODE))
    return any(inner.startswith(f"{path}/") for path in submodules) and not (top / inner).exists()


def _ids_on_disk(top: Path, paths: list[str], *, ignores_line_ends: bool = False) -> dict[str, str]:
    """Return the ids that these files would get if they were committed now."""
    files, ids = [path for path in paths if (top / path).is_file()], dict[str, str]()
    for start in range(0, len(files), _FILES_PER_COMMAND):
        some = files[start : start + _FILES_PER_COMMAND]
        output = ask_git(top, "hash-object", "--", *some, ignores_line_ends=ignores_line_ends) or ""
        ids |= dict(zip(some, output.split(), strict=False))
    return ids


def _lines(top: Path, *words: str) -> list[str] | None:
    output = ask_git(top, *words)
    return None if output is None else output.split("\0")[:-1]
