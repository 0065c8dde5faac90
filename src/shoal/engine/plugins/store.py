"""The plugins that are installed on this node: DATA/plugins/installed/ID has `plugin.json` and the plugin's files."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing
from pathlib import Path

import msgspec

from shoal.core.containers.plugins import check_granted, plugin_name, privileges_of, with_settings
from shoal.engine.events import NodeEvents
from shoal.engine.images.receiving import receive
from shoal.engine.images.registry.remote import Registries
from shoal.engine.plugins import packages
from shoal.engine.protocol import PullProgress, RegistryCredentials
from shoal.errors import Conflict, InvalidArgument, NotFound, ShoalError
from shoal.language.image_reference import parse_reference
from shoal.lib.disk import syscalls
from shoal.lib.disk.set_aside import read_records, setting_aside
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import make_private_directory, write_atomically
from shoal.lib.ids import Ids
from shoal.lib.locks import NamedLocks
from shoal.lib.mounts import mounts_below, read_mountinfo
from shoal.model.base import replace
from shoal.model.containers.plugin import InstalledPlugin, Privilege

_DIRECTORY = "plugins/installed"
_RECORD_FILE = "plugin.json"
_VERSION = "version-"


def read_installed(data_root: Path) -> list[InstalledPlugin]:
    """Return the records of all plugins. Blocking."""
    paths = (data_root / _DIRECTORY).glob(f"*/{_RECORD_FILE}")
    return list(read_records(paths, InstalledPlugin).values())


class PluginStore:
    """Installs, changes and removes plugins. `machine` is the architecture that they are pulled for."""

    def __init__(self, data_root: Path, registries: Registries, machine: str, ids: Ids, events: NodeEvents) -> None:
        self._data_root = data_root
        self._registries = registries
        self._machine = machine
        self._ids = ids
        self._events = events
        self._by_name: dict[str, InstalledPlugin] = {}
        self._locks = NamedLocks()

    def start_up(self) -> None:
        """Load the records, and remove what interrupted changes have left. Blocking."""
        for directory in (self._data_root / _DIRECTORY).glob("*"):
            with setting_aside(directory):
                self._tidy(directory)
        self._by_name = {plugin.name: plugin for plugin in read_installed(self._data_root)}

    def directory(self, plugin: InstalledPlugin) -> Path:
        return self._data_root / _DIRECTORY / plugin.id

    def list(self) -> tuple[InstalledPlugin, ...]:
        """Return all plugins by name."""
        return tuple(plugin for _, plugin in sorted(self._by_name.items()))

    def named(self, name: str) -> InstalledPlugin | None:
        """Return the plugin of a name, in which `:latest` may be missing."""
        with contextlib.suppress(InvalidArgument):
            return self._by_name.get(plugin_name(name))
        return None

    def get(self, reference: str) -> InstalledPlugin:
        """Return a plugin by its name, or the beginning of its id. Raises NotFound."""
        if plugin := self.named(reference):
            return plugin
        found = [plugin for plugin in self._by_name.values() if plugin.id.startswith(reference)]
        if len(found) != 1:
            raise NotFound(f'multiple plugins found for "{reference}"' if found else f'plugin "{reference}" not found')
        return found[0]

    @contextlib.asynccontextmanager
    async def changing(self, reference: str) -> AsyncIterator[InstalledPlugin]:
        """Provide a plugin that nobody else changes meanwhile. Raises NotFound."""
        name = self.get(reference).name
        async with self._locks[name]:
            yield self.get(name)

    async def save(self, plugin: InstalledPlugin, action: str) -> None:
        """Record a change, and publish it as an event."""
        await asyncio.to_thread(write_atomically, self.directory(plugin) / _RECORD_FILE, msgspec.json.encode(plugin))
        self._by_name[plugin.name] = plugin
        self._events.emit_plugin_event(action, plugin.id, plugin.name)

    async def privileges(self, remote: str, credentials: RegistryCredentials | None) -> tuple[Privilege, ...]:
        """Return what a plugin in a registry asks for."""
        async with self._registries.open_repository(parse_reference(remote).with_default_tag(), credentials) as opened:
            return privileges_of((await packages.describe(opened, self._machine))[1])

    async def pull(
        self,
        name: str,
        remote: str,
        granted: Sequence[Privilege],
        credentials: RegistryCredentials | None,
        is_upgrade: bool,
    ) -> AsyncIterator[PullProgress]:
        """Install a plugin, or upgrade a disabled one and keep its settings; yields progress."""
        source = parse_reference(remote).with_default_tag()
        async with (
            self._new_version(name, is_upgrade) as (plugin, directory),
            self._registries.open_repository(source, credentials) as repository,
        ):
            manifest, config = await packages.describe(repository, self._machine)
            check_granted(config, granted)
            yield PullProgress(status=f"Pulling from {source.path}", id=source.tag or source.digest)
            async with aclosing(packages.fetch(repository, manifest.content, directory)) as steps:
                async for step in steps:
                    yield step
            await asyncio.to_thread(syscalls.syncfs, directory)
            await self.save(
                replace(plugin, reference=source.canonical, manifest=manifest.digest, config=config), "pull"
            )
        yield PullProgress(status=f"Digest: {manifest.digest}")

    async def create(self, name: str, archive: AsyncIterator[bytes]) -> None:
        """Install a plugin from an archive with `config.json` and `rootfs`. Raises InvalidArgument, Conflict."""
        async with self._new_version(plugin_name(name), is_upgrade=False) as (plugin, directory):
            await receive(archive, directory / "archive")
            manifest, config = await asyncio.to_thread(packages.create, directory / "archive", directory)
            await asyncio.to_thread(syscalls.syncfs, directory)
            await self.save(replace(plugin, reference=plugin.name, manifest=manifest, config=config), "create")

    async def push(self, reference: str, credentials: RegistryCredentials | None) -> AsyncIterator[PullProgress]:
        """Push a plugin to the registry in its name; yields progress."""
        plugin = self.get(reference)
        async with (
            self._registries.open_repository(parse_reference(plugin.name), credentials, "push") as repository,
            aclosing(packages.push(repository, plugin.manifest, self.directory(plugin) / plugin.version)) as steps,
        ):
            async for step in steps:
                yield step
        self._events.emit_plugin_event("push", plugin.id, plugin.name)

    async def configure(self, reference: str, settings: Sequence[str]) -> None:
        """Change settings of a disabled plugin. Raises NotFound, InvalidArgument, Conflict."""
        async with self.changing(reference) as plugin:
            if plugin.is_enabled:
                raise Conflict("cannot set on an active plugin, disable plugin before setting")
            await self.save(with_settings(plugin, settings), "set")

    async def delete(self, plugin: InstalledPlugin) -> None:
        """Delete a plugin that has stopped. Raises ShoalError if that would reach into one of its volumes."""
        directory = self.directory(plugin)
        if mounts := mounts_below(directory, read_mountinfo()):
            raise ShoalError(f"cannot remove plugin {plugin.name}: unmount {mounts[0]} first")
        (directory / _RECORD_FILE).unlink(missing_ok=True)
        del self._by_name[plugin.name]
        await asyncio.to_thread(self._tidy, directory)
        self._events.emit_plugin_event("remove", plugin.id, plugin.name)

    @contextlib.asynccontextmanager
    async def _new_version(self, name: str, is_upgrade: bool) -> AsyncIterator[tuple[InstalledPlugin, Path]]:
        """Provide a record and an empty directory, which stays only if the record is saved."""
        async with self._locks[name]:
            if not is_upgrade and name in self._by_name:
                raise Conflict(f"plugin {name} already exists: use docker plugin upgrade, or remove it first")
            plugin = self.get(name) if is_upgrade else InstalledPlugin(id=self._ids.new_hex(), name=name)
            if plugin.is_enabled:
                raise Conflict(f"plugin {name} must be disabled before upgrading")
            plugin = replace(plugin, version=_VERSION + self._ids.new_hex()[:12])
            directory = self.directory(plugin)
            make_private_directory(directory)
            (directory / plugin.version).mkdir()
            try:
                yield plugin, directory / plugin.version
            finally:
                await asyncio.to_thread(self._tidy, directory)

    @staticmethod
    def _tidy(directory: Path) -> None:
        """Remove from a plugin's directory what its record doesn't name."""
        if mounts_below(directory, read_mountinfo()):
            return
        if not (directory / _RECORD_FILE).exists():
            remove_tree(directory)
            return
        current = msgspec.json.decode((directory / _RECORD_FILE).read_bytes(), type=InstalledPlugin).version
        for version in directory.glob(f"{_VERSION}*"):
            if version.name != current:
                remove_tree(version)
