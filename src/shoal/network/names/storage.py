"""What the resolver keeps in EXEC/resolver, so that the next one can serve without a daemon.

Files are renamed into place but not synced, because what they describe does not survive a reboot either. Networks are
written a moment after a change, so that many changes cost one write; if that is lost, the daemon sends them again.
"""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import TypeVar
from urllib.parse import quote

import msgspec
import structlog

from shoal.lib.files import make_private_directory, write_atomically
from shoal.model.base import Struct
from shoal.model.netstate import OverlayUpdate
from shoal.network.names.messages import ContainerRecord
from shoal.network.names.table import NetworkTable

_log = structlog.get_logger(__name__)

WRITE_AFTER_SECONDS = 0.05
# writing large networks takes one part in so many of the time
WRITE_SHARE = 20

RecordType = TypeVar("RecordType", bound=Struct)


class ResolverStorage:
    """The files of networks and containers."""

    def __init__(self, directory: Path) -> None:
        self._networks = directory / "networks"
        self._containers = directory / "containers"
        for path in (self._networks, self._containers):
            make_private_directory(path)
        self._changed: dict[str, NetworkTable] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._seconds_of_last = 0.0

    def read_networks(self) -> list[OverlayUpdate]:
        """Return all networks, as complete updates."""
        return _read_all(self._networks, OverlayUpdate)

    def read_containers(self) -> list[ContainerRecord]:
        """Return all containers."""
        return _read_all(self._containers, ContainerRecord)

    def keep_network(self, table: NetworkTable) -> None:
        """Write a network soon."""
        self._changed[table.overlay.network_id] = table
        if self._timer is None:
            delay = max(WRITE_AFTER_SECONDS, WRITE_SHARE * self._seconds_of_last)
            self._timer = asyncio.get_running_loop().call_later(delay, self.flush)

    def flush(self) -> None:
        """Write everything that is waiting."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        loop = asyncio.get_running_loop()
        begin = loop.time()
        for network_id, table in self._changed.items():
            _write(self._networks / _file_name(network_id), table.complete_update())
        self._changed.clear()
        self._seconds_of_last = loop.time() - begin

    def forget_network(self, network_id: str) -> None:
        """Delete a network."""
        self._changed.pop(network_id, None)
        (self._networks / _file_name(network_id)).unlink(missing_ok=True)

    def keep_container(self, record: ContainerRecord) -> None:
        """Write a container now."""
        _write(self._containers / _file_name(record.container.task_id), record)

    def forget_container(self, task_id: str) -> None:
        """Delete a container."""
        (self._containers / _file_name(task_id)).unlink(missing_ok=True)


def _file_name(key: str) -> str:
    return f"{quote(key, safe='')}.msgpack"


def _write(path: Path, record: Struct) -> None:
    write_atomically(path, msgspec.msgpack.encode(record), sync=False)


def _read_all(directory: Path, kind: type[RecordType]) -> list[RecordType]:
    found = []
    for path in sorted(directory.glob("*.msgpack")):
        try:
            found.append(msgspec.msgpack.decode(path.read_bytes(), type=kind))
        except msgspec.MsgspecError as error:
            _log.warning("skipping an unreadable record of the resolver", path=str(path), reason=str(error))
            with contextlib.suppress(OSError):
                path.unlink()
    return found
