"""Unpacks a layer's tar archive in the form overlayfs reads. Blocking; called in threads.

The archive is untrusted: `layer_paths` keeps everything that is written inside the directory.
Whiteouts become 0/0 character devices, and opaque directories get an extended attribute.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import math
import os
import stat
import tarfile
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, BinaryIO, Literal, NamedTuple, cast

from shoal.engine.images.layers.compression import compression_of, open_plain
from shoal.engine.images.layers.layer_paths import LayerPaths, split_name
from shoal.engine.images.layers.plain_files import ForwardReader, plain_files
from shoal.engine.images.layers.tar_headers import CheckedHeader, RequiredHeader, members_of
from shoal.errors import InvalidArgument
from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import remove_tree
from shoal.lib.rootless import is_rootless, mapped_owner, overlay_prefix

WHITEOUT_PREFIX = ".wh."
OPAQUE_NAME = ".wh..wh..opq"
OPAQUE_ATTRIBUTE = f"{overlay_prefix()}opaque"
_XATTR_PREFIX = "SCHILY.xattr."
_NEW_FILE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
_COPY_BYTES = 1 << 18
# the disk writes one part of a large file while the next one is copied
_MAX_SENT_BYTES = 4 << 20
# The times of directories are set last, or early if remembering them takes about this much memory.
_MAX_REMEMBERED_BYTES = 128 << 20
_BYTES_PER_NAME = 64
# errors of the disk, whatever the archive contains
DISK_ERRORS = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS})
# OverflowError: an owner, time or device number that the kernel has no room for
_BROKEN = (tarfile.TarError, EOFError, zlib.error, OverflowError)


class Unpacked(NamedTuple):
    """The digest of a layer's uncompressed archive, the size of its files, and the directories it only implies."""

    diff_id: str
    size_bytes: int
    implied: frozenset[str] = frozenset()


class _HashingReader:
    """A stream that hashes everything read from it."""

    def __init__(self, source: BinaryIO) -> None:
        self._source = source
        self._hash = hashlib.sha256()
        self.size = 0

    def read(self, count: int = -1) -> bytes:
        data = self._source.read(count)
        self._hash.update(data)
        self.size += len(data)
        return data

    def finish(self) -> str:
        """Read to the end and return the digest of the whole stream."""
        while self.read(_COPY_BYTES):
            pass
        return f"sha256:{self._hash.hexdigest()}"


# the end of an archive alone
EMPTY_TAR = bytes(1024)


def digest_of_file(path: Path) -> str:
    with path.open("rb") as file:
        return f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}"


def digest_of_content(path: Path) -> str:
    """Return the digest of a layer's uncompressed tar. Raises InvalidArgument."""
    try:
        with open_plain(path) as stream:
            return _HashingReader(stream).finish()
    except _BROKEN as error:
        raise InvalidArgument(f"the archive is not a complete tar archive: {error}") from None


def unpack(archive: Path, directory: Path, known_digest: str = "") -> Unpacked:
    """Unpack a layer into an empty directory.

    Args:
        archive: the layer, possibly compressed.
        directory: the target.
        known_digest: of the archive, if it was verified before. This saves time if the archive isn't compressed.

    Raises:
        InvalidArgument: the archive is broken or leads outside the directory.
    """
    try:
        if known_digest and not compression_of(archive) and archive.stat().st_size:
            with archive.open("rb") as file:
                return Unpacked(known_digest, *_Unpacker(directory).unpack(file, is_seekable=True))
        with open_plain(archive) as stream:
            reader = _HashingReader(stream)
            try:
                size, implied = _Unpacker(directory).unpack(cast("BinaryIO", reader))
            except tarfile.ReadError:
                if reader.size:
                    raise
                # some builders write no bytes at all for a layer without files
                return Unpacked(reader.finish(), 0)
            return Unpacked(reader.finish(), size, implied)
    except _BROKEN as error:
        raise InvalidArgument(f"the archive is not a complete tar archive: {error}") from None
    except OSError as error:
        if error.errno in DISK_ERRORS:
            raise
        raise InvalidArgument(f"the archive cannot be unpacked: {error.strerror}: {error.filename}") from None


