"""Lists what a mount has in this checkout. This alone decides which files leave the user's machine through a mount.

For example, `./app` has code, a `.git`, an ignored `cache` and `dev.sqlite`. A read-only mount gets all but the `.git`,
and what its caller withholds. A writable one gets only the code, since the rest would mix with production's data.

It first walks the folders and counts, and opens files only if the mount is within its limits.
"""

from __future__ import annotations

import errno
import hashlib
import os
import stat
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from enum import Enum, auto
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from shoal.cli.stacks.git.folders import repository_at
from shoal.cli.stacks.git.ignore import Unignored, listing_in
from shoal.cli.stacks.git.view import SCRIPT_HEAD_BYTES, GitView, link_text
from shoal.core.databases.files import HEAD_BYTES, is_database_file, is_database_folder
from shoal.core.project_files.repositories import (
    EMPTY_FILE_MODE,
    EMPTY_FOLDER_MODE,
    IGNORE_RULES,
    is_git_name,
    is_private_in_repository,
    leads_into_repository,
)
from shoal.core.project_files.signatures import (
    EMPTY_DIGEST,
    FOLDER,
    MAX_BYTES,
    MAX_FILES,
    content_of,
    leads_outside,
    signature,
)
from shoal.errors import InvalidArgument
from shoal.language.file_archive import MAX_ENTRIES, MAX_UNPACKED_BYTES, Entry
from shoal.lib.user_files import check_depth

IGNORED, DATABASE, UNREADABLE = "git ignores it", "it is a database", "it can't be read"
OUTSIDE, NO_GIT = "it is a link that leads outside", "only git can tell whether it is ignored"
REPOSITORY = "it is part of a git repository, which may have a token"
PRIVATE, OMITTED = "it is an env file or a secret of the project", "the user has it left out"
# these only keep an empty folder in git, and PostgreSQL refuses a folder that isn't empty
_PLACEHOLDERS = (".gitkeep", ".keep", IGNORE_RULES)
# links that are followed this far lead in a circle
_MAX_DEPTH = 100


class Form(Enum):
    """How the files of a mount travel."""

    # read-only, in a secret. That has no links, so they are replaced by what they lead to.
    ARCHIVE = auto()
    # read-only, in an image
    IMAGE = auto()
    # to a folder of a node, without the data of development
    WRITABLE = auto()


class _Found(NamedTuple):
    """`path`: in the mount. `file`: on this machine; empty if the service gets an empty file or folder instead."""

    path: str
    file: str
    mode: int
    size_bytes: int = 0
    owner: tuple[int, int] = (0, 0)


