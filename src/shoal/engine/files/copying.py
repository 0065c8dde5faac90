"""Copying files out of and into a container as tar archives (`docker cp`).

This runs on the host while the container may change its files. Every step therefore works on descriptors, and symbolic
links are resolved inside the container's root only. Blocking; called in threads.
"""

from __future__ import annotations

import errno
import os
import posixpath
import stat
import tarfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from shoal.engine.images.layers.unpack import OPAQUE_ATTRIBUTE, OPAQUE_NAME, WHITEOUT_PREFIX, unpack_files
from shoal.engine.runtime.users import resolve
from shoal.errors import Forbidden, InvalidArgument, NotFound
from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import Entry, walk
from shoal.model.containers.container import PathStat

_COPY_BYTES = 64 * 1024
_XATTRS_TAKEN = ("user.", "security.capability")
_OWN_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC


def _split(path: str) -> tuple[str, str]:
    """Split a path into directory and name; the name is empty if the path ends like a directory."""
    path = posixpath.join("/", path)
    if path.endswith(("/", "/.")):
        return posixpath.normpath(path).replace("//", "/"), ""
    directory, name = posixpath.split(path)
    return (directory, name) if name != ".." else (path, "")


def _directory_name(path: str) -> str:
    """Return the name of a directory in archives: `.` for `DIRECTORY/.`, by which clients request its contents only."""
    is_content = path in (".", "./") or path.endswith(("/.", "/./"))
    return "." if is_content else posixpath.basename(posixpath.normpath(path)) or "/"


class FileMissing(NotFound):
    """In Docker's words."""

    def __init__(self, path: str, container: str = "the container") -> None:
        super().__init__(f"Could not find the file {path} in {container}")
        self.path = path


@contextmanager
def _opened(root: Path, path: str, shown: str) -> Iterator[int]:
    try:
        descriptor = syscalls.open_in_root(root, path, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        if error.errno == errno.ENOTDIR:
            raise InvalidArgument(f"not a directory: {shown}") from None
        raise FileMissing(shown) from None
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def stat_path(root: Path, path: str) -> PathStat:
    """Describe a path in a container, not following a final symbolic link. Raises NotFound."""
    directory, name = _split(path)
    with _opened(root, directory, path) as parent:
        if not name:
            return _stat_of(_directory_name(path), os.fstat(parent))
        try:
            found = os.stat(name, dir_fd=parent, follow_symlinks=False)
            target = os.readlink(name, dir_fd=parent) if stat.S_ISLNK(found.st_mode) else ""
        except OSError:
            raise FileMissing(path) from None
        target = posixpath.normpath(posixpath.join(directory, target)) if target else ""
        return _stat_of(name, found, target)


def _stat_of(name: str, found: os.stat_result, target: str = "") -> PathStat:
    return PathStat(
        name=name, size_bytes=found.st_size, mode=found.st_mode, modified_at_ns=found.st_mtime_ns, link_target=target
    )


def pack(root: Path, path: str, output: BinaryIO) -> None:
    """Write a tar archive of a path; its members are named from the last component on. Raises NotFound."""
    stat_path(root, path)
    directory, name = _split(path)
    with _opened(root, directory, path) as parent, tarfile.open(fileobj=output, mode="w|", bufsize=_COPY_BYTES) as tar:
        if name:
            _Packer(tar).add_all(parent, "", (name,))
        else:
            shown = _directory_name(path)
            _Packer(tar).add_directory(parent, shown, os.fstat(parent))
            _Packer(tar).add_all(parent, f"{shown.rstrip('/')}/")


def pack_tree(directory: Path, output: BinaryIO, is_layer: bool = False) -> None:
    """Write a tar archive of a directory's contents.

    `is_layer`: the directory is an overlayfs layer; write whiteouts in the form images use.
    """
    descriptor = os.open(directory, _OWN_DIRECTORY)
    try:
        with tarfile.open(fileobj=output, mode="w|", bufsize=_COPY_BYTES, format=tarfile.PAX_FORMAT) as tar:
            _Packer(tar, is_layer).add_all(descriptor, "")
    finally:
        os.close(descriptor)


class _Packer:
    """Adds files to a tar archive, skipping those that disappear meanwhile."""

    def __init__(self, tar: tarfile.TarFile, is_layer: bool = False) -> None:
        self._tar = tar
        self._is_layer = is_layer
        self._seen: dict[tuple[int, int], str] = {}

    def add_all(self, descriptor: int, prefix: str, names: tuple[str, ...] | None = None) -> None:
        """Add these entries of a directory (None: all), with everything below them."""
        parents: list[str] = []
        with closing(walk(descriptor, names, _has_files)) as entries:
            for entry in (each for each in entries if not each.is_left):
                parents[entry.depth :] = [entry.name]
                with suppress(FileNotFoundError):
                    self._add(entry, prefix + "/".join(parents))
                # tarfile would keep the name of every member
                self._tar.members.clear()  # type: ignore[attr-defined]

    def _add(self, entry: Entry, shown: str) -> None:
        found, member = entry.status, _member(shown, entry.status)
        if stat.S_ISDIR(found.st_mode):
            self.add_directory(entry.descriptor, shown, found)
        elif stat.S_ISLNK(found.st_mode):
            member.type, member.linkname = tarfile.SYMTYPE, os.readlink(entry.name, dir_fd=entry.parent)
            self._tar.addfile(member)
        elif self._is_layer and is_whiteout(found):
            hidden = posixpath.join(posixpath.dirname(shown), f"{WHITEOUT_PREFIX}{entry.name}")
            self._tar.addfile(tarfile.TarInfo(hidden))
        elif not stat.S_ISREG(found.st_mode):
            _add_special(self._tar, member, found)
        elif (found.st_dev, found.st_ino) in self._seen:
            member.type, member.linkname = tarfile.LNKTYPE, self._seen[(found.st_dev, found.st_ino)]
            self._tar.addfile(member)
        else:
            _add_file(self._tar, entry.parent, entry.name, member)
            if found.st_nlink > 1:
                self._seen[(found.st_dev, found.st_ino)] = shown

    def add_directory(self, descriptor: int | None, shown: str, found: os.stat_result) -> None:
        """Add a directory without its contents."""
        member = _member(shown, found)
        member.type = tarfile.DIRTYPE
        self._tar.addfile(member)
        if self._is_layer and descriptor is not None and is_opaque(f"/proc/self/fd/{descriptor}"):
            self._tar.addfile(tarfile.TarInfo(posixpath.join(shown, OPAQUE_NAME)))


def _has_files(directory: Entry) -> bool:
    """Whether a directory is more than a view of the kernel, like /proc and /sys, which can't be read as a whole."""
    descriptor = os.open(directory.name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory.parent)
    try:
        return not syscalls.is_kernel_view(Path(f"/proc/self/fd/{descriptor}"))
    finally:
        os.close(descriptor)


def is_whiteout(found: os.stat_result) -> bool:
    """Whether an entry of an overlayfs layer is a whiteout, which hides the name in lower layers."""
    return stat.S_ISCHR(found.st_mode) and found.st_rdev == 0


def is_opaque(directory: Path | str) -> bool:
    """Whether a directory of an overlayfs layer hides the same directory in lower layers."""
    try:
        return os.getxattr(directory, OPAQUE_ATTRIBUTE) == b"y"
    except OSError:
        return False


def _add_file(tar: tarfile.TarFile, parent: int, name: str, member: tarfile.TarInfo) -> None:
    with syscalls.read_if_regular(os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)) as file:
        # the size it has now, and never more, since the file may grow while it is read
        member.size = os.fstat(file.fileno()).st_size
        member.pax_headers = {
            f"SCHILY.xattr.{attribute}": os.getxattr(file.fileno(), attribute).decode("utf-8", "surrogateescape")
            for attribute in os.listxattr(file.fileno())
            if attribute.startswith(_XATTRS_TAKEN)
        }
        tar.addfile(member, _Padded(file, member.size))


