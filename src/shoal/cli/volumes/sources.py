"""Reads the source of an import as a tar archive: a directory, a file, standard input, or a directory on a server."""

from __future__ import annotations

import contextlib
import itertools
import os
import stat
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from shoal.client.login_shell import PLAIN_SESSION, login_command, without_greeting
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.user_files import check_depth

READ_BYTES = 256 << 10
_TYPES = {
    stat.S_IFREG: tarfile.REGTYPE, stat.S_IFDIR: tarfile.DIRTYPE, stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE, stat.S_IFCHR: tarfile.CHRTYPE, stat.S_IFBLK: tarfile.BLKTYPE,
}  # fmt: skip
_STILL_WRITTEN = "has changed while it was read: stop the programs that write to it, as with `docker compose stop`"


class Source(NamedTuple):
    """Reading `chunks` raises OSError, ShoalError. `size_bytes` is 0 if it is unknown."""

    chunks: Iterator[bytes]
    size_bytes: int = 0


def open_source(text: str) -> Source:
    """Raises InvalidArgument, OSError."""
    path, (host, _, remote_path) = Path(text), text.partition(":")
    if text == "-":
        if sys.stdin.isatty():
            raise InvalidArgument("name a directory or a tar archive, or pipe an archive into this command")
        return Source(_chunks_of(sys.stdin.fileno()))
    if text and path.is_dir():
        size_bytes, fingerprint = _survey(path)
        return Source(_from_directory(path.resolve(), fingerprint), size_bytes)
    if text and path.exists():
        return Source(_from_file(path), path.stat().st_size)
    if not remote_path or "/" in host or not host or path.drive:
        raise InvalidArgument(f'"{text}" doesn\'t exist: name a directory, a tar archive, HOST:DIRECTORY or -')
    return Source(_from_server(host, remote_path))


def _chunks_of(descriptor: int) -> Iterator[bytes]:
    return iter(partial(os.read, descriptor, READ_BYTES), b"")


def _from_file(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        yield from _chunks_of(file.fileno())


def _from_server(host: str, directory: str) -> Iterator[bytes]:
    """Unlike with a pipe, an archive from which tar has left out files is noticed."""
    tar = ["tar", "-C", directory.removeprefix("~/"), "--numeric-owner", "--sparse", "--xattrs", "-cf", "-", "."]
    command = ["ssh", *PLAIN_SESSION, "--", host, login_command(tar, is_marked=True)]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as ssh:
        assert ssh.stdout is not None
        yield from without_greeting(_chunks_of(ssh.stdout.fileno()))
    if ssh.returncode:
        reason = (
            _STILL_WRITTEN if ssh.returncode == 1 else "can't be read completely: check the path, and log in as root"
        )
        raise ShoalError(f"{host}:{directory} {reason}")


def _walk(root: Path, prefix: str = "") -> Iterator[Path]:
    check_depth(root, prefix)
    with os.scandir(root / prefix) as entries:
        for entry in entries:
            yield Path(entry.path)
            if entry.is_dir(follow_symlinks=False):
                yield from _walk(root, f"{prefix}{entry.name}/")


def _survey(root: Path) -> tuple[int, int]:
    """Return about the size of a directory's archive, and a number that changes when any of its files does."""
    size_bytes = fingerprint = 0
    for path in _walk(root):
        found = path.lstat()
        size_bytes += tarfile.BLOCKSIZE + found.st_size
        fingerprint += hash((path.name, found.st_size, found.st_mtime_ns, found.st_ctime_ns))
    return size_bytes, fingerprint


def _from_directory(root: Path, fingerprint: int) -> Iterator[bytes]:
    linked: dict[tuple[int, int], str] = {}
    for path in itertools.chain([root], _walk(root)):
        if (member := _member(path, path.relative_to(root).as_posix(), linked)) is not None:
            yield member.tobuf(tarfile.PAX_FORMAT)
            yield from _content(path, member.size) if member.size else ()
    if _survey(root)[1] != fingerprint:
        raise ShoalError(f"{root} {_STILL_WRITTEN}")
    yield bytes(2 * tarfile.BLOCKSIZE)


def _member(path: Path, name: str, linked: dict[tuple[int, int], str]) -> tarfile.TarInfo | None:
    """Return None for a socket, which its program creates again. `linked`: the first name of each hard link."""
    found, member = path.lstat(), tarfile.TarInfo(name)
    if stat.S_ISSOCK(found.st_mode):
        return None
    member.type, member.mode = _TYPES[stat.S_IFMT(found.st_mode)], stat.S_IMODE(found.st_mode)
    member.uid, member.gid, member.mtime = found.st_uid, found.st_gid, found.st_mtime
    if member.issym():
        member.linkname = os.readlink(path)  # noqa: PTH115 - Path would tidy up the target
    elif member.isdev():
        member.devmajor, member.devminor = os.major(found.st_rdev), os.minor(found.st_rdev)
    elif member.isfile() and found.st_nlink > 1 and linked.setdefault((found.st_dev, found.st_ino), name) != name:
        member.type, member.linkname = tarfile.LNKTYPE, linked[found.st_dev, found.st_ino]
    else:
        member.size = found.st_size if member.isfile() else 0
        member.pax_headers = dict(_attributes(path))
    return member


def _attributes(path: Path) -> Iterator[tuple[str, str]]:
    # some filesystems have none
    with contextlib.suppress(OSError):
        for name in os.listxattr(path) if sys.platform == "linux" else ():
            yield f"SCHILY.xattr.{name}", os.getxattr(path, name).decode("utf-8", "surrogateescape")


def _content(path: Path, size_bytes: int) -> Iterator[bytes]:
    with path.open("rb") as file:
        while left := size_bytes - file.tell():
            if not (data := file.read(min(left, READ_BYTES))):
                raise ShoalError(f"{path} {_STILL_WRITTEN}")
            yield data
    yield bytes(-size_bytes % tarfile.BLOCKSIZE)