class Scan:
    """A file or folder. `forced`: the paths in it that the user has asked for.

    `withheld`: PRIVATE, OMITTED or IGNORED by real path, for what a folder doesn't get. `mount_points`: the paths that
    another mount covers. A read-only folder must have these, so it gets empty ones in place of withheld ones.

    Attributes:
        files: the signatures by path, after `read`.
        owners: the user and group of those that are sent, after `read`.
        left_out: the reasons by path.
        repositories: those of these paths that are sent if the user names them.
    """

    def __init__(
        self,
        root: Path,
        project: Path,
        form: Form,
        forced: Collection[str] = (),
        withheld: Mapping[Path, str] | None = None,
        mount_points: Collection[str] = (),
    ) -> None:
        self._view, self._project = GitView(project), project.resolve()
        with _naming_unreadable_files():
            self.root = self._view.real_path(root)
        self._form, self._forced = form, forced
        self._withheld, self.mount_points = withheld or {}, mount_points
        # a disk may not tell `.ENV` from `.env`
        self._withheld_names = {str(file).lower(): why for file, why in self._withheld.items() if why != IGNORED}
        self._ignored = {str(file) for file, why in self._withheld.items() if why == IGNORED}
        # links may lead anywhere in the project, unless the mount is outside it
        self._boundary = self._project if root.is_relative_to(project) else self.root
        self._given_root = root
        self.files: dict[str, str] = {}
        self.owners: dict[str, tuple[int, int]] = {}
        self.left_out: dict[str, str] = {}
        self._why_ignored = IGNORED
        self.repositories: set[str] = set()

    def with_repositories(self) -> Scan:
        """Return a new scan that takes the repositories which this one has left out."""
        forced = [*self._forced, *self.repositories]
        return Scan(self._given_root, self._project, self._form, forced, self._withheld, self.mount_points)

    def in_form(self, form: Form) -> Scan:
        return Scan(self._given_root, self._project, form, self._forced, self._withheld, self.mount_points)

    @property
    def withheld(self) -> dict[str, str]:
        """The part of `left_out` that the caller has asked for."""
        reasons = (PRIVATE, OMITTED) if self._form is Form.WRITABLE else (PRIVATE, OMITTED, IGNORED)
        return {path: why for path, why in self.left_out.items() if why in reasons}

    @property
    def has_files(self) -> bool:
        return any(content_of(text) != FOLDER for text in self.files.values())

    def entries(self) -> list[Entry] | None:
        """Return the content of an archive; None if it would be too large. Raises OSError, ValueError."""
        found, size_bytes = [], 0
        for item in self._walk():
            found.append(item)
            size_bytes += item.size_bytes
            if len(found) > MAX_ENTRIES or size_bytes > MAX_UNPACKED_BYTES:
                return None
        # whether others may write depends on a user's umask, and means nothing in a read-only mount
        return [Entry(item.path, item.mode & 0o755, self._content(item)) for item in found]

    def read(self) -> bool:
        """Fill `files`, or return False if they would exceed the limits. Raises InvalidArgument."""
        with _naming_unreadable_files():
            found = list(islice(self._walk(), MAX_FILES + 1))
            if len(found) > MAX_FILES:
                return False
            found = list(self._without_databases(found))
            if sum(item.size_bytes for item in found) > MAX_BYTES:
                return False
            self.files = {item.path: self._signature(item) for item in found}
            self.owners = {item.path: item.owner for item in found if item.file}
        return True

    def read_first(self, max_files: int, max_bytes: int) -> None:
        """Fill `files` up to these limits. Raises InvalidArgument."""
        with _naming_unreadable_files():
            for item in self._without_databases(list(islice(self._walk(), max_files))):
                max_bytes -= item.size_bytes
                if max_bytes < 0:
                    return
                self.files[item.path] = self._signature(item)

    def _walk(self) -> Iterator[_Found]:
        """Yield each folder before its content, without reading any of its files."""
        is_named_git = leads_into_repository(self._given_root.parts[len(self._shared_parts(self._given_root)) :])
        # whoever names a link may not know where it leads
        can_be_asked_for = is_named_git or not self._given_root.is_symlink()
        is_asked_for = can_be_asked_for and "" in self._forced
        if not is_asked_for and (is_named_git or self._is_in_repository(self.root)):
            self.left_out[""] = REPOSITORY
            if can_be_asked_for:
                self.repositories.add("")
            yield _Found("", "", EMPTY_FOLDER_MODE if self.root.is_dir() else EMPTY_FILE_MODE)
            return
        if self._form is Form.ARCHIVE:
            self._check_boundary(self._given_root)
        yield from self._below(str(self.root), "", None)

    def _below(self, file: str, path: str, wanted: Unignored | None) -> Iterator[_Found]:
        """Yield a file, or a folder with its content. `wanted`: what git lists there; None if no rules count."""
        status = os.lstat(file)
        is_link = stat.S_ISLNK(self._view.mode(file, status))
        real_file = str(self._view.real_path(Path(file))) if is_link else file
        if reason := self._reason_to_withhold(file, real_file, path, wanted):
            self.left_out[path] = reason
            yield from self._mount_points_in(path, Path(real_file))
            return
        if is_link:
            target = Path(real_file)
            if self._is_in_repository(target):
                self.left_out[path] = REPOSITORY
                return
            if self._form is Form.ARCHIVE:
                self._check_boundary(Path(file))
                if path.count("/") > _MAX_DEPTH:
                    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), file)
                file, status = str(target), target.stat()
        mode, owner = self._mode(file, status), (status.st_uid, status.st_gid)
        if path and stat.S_ISDIR(mode) and path not in self._forced and repository_at(Path(file)):
            self.left_out[path] = REPOSITORY
            self.repositories.add(path)
        elif reason := self._reason_to_leave(file, path, mode, wanted):
            self.left_out[path] = reason
            if not path:
                # the mount itself must exist, so it is sent empty
                yield _Found(path, "", mode)
        elif stat.S_ISDIR(mode):
            yield _Found(path, file, mode, owner=owner)
            yield from self._inside(Path(file), path, wanted)
        elif stat.S_ISREG(mode):
            yield _Found(path, file, mode, status.st_size, owner)
        elif stat.S_ISLNK(mode):
            yield _Found(path, file, mode, owner=owner)
        elif self._form is Form.ARCHIVE:
            raise ValueError(f"{file} is neither a file nor a folder")

    def _mount_points_in(self, path: str, file: Path) -> Iterator[_Found]:
        """Yield the empty files and folders that other mounts need in place of a withheld path."""
        inner = [point for point in self.mount_points if point.startswith(f"{path}/")]
        if inner or path in self.mount_points:
            yield _Found(path, "", EMPTY_FILE_MODE if file.is_file() else EMPTY_FOLDER_MODE)
        for name in sorted({point.removeprefix(f"{path}/").partition("/")[0] for point in inner}):
            yield from self._mount_points_in(f"{path}/{name}", file / name)

    def _inside(self, folder: Path, path: str, wanted: Unignored | None) -> Iterator[_Found]:
        check_depth(self._given_root, path)
        with os.scandir(folder) as listing:
            children = sorted(listing, key=lambda child: child.name)
        if self._form is Form.WRITABLE:
            has_git = any(is_git_name(child.name) for child in children)
            wanted = self._wanted_in(folder, wanted, is_root=not path, has_git=has_git)
        for child in children:
            is_placeholder = child.name in _PLACEHOLDERS and self._form is not Form.ARCHIVE
            if not (is_git_name(child.name) or is_placeholder):
                yield from self._below(child.path, f"{path}/{child.name}".lstrip("/"), wanted)

    def _content(self, found: _Found) -> bytes | None:
        if stat.S_ISDIR(found.mode):
            return None
        content = Path(found.file).read_bytes() if found.file else b""
        self._view.check_script(found.file, content)
        return content

    def _signature(self, found: _Found) -> str:
        if not found.file or stat.S_ISDIR(found.mode):
            return signature(found.mode, EMPTY_DIGEST)
        file = Path(found.file)
        if stat.S_ISLNK(found.mode):
            return signature(found.mode, hashlib.sha256(os.fsencode(link_text(file))).hexdigest())
        with file.open("rb") as stream:
            self._view.check_script(found.file, stream.peek(SCRIPT_HEAD_BYTES))
            return signature(found.mode, hashlib.file_digest(stream, "sha256").hexdigest())

    def _mode(self, file: str, status: os.stat_result) -> int:
        mode = self._view.mode(file, status)
        if self._form is Form.IMAGE:
            # tasks of any user share it
            mode |= 0o555 if mode & stat.S_IXUSR else 0o444
        return mode

    def _shared_parts(self, file: Path) -> tuple[str, ...]:
        """A hook may have put the whole project into a repository's folder, so these parts say nothing."""
        shared = (folder for folder in (file, *file.parents) if self._project.is_relative_to(folder))
        return next(shared, Path()).parts

    def _is_in_repository(self, real_file: Path) -> bool:
        """Whether a file is a private part of a repository, going by the name or the content of a folder around it."""
        own_parts = real_file.parts[len(self._shared_parts(real_file)) :]
        if leads_into_repository(own_parts):
            return True
        outer = [folder for folder in real_file.parents if not self._project.is_relative_to(folder)]
        for folder in (real_file, *outer):
            if repository_at(folder) and is_private_in_repository(real_file.relative_to(folder).parts):
                return True
        return False

    def _check_boundary(self, file: Path) -> None:
        if not self._view.real_path(file).is_relative_to(self._boundary):
            raise ValueError(f"{file} is a link that leads out of the project; replace it with a copy")

    def _wanted_in(self, folder: Path, outer: Unignored | None, *, is_root: bool, has_git: bool) -> Unignored | None:
        try:
            return listing_in(folder, outer, self._project, is_root=is_root, has_git=has_git)
        except FileNotFoundError:
            # without git, nothing in a folder with rules is known to be safe to send
            self._why_ignored = NO_GIT
            return Unignored(folder, (), ignores_case=False)

    def _reason_to_withhold(self, file: str, real_file: str, path: str, wanted: Unignored | None) -> str:
        """Whoever mounts the very file wants it. What git ignores has never been sent, and so needs no decision."""
        reason = self._withheld_names.get(real_file.lower(), "") if path else ""
        if not reason and not self._ignored.isdisjoint((file, real_file)):
            return IGNORED
        return self._why_ignored if reason == PRIVATE and self._is_ignored(file, path, wanted) else reason

    def _is_ignored(self, file: str, path: str, wanted: Unignored | None) -> bool:
        return wanted is not None and not wanted.has(file) and not self._is_forced(path)

    def _reason_to_leave(self, file: str, path: str, mode: int, wanted: Unignored | None) -> str:
        if path != path.encode(errors="replace").decode():
            return "its name isn't UTF-8"
        is_link, is_folder = stat.S_ISLNK(mode), stat.S_ISDIR(mode)
        if not is_link and not os.access(file, os.R_OK):
            return UNREADABLE
        names = []
        if is_folder and self._form is Form.WRITABLE:
            names = [child.name for child in Path(file).iterdir()]
        # git lists no empty folder
        is_empty_folder = is_folder and not names
        if not is_empty_folder and self._is_ignored(file, path, wanted):
            return self._why_ignored
        if is_link:
            is_inside = self._view.real_path(Path(file)).is_relative_to(self.root)
            return "" if is_inside and not leads_outside(path, link_text(Path(file))) else OUTSIDE
        return DATABASE if is_database_folder(names) else ""

    def _is_forced(self, path: str) -> bool:
        """Whether a path is one that the user has named, is inside one, or leads to one."""
        return any(
            not named or f"{path}/".startswith(f"{named}/") or named.startswith(f"{path}/") for named in self._forced
        )

    def _without_databases(self, found: list[_Found]) -> Iterator[_Found]:
        """Leave the files of databases out of a writable mount, unless the user has named the very file."""
        for item in found:
            if self._form is not Form.WRITABLE or item.path in self._forced or not _is_database(item):
                yield item
                continue
            self.left_out[item.path] = DATABASE
            if not item.path:
                yield _Found("", "", item.mode)


@contextmanager
def _naming_unreadable_files() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise InvalidArgument(f"cannot read {error.filename}: {error.strerror}") from None


def _is_database(found: _Found) -> bool:
    if not found.file or not stat.S_ISREG(found.mode):
        return False
    file = Path(found.file)
    with file.open("rb") as stream:
        return is_database_file(file.name, stream.read(HEAD_BYTES))
