"""Volumes that plugins provide.

The plugin knows which volumes exist, also those that were created through other nodes. A record here has what the
plugin doesn't keep (labels, options, who has mounted it), and keeps the name taken while the plugin is away, so that no
container gets an empty local volume in its place. Callers serialize the work on each name.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
from pathlib import Path
from typing import Any

import msgspec
import structlog

from shoal.core.containers.plugins import VOLUME_DRIVER
from shoal.engine.plugins.client import CALL_SECONDS, SURVEY_SECONDS, PluginClient, PluginRefusal, PluginResponse
from shoal.engine.plugins.node_plugins import NodePlugins
from shoal.errors import NotFound, ShoalError
from shoal.lib.clock import Clock
from shoal.lib.disk.set_aside import read_records
from shoal.lib.files import make_private_directory, write_atomically
from shoal.lib.units import parse_time_ns
from shoal.model.base import Spec, Struct, replace
from shoal.model.containers.volume import Volume, VolumeRequest

_log = structlog.get_logger(__name__)


class _Record(Struct):
    """`mounts`: for each container, the id under which the plugin counts its mount."""

    volume: Volume
    mounts: dict[str, str] = {}


class _Described(Spec):
    name: str = ""
    mountpoint: str = ""
    created_at: str = ""
    status: dict[str, Any] = {}


class _Capabilities(Spec):
    scope: str = ""


class _Response(PluginResponse):
    volume: _Described | None = None
    volumes: tuple[_Described, ...] = ()
    mountpoint: str = ""
    capabilities: _Capabilities = _Capabilities()


class PluginVolumes:
    """`directory` has the records."""

    def __init__(self, directory: Path, plugins: NodePlugins, clock: Clock) -> None:
        self._directory = directory
        self._plugins = plugins
        self._clock = clock
        self._records: dict[str, _Record] = {}
        self._scopes: dict[str, str] = {}  # by the name of the plugin
        plugins.users.append(self)

    def start_up(self) -> None:
        """Load the records. Blocking."""
        records = read_records(self._directory.glob("*.json"), _Record).values()
        self._records = {record.volume.name: record for record in records}

    def recorded(self) -> dict[str, Volume]:
        """Return the volumes that were created or used on this node, without asking a plugin."""
        return {name: record.volume for name, record in self._records.items()}

    def mounts(self) -> list[tuple[str, str]]:
        """Return the mounts that plugins count, as the name of the volume and the id of the container."""
        return [(name, container_id) for name, record in self._records.items() for container_id in record.mounts]

    def uses(self, plugin: str) -> list[str]:
        """Name the volumes of a plugin."""
        return [f"volume {name}" for name, volume in self.recorded().items() if volume.driver == plugin]

    async def on_start(self, client: PluginClient) -> None:
        """Forget what the plugin's last process said about itself."""
        self._scopes.pop(client.name, None)

    async def client(self, driver: str) -> PluginClient:
        """Return the plugin of a driver. Raises NotFound, Conflict, Unavailable."""
        try:
            return await self._plugins.client(driver, VOLUME_DRIVER, is_expected=bool(self.uses(driver)))
        except ShoalError as error:
            raise type(error)(f"error looking up volume plugin {driver}: {error.message}") from None

    async def get(self, client: PluginClient, name: str, timeout_seconds: float = CALL_SECONDS) -> Volume:
        """Ask a plugin for a volume. Raises NotFound, Unavailable."""
        try:
            described = (await client.call("VolumeDriver.Get", {"Name": name}, _Response, timeout_seconds)).volume
        except PluginRefusal as error:
            # the protocol doesn't tell a missing volume from other errors
            raise NotFound(f"get {name}: no such volume in plugin {client.name}: {error.message}") from None
        if described is None:
            raise NotFound(f"get {name}: no such volume in plugin {client.name}")
        return await self._volume(client, replace(described, name=name))

    async def find(self, name: str) -> Volume:
        """Return a volume of any plugin. Raises NotFound, or ShoalError if its plugin is known but away."""
        if name in self._records:
            return await self.get(await self.client(self._records[name].volume.driver), name)
        for client in await self._plugins.clients(VOLUME_DRIVER):
            with contextlib.suppress(ShoalError):
                return await self.get(client, name, SURVEY_SECONDS)
        raise NotFound(f"get {name}: no such volume")

    async def survey(self) -> tuple[dict[str, Volume], list[str]]:
        """Return the volumes of all plugins, and warnings. For a plugin that doesn't answer, the records stand in."""
        found: dict[str, Volume] = {}
        warnings, answered = [], set()
        for client in await self._plugins.clients(VOLUME_DRIVER):
            try:
                response = await client.call("VolumeDriver.List", {}, _Response, SURVEY_SECONDS)
                found |= {each.name: await self._volume(client, each) for each in response.volumes}
                answered.add(client.name)
            except ShoalError as error:
                warnings.append(f"list {client.name}: {error.message}")
        return found | {name: each for name, each in self.recorded().items() if each.driver not in answered}, warnings

    async def create(self, client: PluginClient, request: VolumeRequest) -> Volume:
        """Let a plugin create a volume. Raises ShoalError."""
        scope = await self._scope(client)
        await client.call("VolumeDriver.Create", {"Name": request.name, "Opts": request.driver_opts}, PluginResponse)
        volume = Volume(
            name=request.name,
            driver=client.name,
            scope=scope,
            labels=request.labels,
            options=request.driver_opts,
            created_at_ns=self._clock.now_ns(),
        )
        known = self._records.get(request.name)
        await self._save(_Record(volume=volume, mounts=known.mounts if known else {}))
        return volume

    async def adopt(self, volume: Volume, request: VolumeRequest) -> Volume:
        """Record a volume that a plugin already has, unless it is recorded."""
        if volume.name not in self._records:
            volume = replace(volume, labels=request.labels, options=request.driver_opts)
            await self._save(_Record(volume=replace(volume, status={})))
        return volume

    async def remove(self, volume: Volume) -> None:
        """Let its plugin remove a volume that no container uses. Raises ShoalError."""
        for name, container_id in self.mounts():
            if name == volume.name:
                await self.unmount(name, container_id)
        await (await self.client(volume.driver)).call("VolumeDriver.Remove", {"Name": volume.name}, PluginResponse)
        self.forget(volume.name)

    def forget(self, name: str) -> None:
        """Remove the record of a volume."""
        if self._records.pop(name, None) is not None:
            self._path(name).unlink(missing_ok=True)

    async def mount(self, name: str, driver: str, container_id: str) -> Path:
        """Mount a volume for a container, and return its directory on the host. Raises ShoalError."""
        client = await self.client(driver)
        await self.unmount(name, container_id)
        record, mount_id = (
            self._records.get(name, _Record(volume=Volume(name=name, driver=driver))),
            os.urandom(32).hex(),
        )
        # recorded first: without an answer, the plugin may have mounted it all the same
        await self._save(replace(record, mounts={**record.mounts, container_id: mount_id}))
        try:
            response = await client.call("VolumeDriver.Mount", {"Name": name, "ID": mount_id}, _Response)
        except PluginRefusal as error:
            await self._save(record)
            raise ShoalError(f"error while mounting volume '{name}': {error.message}") from None
        if not response.mountpoint.strip("/"):
            raise ShoalError(f"error while mounting volume '{name}': plugin {driver} named no directory")
        return client.host_path(response.mountpoint)

    async def unmount(self, name: str, container_id: str) -> None:
        """Tell a plugin that a container is done with a volume. Raises ShoalError if it has to be told again later."""
        record = self._records.get(name)
        if record is None or container_id not in record.mounts:
            return
        client, mounts = await self.client(record.volume.driver), dict(record.mounts)
        try:
            await client.call("VolumeDriver.Unmount", {"Name": name, "ID": mounts.pop(container_id)}, PluginResponse)
        except PluginRefusal as error:
            _log.warning("a plugin refuses to unmount a volume", name=name, reason=error.message)
        await self._save(replace(record, mounts=mounts))

    async def _volume(self, client: PluginClient, described: _Described) -> Volume:
        record = self._records.get(described.name)
        volume = record.volume if record and record.volume.driver == client.name else Volume(name=described.name)
        with contextlib.suppress(ValueError, ShoalError):
            volume = replace(volume, created_at_ns=max(parse_time_ns(described.created_at), 0) or volume.created_at_ns)
        mountpoint = str(client.host_path(described.mountpoint)) if described.mountpoint else ""
        scope = await self._scope(client)
        return replace(volume, driver=client.name, scope=scope, mountpoint=mountpoint, status=described.status)

    async def _scope(self, client: PluginClient) -> str:
        if client.name not in self._scopes:
            scope = ""
            with contextlib.suppress(PluginRefusal):  # the method is optional
                scope = (
                    await client.call("VolumeDriver.Capabilities", {}, _Response, SURVEY_SECONDS)
                ).capabilities.scope
            self._scopes[client.name] = "global" if scope.lower() == "global" else "local"
        return self._scopes[client.name]

    def _path(self, name: str) -> Path:
        # plugins may allow any name
        return self._directory / f"{hashlib.sha256(name.encode()).hexdigest()}.json"

    async def _save(self, record: _Record) -> None:
        make_private_directory(self._directory)
        await asyncio.to_thread(write_atomically, self._path(record.volume.name), msgspec.json.encode(record))
        self._records[record.volume.name] = record
