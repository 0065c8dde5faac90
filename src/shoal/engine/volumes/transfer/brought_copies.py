"""Remembers which data a copy from another stack has brought, so that nightly copies don't fill the disk. Blocking.

If a note is missing or outdated, replaced data is only kept longer.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

import msgspec

from shoal.engine.volumes.transfer.folders import copy_name
from shoal.engine.volumes.transfer.staging import StagingArea
from shoal.lib.files import write_atomically
from shoal.model.base import Struct


class _Note(Struct):
    """`replaced`: where the data is that this move has replaced, if an earlier copy had brought that."""

    move_id: str = ""
    replaced: str = ""


class BroughtCopies:
    def __init__(self, staging_area: StagingArea) -> None:
        self._staging_area = staging_area

    def last_move_id(self, name: str) -> str:
        return self._note(name).move_id

    def note(self, name: str, move_id: str, replaced: Path | None) -> None:
        with contextlib.suppress(OSError):
            write_atomically(
                self._file(name), msgspec.json.encode(_Note(move_id=move_id, replaced=str(replaced or "")))
            )

    def remove_replaced(self, name: str) -> None:
        """Raises OSError."""
        if replaced := self._note(name).replaced:
            self._staging_area.pool.delete(Path(replaced))
            self._staging_area.remove(Path(replaced))
            if Path(replaced).is_relative_to(self._staging_area.root):
                with contextlib.suppress(OSError):
                    Path(replaced).parent.rmdir()

    def _note(self, name: str) -> _Note:
        try:
            return msgspec.json.decode(self._file(name).read_bytes(), type=_Note)
        except (OSError, msgspec.DecodeError):
            return _Note()

    def _file(self, name: str) -> Path:
        return self._staging_area.part("brought") / copy_name(name)
