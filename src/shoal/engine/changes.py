"""Changes a container without starting or stopping it: pause, name, limits and settings."""

from __future__ import annotations

import asyncio

import structlog

from shoal.engine import records
from shoal.engine.brief_pauses import BriefPauses
from shoal.engine.deadlines import KeeperDeadlines
from shoal.engine.events import NodeEvents
from shoal.engine.live import ContainerEntry, LiveContainers, amended_container
from shoal.engine.runtime.disk_limits import apply_disk_limits
from shoal.engine.runtime.freezer import freeze
from shoal.engine.runtime.limits import limit_arguments
from shoal.engine.runtime.oci import check_config
from shoal.engine.runtime.preparation import (
    limit_run,
)
from shoal.engine.runtime.root import rootfs
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.engine.work import ContainerWork
from shoal.errors import Conflict, InvalidArgument, ShoalError
from shoal.model.base import replace
from shoal.model.containers.container import (
    Amendment,
    Container,
    ContainerConfig,
    RunStatus,
)

_log = structlog.get_logger(__name__)


class ContainerChanges:
    """Each change holds the container's lock, so that it overlaps no start or removal."""

    def __init__(
        self,
        live: LiveContainers,
        layout: ContainerLayout,
        work: ContainerWork,
        events: NodeEvents,
        deadlines: KeeperDeadlines,
    ) -> None:
        self.brief_pauses = BriefPauses(live, layout, deadlines)
        self._live = live
        self._layout = layout
        self._work = work
        self._events = events

    async def pause(self, container: str) -> None:
        """Freeze a container's processes. Raises Conflict if it isn't running or is already paused."""
        await self._set_paused(self._live.find(container), True)

    async def unpause(self, container: str) -> None:
        """Resume a container's processes. Raises Conflict if it isn't paused."""
        await self._set_paused(self._live.find(container), False)

    async def _set_paused(self, live: ContainerEntry, paused: bool) -> None:
        async with live.lock, live.freezer.take(alone=False):
            container = live.container
            if container.state.status != RunStatus.RUNNING:
                raise Conflict(f"container {container.id} is not running")
            if container.state.paused == paused:
                raise Conflict(f"Container {container.id} is {'already' if paused else 'not'} paused")
            await asyncio.to_thread(freeze, self._layout.host, self._layout.cgroup(container.id), paused)
            if live.container.state.status == RunStatus.RUNNING:
                live.container = replace(live.container, state=replace(live.container.state, paused=paused))
            self._events.emit(live.container, "pause" if paused else "unpause")
            _log.info("container paused" if paused else "container unpaused", container_id=container.id)

    async def rename(self, container: str, name: str) -> None:
        """Rename a container. Raises NameConflict or InvalidArgument."""
        live = self._live.find(container)
        async with live.lock:
            old = live.container
            if not name.removeprefix("/"):
                raise InvalidArgument("Neither old nor new names may be empty")
            if name.removeprefix("/") == old.config.name:
                raise InvalidArgument("Renaming a container with the same name as its current name")
            checked = self._live.checked_name(name, old.id)
            self._live.name(checked, old.id)
            renamed = replace(old, config=replace(old.config, name=checked))
            try:
                await self._work.in_thread(lambda: records.save_container(self._layout.directory(old.id), renamed))
            except (OSError, ShoalError):
                self._live.unname(checked)
                raise
            self._live.unname(old.config.name)
            live.container = replace(live.container, config=renamed.config)
        self._events.emit(live.container, "rename", oldName=f"/{old.config.name}")

    async def update(self, container: str, config: ContainerConfig) -> None:
        """Change a container's limits, immediately if it is running.

        Raises InvalidArgument if the host refuses them.
        """
        check_config(config, self._layout.host)
        live = self._live.find(container)
        before, cgroup = live.container.config, self._layout.cgroup(live.container.id)
        arguments = limit_arguments(before, config, self._layout.host)
        async with live.lock, live.freezer.take(alone=False):
            if live.container.state.status == RunStatus.RUNNING:
                if arguments:
                    await asyncio.to_thread(limit_run, self._layout, live.container.id, arguments)
                await asyncio.to_thread(
                    apply_disk_limits, before.disk_limits, config.disk_limits, self._layout.host, cgroup
                )
        self._events.emit(await self.amend(live.container.id, Amendment(config=config)), "update")

    async def amend(self, container: str, change: Amendment, durable: bool = True) -> Container:
        """Change the recorded settings of a container. They are on disk when this returns.

        `durable`: see `records.save_container`.
        """
        live = self._live.find(container)
        async with live.lock:
            amended = amended_container(live.container, change)
            if replace(amended, state=live.container.state) != live.container:
                directory = self._layout.directory(amended.id)
                # stopping a container amends its record, which must work on a full disk
                spare_root = self._layout.data_root
                await self._work.in_thread(lambda: records.save_container(directory, amended, spare_root, durable))
            # it may have exited in the meantime
            live.container = amended_container(live.container, change)
            if change.config is not None and live.container.state.status == RunStatus.RUNNING:
                await self._work.in_thread(lambda: rootfs.rewrite_etc_files(self._layout, amended.id, amended.config))
            return live.container
