"""Reads a build's context as the parts of a tar archive. This decides which files leave the user's machine.

`.dockerignore` counts as it does for Docker. With `docs` and `!docs/api`, the folder `docs` is ignored, but is still
searched, and sent with nothing but `api` in it.
"""

from __future__ import annotations

import os
import stat
import tarfile
from collections.abc import Iterator
from pathlib import Path

from shoal.cli import windows
from shoal.cli.stacks.git.view import GitView, followed, link_text
from shoal.core.build.context_delta import HEADER, NEW, PIECE_BYTES, SUBDIRECTORY, Part
from shoal.core.build.ignore import IGNORE_FILE, IgnoreRules, Verdict, check_patterns, read_patterns
from shoal.errors import ShoalError
from shoal.lib.user_files import check_depth, read_user_text

_TYPES = {
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
}
_MAX_OCTAL = 8**11
_READING = os.O_RDONLY | getattr(os, "O_BINARY", 0) | getattr(os, "O_NOFOLLOW", 0)
# all that follows the checksum in the header of an ordinary file, and what it and the checksum's field add to that
_PLAIN_END = (tarfile.REGTYPE + bytes(100) + tarfile.GNU_MAGIC).ljust(356, b"\0")
_PLAIN_END_SUM = sum(_PLAIN_END) + sum(b" " * 8)


def ignore_file(context: Path, dockerfile: Path | None) -> Path | None:
    """A Dockerfile's own list goes before that of the context."""
    candidates = [context / IGNORE_FILE]
    if dockerfile is not None:
        candidates.insert(0, Path(f"{dockerfile}{IGNORE_FILE}"))
    return next(filter(os.path.lexists, candidates), None)


def read_rules(context: Path, dockerfile: Path | None) -> IgnoreRules:
    """Raises OSError, InvalidArgument."""
    if (file := ignore_file(context, dockerfile)) is None:
        return IgnoreRules(())
    text = read_user_text(followed(file), str(file))
    patterns = read_patterns(text.replace("\\", "/") if windows.IS_WINDOWS else text)
    check_patterns(str(file), patterns)
    return IgnoreRules(patterns)


def included(context: Path, rules: IgnoreRules) -> Iterator[tuple[str, os.DirEntry[str]]]:
    """Yield what the rules let pass, with its path in the context, a directory before its content. Raises OSError."""

    def below(directory: str | Path, prefix: str, parent: Verdict) -> Iterator[tuple[str, os.DirEntry[str]]]:
        check_depth(context, prefix)
        try:
            entries = sorted(os.scandir(directory), key=lambda entry: entry.name)
        except PermissionError:
            # such as the folder of a database, which is excluded for that very reason
            if parent.is_ignored:
                return
            raise
        for entry in entries:
            path = prefix + entry.name
            verdict = rules.judge(path, parent)
            is_directory = entry.is_dir(follow_symlinks=False)
            if not verdict.is_ignored:
                yield path, entry
                if is_directory:
                    yield from below(entry.path, f"{path}/", verdict)
            elif is_directory and rules.may_include_below(path):
                content = below(entry.path, f"{path}/", verdict)
                # an ignored folder is only sent if something in it is
                first = next(content, None)
                if first is not None:
                    yield from ((path, entry), first)
                    yield from content

    return below(context, "", Verdict())


def describe(view: GitView, entry: os.DirEntry[str]) -> tuple[int, int, str]:
    """Return an entry's mode, the size of its content, and its text if it is a link. Raises OSError."""
    status = entry.stat(follow_symlinks=False)
    mode = view.mode(entry.path, status)
    return mode, status.st_size if stat.S_ISREG(mode) else 0, link_text(Path(entry.path)) if stat.S_ISLNK(mode) else ""


def archive_parts(context: Path, dockerfile: bytes, rules: IgnoreRules, view: GitView) -> Iterator[Part]:
    """Raises ShoalError, also for what can't be read: an OSError would be taken for one of the connection."""
    start = (
        entry_header("Dockerfile", tarfile.REGTYPE, 0o644, len(dockerfile))
        + dockerfile
        + padding_after(len(dockerfile))
    )
    start += entry_header(IGNORE_FILE, tarfile.REGTYPE, 0o644) + entry_header(SUBDIRECTORY, tarfile.DIRTYPE, 0o755)
    yield from ((HEADER, start[at : at + PIECE_BYTES]) for at in range(0, len(start), PIECE_BYTES))
    size = 0
    try:
        for path, entry in included(context, rules):
            mode, own_size, link = describe(view, entry)
            kind = _TYPES.get(stat.S_IFMT(mode))
            if kind is None:
                continue
            # the padding of one file travels with the header of the next
            padding, size = padding_after(size), own_size
            name, modified = f"{SUBDIRECTORY}/{path}", int(entry.stat(follow_symlinks=False).st_mtime)
            yield HEADER, padding + entry_header(name, kind, stat.S_IMODE(mode), size, modified, link)
            for number, part in enumerate(content_parts(entry.path, size) if size else ()):
                if not number:
                    view.check_script(entry.path, part[1])
                yield part
    except OSError as error:
        raise ShoalError(
            f"cannot read {error.filename}: {error.strerror}; allow that, or name it in {IGNORE_FILE}"
        ) from None
    yield HEADER, padding_after(size) + bytes(2 * tarfile.BLOCKSIZE)


def content_parts(path: str, size: int) -> Iterator[Part]:
    descriptor = os.open(path, _READING)
    try:
        while size:
            piece = os.read(descriptor, min(size, PIECE_BYTES))
            if not piece:
                raise ShoalError(f"{path} changed while it was read: run the command again")
            size -= len(piece)
            yield NEW, piece
    finally:
        os.close(descriptor)


def padding_after(size: int) -> bytes:
    return bytes(-size % tarfile.BLOCKSIZE)


def entry_header(name: str, kind: bytes, mode: int, size: int = 0, modified: int = 0, link: str = "") -> bytes:
    encoded = name.encode("utf-8", "surrogateescape")
    is_short = len(encoded) <= tarfile.LENGTH_NAME and size < _MAX_OCTAL and 0 <= modified < _MAX_OCTAL
    if kind == tarfile.REGTYPE and is_short:
        # `tarfile` takes longer for a header than it takes to read a small file
        numbers = b"%07o\0%07o\0%07o\0%011o\0%011o\0" % (mode, 0, 0, size, modified)
        checksum = b"%06o\0 " % (sum(encoded) + sum(numbers) + _PLAIN_END_SUM)
        return encoded.ljust(tarfile.LENGTH_NAME, b"\0") + numbers + checksum + _PLAIN_END
    header = tarfile.TarInfo(name)
    header.type, header.mode, header.size, header.mtime, header.linkname = kind, mode, size, modified, link
    return header.tobuf(tarfile.GNU_FORMAT, "utf-8")