def unpack_files(
    archive: Path,
    directory: Path,
    keeps_kinds: bool,
    owner: tuple[int, int] | None = None,
    follow: Callable[[str], int] | None = None,
) -> None:
    """Unpack a tar archive, plain or compressed, over existing files. Whiteouts have no special meaning here.

    Args:
        archive: the archive.
        directory: the target directory.
        keeps_kinds: don't replace a directory with a file, or a file with a directory.
        owner: uid and gid of all files; None for those in the archive.
        follow: opens a path below `directory` that is a symbolic link to a directory; None resolves it in `directory`.

    Raises:
        InvalidArgument: the archive is broken, leads outside the directory, or would replace a different kind of file.
    """
    try:
        with open_plain(archive) as stream:
            _Unpacker(directory, keeps_kinds, is_layer=False, owner=owner, follow=follow).unpack(stream)
    except _BROKEN as error:
        raise InvalidArgument(f"the body is not a complete tar archive: {error}") from None


def unpack_whole(stream: BinaryIO, directory: Path, on_member: Callable[[tarfile.TarInfo], None]) -> None:
    """Like `unpack_files` for a plain stream, which must have the mark of its end and nothing but zeros after it."""
    try:
        _Unpacker(directory, is_layer=False).unpack_whole(stream, on_member)
    except _BROKEN as error:
        raise InvalidArgument(f"the source is not a complete tar archive: {error}") from None


