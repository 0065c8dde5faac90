"""Snapshot files: encrypted chunks, each with its length in front, written under a temporary name and renamed."""

from __future__ import annotations

import os
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO

from shoal.lib.files import make_private_directory
from shoal.raft.sealing import DecryptionFailed, Sealer

LENGTH = struct.Struct(">I")
SUFFIX = ".snapshot"
# Marks the last chunk, so that a truncated file isn't taken for a shorter snapshot.
END_MARK = b"end"


class SnapshotFiles:
    """The folder `raft/snapshots`."""

    def __init__(self, folder: Path, sealer: Sealer) -> None:
        self._folder = folder
        self._sealer = sealer
        make_private_directory(folder)
        for leftover in folder.glob("*.new"):
            leftover.unlink()

    def path(self, index: int) -> Path:
        """Return the file of the snapshot up to `index`."""
        return self._folder / f"{index:020d}{SUFFIX}"

    def begin(self, index: int, name: str = "own") -> SnapshotWriter:
        """Return a writer for a new file; `name` makes its temporary name unique. Its `open` creates the file."""
        return SnapshotWriter(self.path(index), self._sealer, index, name)

    def read(self, index: int) -> Iterator[bytes]:
        """Yield the chunks of a snapshot. Raises DecryptionFailed, FileNotFoundError."""
        with self.path(index).open("rb") as file:
            number = 0
            while True:
                head = file.read(LENGTH.size)
                if len(head) < LENGTH.size:
                    raise DecryptionFailed(f"{self.path(index)} is truncated")
                sealed = file.read(LENGTH.unpack(head)[0])
                try:
                    chunk = self._sealer.open(sealed, _associated_data(index, number))
                except DecryptionFailed:
                    self._sealer.open(sealed, _end_associated_data(index, number))
                    return
                yield chunk
                number += 1

    def reencrypt(self) -> None:
        """Rewrite every file with the sealer's current key."""
        for path in sorted(self._folder.glob(f"*{SUFFIX}")):
            index = int(path.stem)
            writer = self.begin(index, "anew")
            try:
                writer.open()
                for chunk in self.read(index):
                    writer.write(chunk)
                writer.finish()
            except BaseException:
                writer.abandon()
                raise

    def remove_before(self, index: int, kept: int) -> None:
        """Remove files older than that of `index`, except for the newest `kept`."""
        older = sorted(path for path in self._folder.glob(f"*{SUFFIX}") if path < self.path(index))
        for path in older[: len(older) - kept] if kept else older:
            path.unlink()


class SnapshotWriter:
    """A snapshot file being written."""

    def __init__(self, path: Path, sealer: Sealer, index: int, name: str) -> None:
        self._path = path
        self._temporary = path.with_suffix(f".{name}.new")
        self._sealer = sealer
        self._index = index
        self._number = 0
        self._file: BinaryIO | None = None

    def open(self) -> None:
        """Create the file."""
        self._file = self._temporary.open("wb")

    def write(self, chunk: bytes) -> None:
        """Append a chunk."""
        self._put(self._sealer.seal(chunk, _associated_data(self._index, self._number)))
        self._number += 1

    def finish(self) -> None:
        """Complete the file. It is durable when this returns."""
        self._put(self._sealer.seal(b"", _end_associated_data(self._index, self._number)))
        assert self._file is not None, "the writer was opened"
        self._file.flush()
        os.fsync(self._file.fileno())
        self._file.close()
        self._temporary.rename(self._path)
        folder = os.open(self._path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)

    def abandon(self) -> None:
        """Remove the partial file."""
        if self._file is not None:
            self._file.close()
        self._temporary.unlink(missing_ok=True)

    def _put(self, sealed: bytes) -> None:
        assert self._file is not None, "the writer was opened"
        self._file.write(LENGTH.pack(len(sealed)) + sealed)


def _associated_data(index: int, number: int) -> bytes:
    return struct.pack(">QQ", index, number)


def _end_associated_data(index: int, number: int) -> bytes:
    return _associated_data(index, number) + END_MARK