class _Padded:
    """A file read as if it had a fixed size: truncated, or padded with zeros."""

    def __init__(self, file: BinaryIO, size: int) -> None:
        self._file, self._left = file, size

    def read(self, count: int = -1, /) -> bytes:
        wanted = self._left if count < 0 else min(count, self._left)
        data = self._file.read(wanted)
        self._left -= wanted
        return data + bytes(wanted - len(data))


def _add_special(tar: tarfile.TarFile, member: tarfile.TarInfo, found: os.stat_result) -> None:
    if stat.S_ISFIFO(found.st_mode):
        member.type = tarfile.FIFOTYPE
    elif stat.S_ISCHR(found.st_mode) or stat.S_ISBLK(found.st_mode):
        member.type = tarfile.CHRTYPE if stat.S_ISCHR(found.st_mode) else tarfile.BLKTYPE
        member.devmajor, member.devminor = os.major(found.st_rdev), os.minor(found.st_rdev)
    else:
        return  # a socket, which archives can't represent
    tar.addfile(member)


def _member(shown: str, found: os.stat_result) -> tarfile.TarInfo:
    member = tarfile.TarInfo(shown)
    member.mode, member.mtime = stat.S_IMODE(found.st_mode), int(found.st_mtime)
    member.uid, member.gid = found.st_uid, found.st_gid
    return member


def _owner(root: Path, user: str) -> tuple[int, int] | None:
    if not user:
        return None
    found = resolve(user, (), *(syscalls.read_in_root(root, f"/etc/{name}") for name in ("passwd", "group")))
    return found.uid, found.gid


def put(root: Path, path: str, archive: Path, keeps_kinds: bool, user: str = "") -> None:
    """Unpack a tar archive, plain or compressed, into a directory of a container.

    Args:
        root: the container's root.
        path: the directory.
        archive: the archive.
        keeps_kinds: don't replace a directory with a file, or a file with a directory.
        user: the owner of all files, as in `docker run --user`; empty: as in the archive.

    Raises:
        NotFound, InvalidArgument: no such directory, or the archive is broken or leads outside it.
        Forbidden: the directory is read-only.
    """
    with _opened(root, path, path) as descriptor:
        if os.fstatvfs(descriptor).f_flag & os.ST_RDONLY:
            is_root = os.fstat(descriptor).st_dev == root.stat().st_dev
            raise Forbidden(f"{'container rootfs' if is_root else 'mounted volume'} is marked read-only")
        try:
            directory = Path(f"/proc/{os.getpid()}/fd/{descriptor}")

            def follow(below: str) -> int:
                return syscalls.open_in_root(root, f"{path}/{below}", os.O_RDONLY | os.O_DIRECTORY)

            if archive.stat().st_size:
                unpack_files(archive, directory, keeps_kinds, _owner(root, user), follow)
        except OSError as error:
            if error.errno == errno.EROFS:
                # a mount below the directory
                raise Forbidden("mounted volume is marked read-only") from None
            raise InvalidArgument(f"cannot copy to {path} in the container: {error.strerror}") from None