class _Unpacker:
    def __init__(
        self,
        directory: Path,
        keeps_kinds: bool = False,
        is_layer: bool = True,
        owner: tuple[int, int] | None = None,
        follow: Callable[[str], int] | None = None,
    ) -> None:
        self._is_in_use = follow is not None
        self._owner = owner
        self._is_layer = is_layer
        self._keeps_kinds = keeps_kinds
        self._paths = LayerPaths(directory, follow)
        # the last member's directory: its path in the archive, its descriptor, and its path without links
        self._parent: tuple[list[str] | None, int, list[str]] = ([], os.dup(self._paths.root), [])
        self._size = 0
        self._remembered_bytes = 0
        self._file: BinaryIO | None = None
        self._directory_times: list[tuple[list[str], float]] = []

    def unpack(self, stream: BinaryIO, is_seekable: bool = False) -> tuple[int, frozenset[str]]:
        """Unpack an archive; return the size of its files, and the directories that it only implies.

        A file is read with seeks, so that the kernel can copy the contents of its members.
        """
        self._file = stream if is_seekable else None
        reader = ForwardReader(stream, is_seekable)
        with self._opened(cast("BinaryIO", reader), "r:", CheckedHeader) as archive:
            for member in members_of(archive, may_lack_padding=True):
                self._member(archive, member)
                if self._is_layer and not is_rootless():
                    self._make_plain_files(archive, reader)
        return self._size, frozenset(self._paths.implied)

    def _make_plain_files(self, archive: tarfile.TarFile, reader: ForwardReader) -> None:
        """Make the following files, up to the first that needs more than a new name in its directory."""
        opened, parent, whiteout = None, -1, WHITEOUT_PREFIX.encode()
        for directory, name, mode, uid, gid, modified, content in plain_files(archive, reader):
            if name in (b"", b".", b"..") or name.startswith(whiteout):
                return
            if directory != opened:
                opened, parent = directory, self._parent_of(split_name(os.fsdecode(directory + name)))
            try:
                descriptor = os.open(name, _NEW_FILE, 0o600, dir_fd=parent)
            except OSError:
                return
            try:
                written = 0
                while written < len(content):
                    written += os.write(descriptor, content[written:])
                os.fchown(descriptor, uid, gid)
                os.fchmod(descriptor, stat.S_IMODE(mode))
                os.utime(descriptor, (modified, modified))
            finally:
                os.close(descriptor)
            self._size += written

    def unpack_whole(self, stream: BinaryIO, on_member: Callable[[tarfile.TarInfo], None]) -> None:
        with self._opened(stream, "r|", RequiredHeader) as archive:
            for member in members_of(archive):
                on_member(member)
                self._member(archive, member)
            while rest := cast("IO[bytes]", archive.fileobj).read(_COPY_BYTES):
                if rest.strip(b"\0"):
                    raise tarfile.ReadError("data follows its end")

    @contextlib.contextmanager
    def _opened(
        self, stream: BinaryIO, mode: Literal["r:", "r|"], header: type[CheckedHeader]
    ) -> Iterator[tarfile.TarFile]:
        try:
            with tarfile.open(fileobj=stream, mode=mode, errorlevel=2, bufsize=_COPY_BYTES, tarinfo=header) as archive:
                yield archive
            self._set_directory_times()
        finally:
            os.close(self._parent[1])
            self._paths.close()

    def _set_directory_times(self) -> None:
        for parts, modified in reversed(self._directory_times):
            # a later member may have replaced it
            with contextlib.suppress(FileNotFoundError, InvalidArgument), self._paths.opened(parts) as (descriptor, _):
                os.utime(descriptor, (modified, modified))
        self._directory_times.clear()
        self._remembered_bytes = 0

    def _note_directory(self, name: str, modified: float) -> None:
        parts = [*self._parent[2], name]
        path = "/".join(parts)
        self._paths.implied.discard(path)
        self._directory_times.append((parts, modified))
        self._remembered_bytes += len(path) + _BYTES_PER_NAME * (len(parts) + 1)

    def _parent_of(self, parts: list[str]) -> int:
        """Return a descriptor of the parent directory.

        The last one is cached, since members of a directory are adjacent.
        """
        if self._parent[0] != parts[:-1]:
            with self._paths.opened(parts[:-1], create=True) as (descriptor, reached):
                earlier = self._parent[1]
                self._parent = (parts[:-1], os.dup(descriptor), reached)
                os.close(earlier)
        return self._parent[1]

    def _member(self, archive: tarfile.TarFile, member: tarfile.TarInfo) -> None:
        if self._remembered_bytes > _MAX_REMEMBERED_BYTES:
            self._set_directory_times()
        if self._owner is not None:
            member.uid, member.gid = self._owner
        if "\0" in member.linkname or any("\0" in key for key in member.pax_headers) or math.isnan(member.mtime):
            raise InvalidArgument(f"the archive has {member.name!r} with an invalid link target, attribute or time")
        parts = split_name(member.name)
        if not parts:
            if member.isdir():
                os.fchmod(self._paths.root, stat.S_IMODE(member.mode))
                os.chown(self._paths.root, *mapped_owner(member.uid, member.gid))
            return
        parent, name = self._parent_of(parts), parts[-1]
        if self._is_layer and name == OPAQUE_NAME:
            os.setxattr(f"/proc/self/fd/{parent}", OPAQUE_ATTRIBUTE, b"y")
            return
        if self._is_layer and name.startswith(WHITEOUT_PREFIX):
            hidden = name.removeprefix(WHITEOUT_PREFIX)
            if hidden in {"", ".", ".."}:
                raise InvalidArgument(f"invalid whiteout {member.name!r} in the layer")
            if not hidden.startswith(WHITEOUT_PREFIX):
                self._clear(parent, hidden)
                os.mknod(hidden, stat.S_IFCHR, 0, dir_fd=parent)
            return
        # only the real root may make devices
        if not ((member.ischr() or member.isblk()) and is_rootless()):
            self._make(archive, member, parent, name)

    def _make(self, archive: tarfile.TarFile, member: tarfile.TarInfo, parent: int, name: str) -> None:
        if self._keeps_kinds:
            _refuse_other_kind(member, parent, name)
        if member.isdir():
            self._make_directory(parent, name)
            self._note_directory(name, member.mtime)
        elif not member.isfile():
            self._clear(parent, name)
        if member.isfile():
            self._make_file(archive, member, parent, name)
        elif member.issym():
            os.symlink(member.linkname, name, dir_fd=parent)
        elif member.islnk():
            self._make_link(member, parent, name)
            return  # owner, mode and attributes belong to the link's target
        elif member.ischr() or member.isblk():
            kind = stat.S_IFCHR if member.ischr() else stat.S_IFBLK
            os.mknod(
                name, kind | stat.S_IMODE(member.mode), os.makedev(member.devmajor, member.devminor), dir_fd=parent
            )
        elif member.isfifo():
            os.mkfifo(name, stat.S_IMODE(member.mode), dir_fd=parent)
        elif not member.isdir():
            raise InvalidArgument(f"the archive has {member.name!r} of a type {member.type!r} that is not supported")
        self._set_attributes(member, parent, name)

    def _make_directory(self, parent: int, name: str) -> None:
        try:
            os.mkdir(name, 0o755, dir_fd=parent)
        except FileExistsError:
            if not stat.S_ISDIR(os.stat(name, dir_fd=parent, follow_symlinks=False).st_mode):
                self._clear(parent, name)
                os.mkdir(name, 0o755, dir_fd=parent)

    def _clear(self, parent: int, name: str) -> None:
        """Remove what an earlier member of the same name left."""
        try:
            found = os.stat(name, dir_fd=parent, follow_symlinks=False)
        except FileNotFoundError:
            return
        # the way to the cached directory may have led through it
        self._parent = (None, *self._parent[1:])
        if not stat.S_ISDIR(found.st_mode):
            os.unlink(name, dir_fd=parent)
        elif self._is_in_use:
            os.rmdir(name, dir_fd=parent)
        else:
            remove_tree(Path(f"/proc/self/fd/{parent}/{name}"))

    def _make_file(self, archive: tarfile.TarFile, member: tarfile.TarInfo, parent: int, name: str) -> None:
        source = archive.extractfile(member)
        assert source is not None
        try:
            descriptor = os.open(name, _NEW_FILE, 0o600, dir_fd=parent)
        except FileExistsError:
            self._clear(parent, name)
            descriptor = os.open(name, _NEW_FILE, 0o600, dir_fd=parent)
        with os.fdopen(descriptor, "wb") as file:
            if member.issparse():
                _write_sparse(member, cast("IO[bytes]", archive.fileobj), file)
            elif self._file is not None:
                self._copy(member, self._file.fileno(), file.fileno())
            else:
                while data := source.read(_COPY_BYTES):
                    file.write(data)
        self._size += member.size

    @staticmethod
    def _copy(member: tarfile.TarInfo, source: int, target: int) -> None:
        offset, end = member.offset_data, member.offset_data + member.size
        while offset < end:
            sent = os.sendfile(target, source, offset, min(end - offset, _MAX_SENT_BYTES))
            if not sent:
                raise tarfile.ReadError("unexpected end of data")
            if sent == _MAX_SENT_BYTES:
                syscalls.begin_writing(target, offset - member.offset_data, sent)
            offset += sent

    def _make_link(self, member: tarfile.TarInfo, parent: int, name: str) -> None:
        target = split_name(member.linkname)
        if not target:
            raise InvalidArgument(f"the archive links {member.name!r} to nothing")
        try:
            with self._paths.opened(target[:-1]) as (descriptor, _):
                os.link(target[-1], name, src_dir_fd=descriptor, dst_dir_fd=parent, follow_symlinks=False)
        except FileNotFoundError:
            raise InvalidArgument(
                f"the archive links {member.name!r} to {member.linkname!r}, which it does not hold"
            ) from None

    @staticmethod
    def _set_attributes(member: tarfile.TarInfo, parent: int, name: str) -> None:
        os.chown(name, *mapped_owner(member.uid, member.gid), dir_fd=parent, follow_symlinks=False)
        if not member.issym():
            # after changing the owner, which clears the set-id bits
            _set_mode(parent, name, stat.S_IMODE(member.mode))
        for key, value in member.pax_headers.items():
            if key.startswith(_XATTR_PREFIX):
                attribute = key.removeprefix(_XATTR_PREFIX)
                if attribute.startswith(overlay_prefix()):
                    continue  # layers must not control overlayfs through its own attributes
                with contextlib.suppress(OSError):
                    content = value.encode("utf-8", "surrogateescape")
                    os.setxattr(f"/proc/self/fd/{parent}/{name}", attribute, content, follow_symlinks=False)
        if not member.isdir():
            os.utime(name, (member.mtime, member.mtime), dir_fd=parent, follow_symlinks=False)


