"""Lets the ledgers of a folder, and of the mounts inside it, travel beside its data in moves and backups.

Without its ledger, a folder that has moved would seem to have only files of its service. The next change of one of them
in the project would then be a conflict.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

import msgspec

from shoal.core.project_files.merging import Ledger
from shoal.engine.project_files.filled_mount import FilledMount, ledger_directory, ledger_name
from shoal.model.base import Struct, replace

# in the directory of a copy, beside its data
LEDGERS = "ledgers"
# among the ledgers of a backup: the folder's path, since it may be restored to another
_FOLDER_FILE = "folder"
_LEDGER_NAMES = "[0-9a-f]" * 64


class _Heading(Struct):
    """The part of a ledger that says whose it is."""

    source: str = ""


class CarriedLedgers:
    """All methods raise OSError. `copy` is the directory of a copy of `folder`."""

    def __init__(self, data_root: Path) -> None:
        self._data_root = data_root
        self.directory = ledger_directory(data_root)

    def names_for(self, folder: str) -> list[str]:
        """Return the files in `directory` that belong to a copy of this folder."""
        found = _ledgers_within(self.directory, folder)
        return [file.name for file, source in found if self._mount(source).has_valid_ledger()]

    def unchanged_files(self) -> tuple[str, ...]:
        """Return the single files that another node could take from their project again."""
        found = []
        for _, source in _ledgers_within(self.directory, "/"):
            with suppress(OSError):
                if self._mount(source).is_unchanged_file():
                    found.append(source)
        return tuple(sorted(found))

    def pack(self, folder: str, copy: Path) -> None:
        if names := self.names_for(folder):
            (copy / LEDGERS).mkdir()
            (copy / LEDGERS / _FOLDER_FILE).write_bytes(folder.encode())
            for name in names:
                shutil.copyfile(self.directory / name, copy / LEDGERS / name)

    def drop_outdated(self, copy: Path) -> None:
        """Remove the packed ledgers of mounts that were filled since: the copy may have files of two releases."""
        for file in list((copy / LEDGERS).glob(_LEDGER_NAMES)):
            if file.read_bytes() != (self.directory / file.name).read_bytes():
                file.unlink()

    def adopt(self, folder: str, copy: Path) -> None:
        """Take the ledgers of a copy whose data has just become this folder."""
        folder_file = copy / LEDGERS / _FOLDER_FILE
        earlier_folder = folder_file.read_bytes().decode(errors="replace") if folder_file.is_file() else folder
        for file, earlier_source in _ledgers_within(copy / LEDGERS, earlier_folder):
            source = PurePosixPath(folder) / PurePosixPath(earlier_source).relative_to(earlier_folder)
            with suppress(msgspec.DecodeError):
                self._mount(str(source)).adopt(msgspec.msgpack.decode(file.read_bytes(), type=Ledger))

    def _mount(self, source: str) -> FilledMount:
        return FilledMount(self._data_root, source, "")


def predate_ledgers(copy: Path) -> None:
    """Let the project's files in a copy for another stack count as older than any of its releases."""
    for file in (copy / LEDGERS).glob(_LEDGER_NAMES):
        if file.is_symlink():
            continue
        with suppress(msgspec.DecodeError):
            ledger = msgspec.msgpack.decode(file.read_bytes(), type=Ledger)
            file.write_bytes(msgspec.msgpack.encode(replace(ledger, created_at_ns=0)))


def _ledgers_within(directory: Path, folder: str) -> Iterator[tuple[Path, str]]:
    """Yield the ledgers of a folder and of the mounts inside it, each with its source."""
    for file in sorted(directory.glob(_LEDGER_NAMES)):
        if file.name == ledger_name(folder):
            yield file, folder
            continue
        source = _source_of(file)
        if source.is_relative_to(folder) and ".." not in source.parts:
            yield file, str(source)


def _source_of(file: Path) -> PurePosixPath:
    try:
        return PurePosixPath(msgspec.msgpack.decode(file.read_bytes(), type=_Heading).source)
    except msgspec.DecodeError:
        return PurePosixPath()
