"""The containers of this node that use a volume, and whether its files can be copied."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Collection, Iterator
from pathlib import Path

from shoal.core.containers.volume import data_of
from shoal.core.services.data_sources import bound_folder, is_folder, uses_directly
from shoal.engine.pool_places import foreign_mounts_below
from shoal.engine.protocol import Engine
from shoal.errors import Conflict, NotFound
from shoal.language.host_paths import is_data_folder
from shoal.model.base import replace
from shoal.model.containers.container import TASK_ID_LABEL, Container, RunStatus
from shoal.model.containers.volume import Volume


def plain_volume(engine: Engine, name: str) -> Volume:
    """Return a volume that is just a directory on this node, or a folder or file as one. Raises NotFound, Conflict."""
    if is_folder(name):
        if not Path(name).is_dir() and not Path(name).is_file():
            raise NotFound(f"{socket.gethostname()} has no folder {name}")
        return Volume(name=name, mountpoint=str(Path(name).resolve()))
    volume = next((each for each in engine.volumes.local() if each.name == name), None)
    if volume is None:
        raise NotFound(f"{socket.gethostname()} has no volume {name}")
    if volume.options or foreign_mounts_below(Path(volume.mountpoint).parent.resolve()):
        raise Conflict(
            f"volume {name} on {socket.gethostname()} is mounted from elsewhere, so its data is not Shoal's to move, "
            "back up or replace"
        )
    return volume


def folder_of(engine: Engine, name: str) -> str:
    """Return a folder's own path, or that of the folder which a volume shows; nothing for any other volume."""
    if is_folder(name):
        return name
    folder = next((bound_folder(each.options) for each in engine.volumes.local() if each.name == name), "")
    return folder if is_data_folder(folder) else ""


def saved_volume(engine: Engine, name: str) -> Volume:
    """Like `plain_volume`, and also for a volume that shows a folder. That can be saved, but not moved."""
    return replace(plain_volume(engine, folder_of(engine, name) or name), name=name)


def users(engine: Engine, volumes: Collection[str], *, writing: bool = False) -> list[Container]:
    """Return the containers that use one of the volumes directly, whether they run or not."""
    return [
        each
        for each in engine.list()
        if uses_directly(data_of(each.config, written=writing), data_of(each.config, written=True), volumes)
    ]


def running_writers(engine: Engine, volumes: Collection[str]) -> list[Container]:
    return [each for each in users(engine, volumes, writing=True) if each.state.status == RunStatus.RUNNING]


def refuse_standalone_users(containers: Collection[Container]) -> None:
    """Raise Conflict if one of the containers is of no task, since nobody would stop or replace it."""
    for container in containers:
        if TASK_ID_LABEL not in container.config.labels:
            name = container.config.name
            raise Conflict(f"container {name} on {socket.gethostname()} uses the volume, too: docker rm --force {name}")


@contextlib.contextmanager
def without_writers(engine: Engine, volumes: Collection[str]) -> Iterator[None]:
    """Raise Conflict unless the volumes have no running writer from the beginning of the block to its end."""

    def starts() -> set[tuple[str, int]]:
        if running := running_writers(engine, volumes):
            raise Conflict(f"container {running[0].config.name} is writing to the volume, which has to be still")
        return {(each.id, each.state.started_at_ns) for each in users(engine, volumes, writing=True)}

    before = starts()
    yield
    if any(started_at_ns for _, started_at_ns in starts() - before):
        raise Conflict("a container has written to the volume while it had to be still")
