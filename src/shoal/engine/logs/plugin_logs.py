"""Connects containers with log plugins, such as Loki's.

For each run, the plugin is told to read a FIFO. The keeper writes to it, and removes it when the plugin has read the
last line. A record in the exec root lets a later daemon finish the job.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Collection
from pathlib import Path
from typing import Any

import msgspec
import structlog

from shoal.core.containers.plugins import LOG_DRIVER
from shoal.engine.plugins.client import SURVEY_SECONDS, PluginClient, PluginResponse
from shoal.engine.plugins.node_plugins import NodePlugins
from shoal.engine.plugins.process import LOG_PIPES
from shoal.engine.runtime.log_options import unknown_driver
from shoal.engine.runtime.log_receivers import buffer_settings
from shoal.errors import NotFound, ShoalError
from shoal.lib.disk.set_aside import read_records
from shoal.lib.files import make_private_directory, write_atomically
from shoal.lib.units import format_time
from shoal.model.base import Struct
from shoal.model.containers.container import Container, ContainerConfig

_log = structlog.get_logger(__name__)

LAST_LINES_SECONDS = 10.0
_POLL_SECONDS = 0.02


class _Stream(Struct):
    """The log of one run. `file` is the FIFO as the plugin sees it, `info` what the plugin knows of the container."""

    plugin: str
    file: str
    host_path: str
    info: dict[str, Any]


class PluginLogs:
    """`directory` has the records."""

    def __init__(self, directory: Path, plugins: NodePlugins) -> None:
        self._directory = directory
        self._plugins = plugins
        self._streams: dict[str, _Stream] = {}  # by the id of the container
        # a plugin stops reading when the last writer closes, so the daemon holds each FIFO open as well as the keeper
        self._guards: dict[str, int] = {}
        plugins.users.append(self)

    def start_up(self) -> None:
        """Load the records. Blocking."""
        for path, stream in read_records(self._directory.glob("*.json"), _Stream).items():
            self._streams[path.stem] = stream
            with contextlib.suppress(OSError):
                self._guards[path.stem] = os.open(stream.host_path, os.O_WRONLY | os.O_NONBLOCK)

    @property
    def containers(self) -> Collection[str]:
        """The ids of the containers whose logs are open."""
        return self._streams.keys()

    def uses(self, plugin: str) -> list[str]:
        """Name the containers that log to a plugin."""
        return [f"container {id_[:12]}" for id_, stream in self._streams.items() if stream.plugin == plugin]

    async def check(self, config: ContainerConfig) -> None:
        """Check that a container's log driver is a working plugin. Raises ShoalError."""
        try:
            await self._plugins.client(config.log_driver, LOG_DRIVER)
        except NotFound:
            raise unknown_driver(config.log_driver, self._plugins.names(LOG_DRIVER)) from None
        buffer_settings(config.log_options)

    async def open(self, container: Container) -> dict[str, Any]:
        """Begin the log of a run, and return the keeper's settings for it. Raises ShoalError."""
        await self.close(container.id, has_run=False)
        file = f"{LOG_PIPES}/{os.urandom(32).hex()}"
        try:
            client = await self._plugins.client(container.config.log_driver, LOG_DRIVER, is_expected=True)
            stream = _Stream(
                plugin=client.name, file=file, host_path=str(client.host_path(file)), info=_info(container)
            )
            make_private_directory(self._directory)
            write_atomically(self._directory / f"{container.id}.json", msgspec.json.encode(stream), sync=False)
            self._streams[container.id] = stream
            await self._connect(container.id, stream, client)
        except ShoalError as error:
            raise ShoalError(f"failed to initialize logging driver: {error.message}") from None
        return {"kind": "plugin", "address": stream.host_path, **buffer_settings(container.config.log_options)}

    async def on_start(self, client: PluginClient) -> None:
        """Let a plugin that was restarted continue with the containers that still run."""
        for container_id, stream in list(self._streams.items()):
            if stream.plugin == client.name and container_id in self._streams:
                try:
                    await self._connect(container_id, stream, client)
                except (ShoalError, OSError) as error:
                    _log.warning("a plugin does not resume a log", container_id=container_id, reason=str(error))

    async def close(self, container_id: str, has_run: bool) -> None:
        """End the log of a run, if it goes to a plugin."""
        if (stream := self._streams.pop(container_id, None)) is None:
            return
        path = Path(stream.host_path)
        for _ in range(int(LAST_LINES_SECONDS / _POLL_SECONDS) if has_run else 0):
            if not path.exists():
                break
            await asyncio.sleep(_POLL_SECONDS)
        self._unguard(container_id)
        try:
            client = await self._plugins.client(stream.plugin, LOG_DRIVER)
            await client.call("LogDriver.StopLogging", {"File": stream.file}, PluginResponse, SURVEY_SECONDS)
        except ShoalError as error:
            _log.warning("a plugin does not end a log", container_id=container_id, reason=error.message)
        path.unlink(missing_ok=True)
        (self._directory / f"{container_id}.json").unlink(missing_ok=True)

    async def _connect(self, container_id: str, stream: _Stream, client: PluginClient) -> None:
        self._unguard(container_id)
        # always a new FIFO: an old one may begin in the middle of a message
        path = Path(stream.host_path)
        make_private_directory(path.parent)
        path.unlink(missing_ok=True)
        os.mkfifo(path, 0o600)
        # opening it for writing takes a reader; afterwards, the plugin is the only one, so the keeper notices its end
        reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        self._guards[container_id] = os.open(path, os.O_WRONLY | os.O_NONBLOCK)
        os.close(reader)
        await client.call("LogDriver.StartLogging", {"File": stream.file, "Info": stream.info}, PluginResponse)

    def _unguard(self, container_id: str) -> None:
        if container_id in self._guards:
            os.close(self._guards.pop(container_id))


def _info(container: Container) -> dict[str, Any]:
    config = container.config
    return {
        "Config": config.log_options,
        "ContainerID": container.id,
        "ContainerName": f"/{config.name}",
        "ContainerEntrypoint": container.arguments[0],
        "ContainerArgs": container.arguments[1:],
        "ContainerImageID": container.image_id,
        "ContainerImageName": config.image,
        "ContainerCreated": format_time(container.created_at_ns),
        "ContainerEnv": config.env,
        "ContainerLabels": config.labels,
        "LogPath": "",
        "DaemonName": "docker",
    }
