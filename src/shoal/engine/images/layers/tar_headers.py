"""Limits for the headers of untrusted tar archives. Python's `tarfile` reads and keeps whatever a header announces.

Pass `CheckedHeader` as `tarinfo` when opening an archive, and go through it with `members_of`.
"""

from __future__ import annotations

import re
import tarfile
from collections.abc import Iterator
from typing import Any, Self

from shoal.errors import InvalidArgument

# for all headers of one entry: long names, extended attributes, the map of a sparse file
MAX_HEADER_BYTES = 1 << 20
MAX_HEADERS_PER_ENTRY = 16
# global records are applied to every later entry
MAX_GLOBAL_RECORDS = 64
# Before Python 3.11.10, the time to search a header is quadratic in the length of a number. Names are shorter.
_LONG_NUMBER = re.compile(rb"(?<!\d)\d{256}")
_IMPOSSIBLE_BYTES = 1 << 62
_SKIPPED_BYTES = 1 << 20
_RECORD_LENGTH = re.compile(rb"(\d{1,20}) ")
_PAX_TYPES = (tarfile.XHDTYPE, tarfile.XGLTYPE, tarfile.SOLARIS_XHDTYPE)
_EXTENDING_TYPES = (*_PAX_TYPES, tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK, tarfile.GNUTYPE_SPARSE)


def _invalid(reason: str) -> InvalidArgument:
    return InvalidArgument(f"invalid tar header: {reason}; create the archive again")


class _HeaderReader:
    """Takes the place of an archive's file while the headers of one entry are read."""

    def __init__(self, source: Any) -> None:
        self._source = source
        self.headers = 0
        self.expects_records = False
        self._bytes_left = MAX_HEADER_BYTES

    def tell(self) -> int:
        return int(self._source.tell())

    def read(self, count: int) -> bytes:
        self._bytes_left -= count
        if self._bytes_left < 0:
            raise _invalid(f"the name and attributes of an entry exceed {MAX_HEADER_BYTES >> 20} MiB")
        data: bytes = self._source.read(count)
        if self.expects_records:
            self.expects_records = False
            _check_records(data)
        return data


def _check_records(data: bytes) -> None:
    """Require that the records of a PAX header don't overlap: `LENGTH KEY=VALUE` and a line end."""
    if _LONG_NUMBER.search(data):
        raise _invalid("a number is too long")
    position = 0
    while length := _RECORD_LENGTH.match(data, position):
        position += int(length[1])
        record = data[length.end() : position]
        if record.find(b"=") < 1 or not record.endswith(b"\n"):
            raise _invalid("a record is malformed")


class CheckedHeader(tarfile.TarInfo):
    """An entry whose headers are within the limits. Reading one raises InvalidArgument otherwise."""

    __slots__ = ()

    @classmethod
    def fromtarfile(cls, archive: Any) -> Self:
        try:
            return super().fromtarfile(archive)
        except tarfile.InvalidHeaderError as error:  # type: ignore[attr-defined]
            if not archive.offset:
                raise
            # `tarfile` would take it for the end of the archive, and leave out all further files
            raise _invalid(str(error)) from None

    # `tarfile` names this method as the one for subclasses to override
    def _proc_member(self, archive: Any) -> tarfile.TarInfo:
        _check_size(self)
        process = super()._proc_member  # type: ignore[misc]
        if self.type not in _EXTENDING_TYPES:
            member: tarfile.TarInfo = process(archive)
            return member
        before = archive.fileobj
        archive.fileobj = reader = before if isinstance(before, _HeaderReader) else _HeaderReader(before)
        reader.headers += 1
        reader.expects_records = self.type in _PAX_TYPES
        try:
            if reader.headers > MAX_HEADERS_PER_ENTRY:
                raise _invalid(f"an entry has more than {MAX_HEADERS_PER_ENTRY} headers")
            member = process(archive)
        except (ValueError, IndexError):
            raise _invalid("it is malformed or truncated") from None
        finally:
            archive.fileobj = before
        _check_size(member)
        if self.type == tarfile.XGLTYPE:
            _check_global_records(archive.pax_headers)
        return member


class RequiredHeader(CheckedHeader):
    """For archives that must have their end mark. `tarfile` takes one that breaks between two entries for complete."""

    __slots__ = ()

    @classmethod
    def fromtarfile(cls, archive: Any) -> Self:
        try:
            return super().fromtarfile(archive)
        except (tarfile.EmptyHeaderError, tarfile.TruncatedHeaderError):  # type: ignore[attr-defined]
            raise tarfile.ReadError("unexpected end of data") from None


def _check_size(member: tarfile.TarInfo) -> None:
    if member.size < 0:
        raise _invalid("a size is negative")
    if member.size >= _IMPOSSIBLE_BYTES:
        raise _invalid("a size is larger than any file")


def _check_global_records(records: dict[str, str]) -> None:
    if len(records) > MAX_GLOBAL_RECORDS or sum(map(len, (*records, *records.values()))) > MAX_HEADER_BYTES:
        raise _invalid(f"there are more than {MAX_GLOBAL_RECORDS} global records, or they are too long")


def members_of(archive: tarfile.TarFile, may_lack_padding: bool = False) -> Iterator[tarfile.TarInfo]:
    """Yield the entries of an archive, which forgets them: it can have millions.

    With `may_lack_padding` it may end right after the data of an entry, as Go allows; the caller reads all the data.
    """
    while True:
        try:
            member = archive.next()
        except tarfile.ReadError as error:
            if may_lack_padding and str(error) == "unexpected end of data":
                return
            raise
        if member is None:
            return
        yield member
        archive.members.clear()  # type: ignore[attr-defined]
        _skip_unread_data(archive)


def _skip_unread_data(archive: Any) -> None:
    """In a stream, `tarfile` would go on skipping after its end, for as long as a header says."""
    while (left := archive.offset - archive.fileobj.tell() - tarfile.BLOCKSIZE) > 0:
        if not archive.fileobj.read(min(left, _SKIPPED_BYTES)):
            raise tarfile.ReadError("unexpected end of data")