def _write_sparse(member: tarfile.TarInfo, source: IO[bytes], file: IO[bytes]) -> None:
    """Write the data of a sparse file and leave its holes: a header can announce any size for them."""
    file.truncate(member.size)
    # the archive has the pieces of data one after the other
    source.seek(member.offset_data)
    end = 0
    for offset, size in cast("list[tuple[int, int]]", member.sparse):
        if not size:
            continue
        if not end <= offset < offset + size <= member.size:
            raise InvalidArgument(f"the archive has the sparse file {member.name!r} with an invalid map")
        end = offset + size
        file.seek(offset)
        while left := end - file.tell():
            if not file.write(source.read(min(_COPY_BYTES, left))):
                raise tarfile.ReadError("unexpected end of data")


def _set_mode(parent: int, name: str, mode: int) -> None:
    """Like chmod, which would follow a link to a file of the host if a running container put one there just now."""
    descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
    try:
        if not stat.S_ISLNK(os.fstat(descriptor).st_mode):
            Path(f"/proc/self/fd/{descriptor}").chmod(mode)
    finally:
        os.close(descriptor)


def _refuse_other_kind(member: tarfile.TarInfo, parent: int, name: str) -> None:
    try:
        is_directory = stat.S_ISDIR(os.stat(name, dir_fd=parent, follow_symlinks=False).st_mode)
    except FileNotFoundError:
        return
    if is_directory != member.isdir():
        words = ("non-directory", "directory") if member.isdir() else ("directory", "non-directory")
        raise InvalidArgument(f"cannot overwrite {words[0]} {member.name!r} with {words[1]}")
