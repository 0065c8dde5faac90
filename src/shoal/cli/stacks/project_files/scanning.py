"""Lists what a mount has in this checkout. This decides which files leave the user's machine."""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Collection, Iterator
from pathlib import Path

from shoal.cli import windows
from shoal.cli.stacks.project_files.git_ignore import unignored
from shoal.core.project_files.databases import HEAD_BYTES, is_database_file, is_database_folder
from shoal.core.project_files.signatures import FOLDER, MAX_BYTES, MAX_FILES, content_of, leads_outside, signature
from shoal.errors import InvalidArgument

IGNORED, DATABASE, UNREADABLE = "git ignores it", "it is a database", "it can't be read"
OUTSIDE, NO_GIT = "it is a link that leads outside", "only git can tell whether it is ignored"
# these only keep an empty folder in git, and PostgreSQL refuses a folder that isn't empty
_OF_GIT = (".git", ".gitkeep", ".keep", ".gitignore")
EMPTY_DIGEST = hashlib.sha256().hexdigest()


class Scan:
    """A file or folder. `forced`: the paths in it that are sent in spite of git; None: all, as for a read-only mount.

    Attributes:
        files: the signatures by path, after `read`.
        left_out: the reasons by path.
    """

    def __init__(self, root: Path, project: Path, forced: Collection[str] | None) -> None:
        self.root, self._project, self._forced = root.resolve(), project.resolve(), forced
        self.files: dict[str, str] = {}
        self.left_out: dict[str, str] = {}
        self._size_bytes, self._why_ignored = 0, IGNORED

    @property
    def has_files(self) -> bool:
        return any(content_of(each) != FOLDER for each in self.files.values())

    def read(self, max_files: int = MAX_FILES, max_bytes: int = MAX_BYTES) -> bool:
        """Return False if that has stopped at a limit. Raises InvalidArgument."""
        try:
            for path, text in self._below(self.root, "", None, max_bytes):
                if len(self.files) == max_files:
                    return False
                self.files[path] = text
        except OSError as error:
            raise InvalidArgument(f"cannot read {error.filename}: {error.strerror}") from None
        return self._size_bytes <= max_bytes

    def _below(self, file: Path, path: str, wanted: set[Path] | None, max_bytes: int) -> Iterator[tuple[str, str]]:
        status = file.lstat()
        mode = status.st_mode if not windows.IS_WINDOWS else stat.S_IFMT(status.st_mode) | 0o755
        if self._forced is None:
            # tasks of any user share it
            mode |= 0o555 if mode & stat.S_IXUSR else 0o444
        if reason := self._reason_to_leave(file, path, mode, wanted):
            self.left_out[path] = reason
            if not path:
                # the service gets an empty one
                yield path, signature(mode, EMPTY_DIGEST)
        elif stat.S_ISLNK(mode):
            yield path, signature(mode, hashlib.sha256(os.fsencode(link_text(file))).hexdigest())
        elif stat.S_ISREG(mode):
            self._size_bytes += status.st_size
            if self._size_bytes <= max_bytes:
                with file.open("rb") as stream:
                    yield path, signature(mode, hashlib.file_digest(stream, "sha256").hexdigest())
        elif stat.S_ISDIR(mode):
            yield path, signature(mode)
            wanted = self._wanted_in(file) if not path or (file / ".git").exists() else wanted
            for child in sorted(each for each in file.iterdir() if each.name not in _OF_GIT):
                yield from self._below(child, f"{path}/{child.name}".lstrip("/"), wanted, max_bytes)

    def _wanted_in(self, folder: Path) -> set[Path] | None:
        try:
            return None if self._forced is None else unignored(folder, self._project)
        except FileNotFoundError:
            self._why_ignored = NO_GIT
            return set()

    def _reason_to_leave(self, file: Path, path: str, mode: int, wanted: set[Path] | None) -> str:
        if path != path.encode(errors="replace").decode():
            return "its name isn't UTF-8"
        is_link, is_folder = stat.S_ISLNK(mode), stat.S_ISDIR(mode)
        if not is_link and not os.access(file, os.R_OK):
            return UNREADABLE
        names = [each.name for each in file.iterdir()] if is_folder else [file.name]
        # git lists no empty folder
        if wanted is not None and file not in wanted and names and not self._is_forced(path):
            return self._why_ignored
        if is_link:
            is_inside = Path(os.path.realpath(file)).is_relative_to(self.root)
            return "" if is_inside and not leads_outside(path, link_text(file)) else OUTSIDE
        if self._forced is None or is_folder:
            return DATABASE if self._forced is not None and is_database_folder(names) else ""
        if path in self._forced or not stat.S_ISREG(mode):
            return ""
        with file.open("rb") as stream:
            return DATABASE if is_database_file(file.name, stream.read(HEAD_BYTES)) else ""

    def _is_forced(self, path: str) -> bool:
        """Whether a path is one that the user has named, is inside one, or leads to one."""
        return any(
            not each or f"{path}/".startswith(f"{each}/") or each.startswith(f"{path}/") for each in self._forced or ()
        )


def link_text(link: Path) -> str:
    # a Path would drop a trailing slash
    return windows.posix_path(os.readlink(link))  # noqa: PTH115
