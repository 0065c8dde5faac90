"""The containers that can write to data through a folder above it, such as a file manager with `/srv`.

They needn't restart when that data enters or leaves the pool, since they are shown its new directory. They are only
paused for the last pass. A file that they have open, though, would stay in the old directory, which is then deleted.
"""

from __future__ import annotations

import itertools
import os
from collections.abc import Collection, Iterator
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from shoal.core.services.data_sources import bound_folder
from shoal.engine.engine import RuncEngine
from shoal.engine.volumes.sightings import open_paths
from shoal.errors import Conflict
from shoal.language.host_paths import is_host_interface
from shoal.model.containers.container import Container, RunStatus


class WritableFolder(NamedTuple):
    """A container's mount. `path` is that on the host, without links."""

    container: Container
    path: str
    target: str


def writable_folders_above(engine: RuncEngine, places: Collection[Path]) -> list[WritableFolder]:
    folders = _writable_folders(engine)
    return [each for each in folders if any(place.is_relative_to(each.path) for place in places)]


def _writable_folders(engine: RuncEngine) -> Iterator[WritableFolder]:
    devices = {volume.name: bound_folder(volume.options) for volume in engine.volumes.local()}
    for container in (each for each in engine.list() if each.state.status == RunStatus.RUNNING):
        for mount in (each for each in container.config.mounts if not each.read_only):
            path = devices.get(mount.source, "") if mount.type == "volume" else mount.source
            if path.startswith("/") and not is_host_interface(path):
                yield WritableFolder(container, os.path.realpath(path), mount.target)


def refuse_open_files(folders: Collection[WritableFolder], places: Collection[Path]) -> None:
    """Raises Conflict. Blocking."""
    for folder, place in itertools.product(folders, places):
        if not place.is_relative_to(folder.path):
            continue
        seen_at = PurePosixPath(folder.target, place.relative_to(folder.path))
        for name in open_paths([(folder.container.state.pid, str(seen_at))]):
            if (place / name).is_file():
                raise Conflict(
                    f"container {folder.container.config.name} has {place / name} open: stop it for a moment"
                )
