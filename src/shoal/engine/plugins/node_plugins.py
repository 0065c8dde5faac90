"""The plugins that a node can use: keeps the enabled ones running, and finds the plugin for the name of a driver."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

import structlog

from shoal.core.containers.plugins import check_runnable, kinds_of
from shoal.engine.plugins.client import PluginClient
from shoal.engine.plugins.host_plugins import activate, client_of, find_host_plugins
from shoal.engine.plugins.process import START_SECONDS, PluginProcess
from shoal.engine.plugins.store import PluginStore
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.errors import Conflict, NotFound, ShoalError, Unavailable
from shoal.lib.backoff import Backoff
from shoal.lib.locks import NamedLocks
from shoal.lib.supervise import cancel_and_wait, gather
from shoal.lib.threads import in_own_thread
from shoal.model.base import replace
from shoal.model.containers.plugin import InstalledPlugin
from shoal.model.containers.runtimes import Runtime

_log = structlog.get_logger(__name__)

# a program on the host may start after the daemon
HOST_PLUGIN_SECONDS = 15.0
_RETRY_SECONDS = 0.25
_LOG_CHECK_SECONDS = 60.0


class PluginUser(Protocol):
    """Volumes or logs, as far as the life of a plugin concerns them."""

    def uses(self, plugin: str) -> list[str]:
        """Name what needs a plugin."""

    async def on_start(self, client: PluginClient) -> None:
        """Catch up with a plugin that has a new process."""


class NodePlugins:
    """`runtime` returns the OCI runtime that starts plugins."""

    def __init__(self, store: PluginStore, layout: ContainerLayout, runtime: Callable[[], Runtime]) -> None:
        self.store = store
        self.users: list[PluginUser] = []
        self._layout = layout
        self._runtime = runtime
        self._watchers: dict[str, asyncio.Task[None]] = {}  # by id, for each enabled plugin
        self._failures: dict[str, str] = {}  # by id, for enabled plugins whose last start failed
        self._starting = NamedLocks()  # by id, or by name for plugins of the host
        self._activated: dict[Path, frozenset[str]] = {}  # what the plugins of the host implement
        self._survey: asyncio.Task[Any] | None = None

    async def start_up(self) -> None:
        """Adopt or start the enabled plugins, in the background: only what needs one waits for it."""
        await asyncio.to_thread(self.store.start_up)
        for plugin in self.store.list():
            if plugin.is_enabled:
                self._watchers[plugin.id] = asyncio.create_task(self._keep_running(plugin))
            else:
                # the daemon may have been killed while enabling or disabling it
                await in_own_thread(self._process(plugin).stop)
        await asyncio.sleep(0)  # now each watcher holds its lock

    async def close(self, stops_plugins: bool) -> None:
        """Stop watching the plugins. Unless `stops_plugins`, they go on serving containers."""
        await cancel_and_wait(self._survey)
        if stops_plugins:
            await gather(*(self._stop(plugin) for plugin in self.store.list() if plugin.is_enabled))
        await cancel_and_wait(*self._watchers.values())

    def names(self, kind: str) -> tuple[str, ...]:
        """Return the plugins that implement something. A new one on the host appears in a later call."""
        on_host = find_host_plugins()
        if not self._activated.keys() >= set(on_host.values()) and (self._survey is None or self._survey.done()):
            self._survey = asyncio.create_task(self.clients(kind))
        installed = (plugin.name for plugin in self._enabled(kind) if plugin.id not in self._failures)
        return (*installed, *(name for name, path in on_host.items() if kind in self._activated.get(path, ())))

    async def clients(self, kind: str) -> list[PluginClient]:
        """Return clients of all working plugins that implement something."""
        requested = [self.client(plugin.name, kind) for plugin in self._enabled(kind)]
        requested += [self._host_client(path, kind) for path in find_host_plugins().values()]
        found = await asyncio.gather(*requested, return_exceptions=True)
        return [each for each in found if isinstance(each, PluginClient)]

    async def client(self, name: str, kind: str, is_expected: bool = False) -> PluginClient:
        """Return a client for the plugin of a driver. Raises NotFound, Conflict, Unavailable.

        `is_expected`: it was used before, so it is worth waiting for even if the host has no sign of it yet.
        """
        plugin = self.store.named(name)
        if plugin is None:
            return await self._wait_on_host(name, kind, is_expected)
        if not plugin.is_enabled:
            raise Conflict(f"plugin {name} found but disabled: run docker plugin enable {name}")
        _check_kind(name, kind, kinds_of(plugin.config))
        if plugin.id not in self._failures:
            async with self._starting[plugin.id]:
                pass
        if plugin.id in self._failures:
            raise Unavailable(self._failures[plugin.id])
        return self._process(plugin).client()

    async def enable(self, reference: str) -> None:
        """Start a plugin, now and with every start of the daemon. Raises ShoalError."""
        async with self.store.changing(reference) as plugin:
            if plugin.is_enabled:
                raise Conflict(f"plugin already enabled: plugin {plugin.name} is enabled")
            check_runnable(plugin)
            try:
                await self._start(plugin)
                await self.store.save(replace(plugin, is_enabled=True), "enable")
            except (ShoalError, OSError):
                await self._stop(plugin)
                raise
            self._watchers[plugin.id] = asyncio.create_task(self._keep_running(plugin))

    async def disable(self, reference: str, force: bool) -> None:
        """Stop a plugin. Raises NotFound, or Conflict if it is in use."""
        async with self.store.changing(reference) as plugin:
            if not plugin.is_enabled:
                raise Conflict(f"plugin is already disabled: plugin {plugin.name} found but disabled")
            if not force:
                self._refuse_if_used(plugin)
            await self.store.save(replace(plugin, is_enabled=False), "disable")
            await self._stop(plugin)

    async def remove(self, reference: str, force: bool) -> InstalledPlugin:
        """Remove a plugin, and return what it was. Raises NotFound, or Conflict if it is in use or enabled."""
        async with self.store.changing(reference) as plugin:
            if not force:
                self._refuse_if_used(plugin)
                if plugin.is_enabled:
                    raise Conflict(f"plugin {plugin.name} is enabled: disable it first, or use --force")
            await self._stop(plugin)
            await self.store.delete(plugin)
            return plugin

    def _refuse_if_used(self, plugin: InstalledPlugin) -> None:
        if uses := [text for user in self.users for text in user.uses(plugin.name)]:
            raise Conflict(f"plugin {plugin.name} is in use by {', '.join(uses)}: remove that first, or use --force")

    def _enabled(self, kind: str) -> list[InstalledPlugin]:
        return [plugin for plugin in self.store.list() if plugin.is_enabled and kind in kinds_of(plugin.config)]

    def _process(self, plugin: InstalledPlugin) -> PluginProcess:
        return PluginProcess(self._layout, plugin, self.store.directory(plugin))

    async def _start(self, plugin: InstalledPlugin) -> None:
        process = self._process(plugin)
        async with self._starting[plugin.id]:
            if await in_own_thread(process.start, self._runtime()):
                _log.info("plugin started", plugin=plugin.name)
                for user in self.users:
                    await user.on_start(process.client())
            self._failures.pop(plugin.id, None)

    async def _stop(self, plugin: InstalledPlugin) -> None:
        # a start can't be cancelled halfway
        async with self._starting[plugin.id]:
            await cancel_and_wait(self._watchers.pop(plugin.id, None))
            await in_own_thread(self._process(plugin).stop)
            self._failures.pop(plugin.id, None)

    async def _keep_running(self, plugin: InstalledPlugin) -> None:
        backoff, loop = Backoff(_RETRY_SECONDS, START_SECONDS), asyncio.get_running_loop()
        while True:
            try:
                await self._start(plugin)
            except (ShoalError, OSError) as error:
                self._failures[plugin.id] = str(error)
                _log.error("cannot start a plugin, trying again", plugin=plugin.name, reason=str(error))
            else:
                started_at = loop.time()
                await _watch(self._process(plugin))
                _log.warning("a plugin has exited, starting it again", plugin=plugin.name)
                if loop.time() - started_at > START_SECONDS:
                    backoff.reset()
                    continue
            await asyncio.sleep(backoff.next_delay_seconds())

    async def _wait_on_host(self, name: str, kind: str, is_expected: bool) -> PluginClient:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + HOST_PLUGIN_SECONDS
        while True:
            is_late = loop.time() > deadline
            if path := find_host_plugins().get(name):
                try:
                    return await self._host_client(path, kind)
                except Unavailable:
                    if is_late:
                        raise
            # only installed plugins have tags
            elif is_late or not is_expected or ":" in name:
                raise NotFound(f'plugin "{name}" not found')
            await asyncio.sleep(_RETRY_SECONDS)

    async def _host_client(self, path: Path, kind: str) -> PluginClient:
        client = client_of(path)
        async with self._starting[client.name]:
            if path not in self._activated:
                self._activated[path] = await activate(client)
        _check_kind(client.name, kind, self._activated[path])
        return client


def _check_kind(name: str, wanted: str, kinds: frozenset[str]) -> None:
    if wanted not in kinds:
        raise NotFound(f'plugin "{name}" is not a {wanted}: it implements {", ".join(sorted(kinds)) or "nothing"}')


async def _watch(process: PluginProcess) -> None:
    """Wait until a plugin exits, and keep its log small meanwhile."""
    if (descriptor := process.open_pidfd()) is None:
        return
    loop, exited = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(descriptor, exited.set)
    try:
        while not exited.is_set():
            process.limit_log()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_LOG_CHECK_SECONDS):
                    await exited.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)
