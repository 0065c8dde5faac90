"""Mounts volumes for the containers that need them, and unmounts them after the last.

A container holds its volumes from before its start until after its exit, and during `docker cp`. A server that doesn't
answer delays only the containers that use its volume.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from pathlib import Path

import structlog

from shoal.core.containers.volume import volume_requests, volumes_of
from shoal.engine.volumes.local_volumes import LocalVolumes
from shoal.engine.volumes.plugin_volumes import PluginVolumes
from shoal.errors import ShoalError
from shoal.lib.locks import NamedLocks
from shoal.lib.threads import in_own_thread
from shoal.model.containers.container import Container, ContainerConfig

_log = structlog.get_logger(__name__)


class VolumeMounts:
    """`locks` has one for each volume."""

    def __init__(self, local: LocalVolumes, of_plugins: PluginVolumes, locks: NamedLocks) -> None:
        self._local = local
        self._of_plugins = of_plugins
        self._locks = locks
        self._held: dict[str, set[str]] = {}  # by the id of the container; only volumes that need a mount

    def start_up(self, containers: Iterable[Container]) -> None:
        """Note what the containers of an earlier daemon may hold."""
        for container in containers:
            if names := self.needed_by(container.config):
                self._held[container.id] = names
        for name, container_id in self._of_plugins.mounts():
            self._held.setdefault(container_id, set()).add(name)

    @property
    def holders(self) -> frozenset[str]:
        """The ids of the containers that hold a volume."""
        return frozenset(self._held)

    def needed_by(self, config: ContainerConfig) -> set[str]:
        """Return a container's volumes that are more than a local directory."""
        return {name for name in volumes_of(config) if name in config.volume_plugins or self._local.needs_mount(name)}

    async def acquire(self, container: Container, with_plugins: bool = True) -> dict[str, Path]:
        """Return the directories of a container's volumes by name. Raises ShoalError; `release` is due even then."""
        config, directories = container.config, {}
        for name, request in volume_requests(config).items():
            plugin = config.volume_plugins.get(name)
            if plugin and not with_plugins:
                continue
            async with self._locks[name]:
                if not plugin and not self._local.has(name):
                    await asyncio.to_thread(self._local.create, name, request.driver_opts, request.labels)
                if plugin or self._local.needs_mount(name):
                    self._held.setdefault(container.id, set()).add(name)
                if plugin:
                    directories[name] = await self._of_plugins.mount(name, plugin, container.id)
                else:
                    directories[name] = await in_own_thread(self._local.provide, name)
        return directories

    async def release(self, container_id: str) -> None:
        """Give up the volumes of a container."""
        for name in sorted(self._held.pop(container_id, ())):
            async with self._locks[name]:
                try:
                    await self._of_plugins.unmount(name, container_id)
                    if self._local.needs_mount(name) and not any(name in names for names in self._held.values()):
                        await in_own_thread(self._local.unmount, name)
                except (ShoalError, OSError) as error:
                    _log.warning("cannot unmount a volume", name=name, reason=str(error))
