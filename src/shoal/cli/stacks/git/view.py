"""Gives files the kind and mode that git knows, where the disk can't show them.

Git for Windows writes a link as a small file with the link's text, and on a Windows drive in WSL every file has the
mode 777. Mounts and builds read both through this module, so that a commit is the same release from every laptop.
"""

from __future__ import annotations

import errno
import hashlib
import os
import stat
import unicodedata
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path

import click

from shoal.cli import windows
from shoal.cli.effects import print_effects
from shoal.cli.stacks.git.checkout import ask_git
from shoal.cli.stacks.git.folders import git_folders
from shoal.cli.stacks.git.work_trees import work_tree_of
from shoal.model.stacks.effects import caution

_LINK, _PROGRAM, _SUBMODULE = "120000", "100755", "160000"
_MAX_LINK_BYTES, _MAX_LINKS = 4096, 40
_SHA1_DIGITS = 40
# Docker's choice for every file from Windows, since any of them may be a program
_UNKNOWN_MODE = 0o755
# what WSL shows for a file on a Windows drive, and for one that is read-only there
_MODES_OF_WSL = (0o777, 0o555)
_NEVER_PROGRAMS = (".yaml", ".yml", "Dockerfile")
# enough for the first line of a script
SCRIPT_HEAD_BYTES = 256


class GitView:
    """The files in and around a folder. Without git, the disk alone counts. Paths must not lead through links."""

    def __init__(self, folder: Path) -> None:
        self._folder = Path(os.path.realpath(folder))
        self._has_no_modes = windows.IS_WINDOWS or _shows_no_modes(self._folder)

    @cached_property
    def _index(self) -> dict[str, tuple[str, str]]:
        """The mode and id of each tracked file for which the disk may be wrong, by its path on this machine."""
        tree = work_tree_of(self._folder)
        return {} if tree is None else dict(self._entries(tree.top))

    def _entries(self, top: Path) -> Iterator[tuple[str, tuple[str, str]]]:
        trusts_modes = not self._has_no_modes and ask_git(top, "config", "--type=bool", "core.fileMode") != "false\n"
        for line in (ask_git(top, "ls-files", "-z", "--stage") or "").split("\0")[:-1]:
            if trusts_modes and not line.startswith((_LINK, _SUBMODULE)):
                continue
            details, path = line.split("\t", 1)
            mode, git_id, _ = details.split()
            if mode != _SUBMODULE:
                yield _spelling(str(top / path)), (mode, git_id)
            elif git_folders(top / path):
                yield from self._entries(top / path)

    def mode(self, file: str, status: os.stat_result) -> int:
        """Return a file's kind and permissions."""
        kind = stat.S_IFMT(status.st_mode)
        is_unknown = self._has_no_modes and (windows.IS_WINDOWS or stat.S_IMODE(status.st_mode) in _MODES_OF_WSL)
        mode = kind | _UNKNOWN_MODE if is_unknown and kind != stat.S_IFLNK else status.st_mode
        tracked = self._index.get(_spelling(file)) if kind == stat.S_IFREG and self._index else None
        if tracked is None:
            return mode
        git_mode, git_id = tracked
        if git_mode == _LINK:
            # somebody may have put a real file in the link's place
            is_link = status.st_size <= _MAX_LINK_BYTES and _has_id(Path(file).read_bytes(), git_id)
            return stat.S_IFLNK | 0o777 if is_link else mode
        # whoever may read a program may run it
        return mode | (mode & 0o444) >> 2 if git_mode == _PROGRAM else mode & ~0o111

    def real_path(self, file: Path) -> Path:
        """Like `os.path.realpath`, also for the links that only git knows. Raises OSError."""
        path = Path(os.path.realpath(file))
        for _ in range(_MAX_LINKS):
            link = _last_existing(path)
            if not _may_be_link(link) or not stat.S_ISLNK(self.mode(str(link), link.lstat())):
                return path
            path = Path(os.path.realpath(link.parent / link_text(link) / path.relative_to(link)))
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(file))

    def check_script(self, file: str, head: bytes) -> None:
        """Warn of a script that Linux can't run. `head`: the start of a file that is to be sent."""
        if not head.startswith(b"#!") and not file.endswith(".sh"):
            return
        if head[:SCRIPT_HEAD_BYTES].partition(b"\n")[0].endswith(b"\r"):
            remedy = "add `* text=auto eol=lf` to .gitattributes, and clone again"
            _warn_once("line ends", f"{file} has the line ends of Windows (CR LF), so Linux can't run it; {remedy}")
        elif head.startswith(b"#!") and Path(file).suffix in ("", ".sh") and _spelling(file) in self._index:
            status = Path(file).stat()
            seems_program = self._has_no_modes or status.st_mode & stat.S_IXUSR
            if seems_program and not self.mode(file, status) & stat.S_IXUSR:
                remedy = "if it is a program, run `git update-index --chmod=+x` on it"
                _warn_once("mode", f"{file} is sent without the right to run it, as git has it; {remedy}")


def link_text(link: Path) -> str:
    """Return where a link leads, also if it is a file that stands for one."""
    if not link.is_symlink():
        return os.fsdecode(link.read_bytes())
    # a Path would drop a trailing slash
    return windows.posix_path(os.readlink(link))  # noqa: PTH115


def followed(file: Path) -> Path:
    """Return the file to open for a path. Git is only asked about a file that looks like a link. Raises OSError."""
    last = _last_existing(file)
    return GitView(last.parent).real_path(file) if _may_be_link(last) else file


def _last_existing(path: Path) -> Path:
    """A file has nothing below it, so only this part of a path can be a file that stands for a link."""
    return next(each for each in (path, *path.parents) if os.path.lexists(each) or each == each.parent)


def _may_be_link(file: Path) -> bool:
    if file.is_symlink() or not file.is_file() or not 0 < file.stat().st_size <= _MAX_LINK_BYTES:
        return False
    return os.access(file, os.R_OK) and b"\n" not in file.read_bytes()


def _shows_no_modes(folder: Path) -> bool:
    """Whether the nearest Compose file or Dockerfile has the mode 777, although nobody would run such a file."""
    for candidate in (folder, *folder.parents):
        try:
            with os.scandir(candidate) as listing:
                files = [entry for entry in listing if entry.name.endswith(_NEVER_PROGRAMS) and entry.is_file()]
            if files:
                return any(stat.S_IMODE(entry.stat().st_mode) == 0o777 for entry in files)
        except OSError:
            break
    return False


def _has_id(content: bytes, git_id: str) -> bool:
    algorithm = "sha1" if len(git_id) == _SHA1_DIGITS else "sha256"
    return hashlib.new(algorithm, b"blob %d\0" % len(content) + content, usedforsecurity=False).hexdigest() == git_id


def _spelling(path: str) -> str:
    # on a Mac, git composes the accents that the disk has apart
    return os.path.normcase(path if path.isascii() else unicodedata.normalize("NFC", path))


def _warn_once(topic: str, text: str) -> None:
    context = click.get_current_context(silent=True)
    warned = context.meta.setdefault("script_warnings", set()) if context is not None else set()
    if topic not in warned:
        warned.add(topic)
        print_effects([caution(text)])
