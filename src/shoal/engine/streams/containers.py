"""What can be watched of a container: its log, its terminal, its usage and its processes."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from pathlib import Path

from shoal.engine.events import NodeEvents
from shoal.engine.keeper_client import KeeperClient
from shoal.engine.live import LiveContainers, wait_for
from shoal.engine.logs.reader import read_log_batches
from shoal.engine.protocol import ContainerStream
from shoal.engine.runtime.process_table import pids_of, run_ps
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.engine.runtime.rootless import load_of_processes, pids_beside
from shoal.engine.streams.attach_stream import attach
from shoal.engine.streams.execs import check_runs
from shoal.engine.task_load import read_load
from shoal.engine.usage import read_totals, read_usage
from shoal.errors import Conflict, InvalidArgument, NotFound, Unimplemented
from shoal.lib.clock import Clock
from shoal.lib.rootless import SUDO_REMEDY, is_rootless
from shoal.model.base import replace
from shoal.model.containers.container import Container, LogLine, LogOptions, RunStatus, WaitCondition
from shoal.model.containers.streams import AttachOptions, ContainerStats, ProcessTable


class ContainerStreams:
    """None of this changes the state of a container."""

    def __init__(
        self, live: LiveContainers, layout: ContainerLayout, events: NodeEvents, clock: Clock, keeper: KeeperClient
    ) -> None:
        self._live = live
        self._layout = layout
        self._events = events
        self._clock = clock
        self._keeper = keeper

    async def logs(self, container: str, options: LogOptions) -> AsyncIterator[LogLine]:
        """Yield log lines, oldest first; with `follow`, until the container exits."""
        async with aclosing(self.log_batches(container, options)) as batches:
            async for lines in batches:
                for line in lines:
                    yield line

    async def log_batches(self, container: str, options: LogOptions) -> AsyncGenerator[Sequence[LogLine], None]:
        """Like `logs`, but yield together the lines that are available together."""
        live = self._live.find(container)
        if not live.container.log_path:
            raise NotFound("configured logging driver does not support reading")
        batches = read_log_batches(
            Path(live.container.log_path),
            options,
            lambda: live.container.state.status != RunStatus.RUNNING,
            self._clock.now_ns,
        )
        async with aclosing(batches):
            async for lines in batches:
                yield lines

    async def attach(self, container: str, options: AttachOptions) -> ContainerStream:
        """Attach to a container; the stream ends when it exits.

        For a stopped container the stream ends at once, unless it is a plain one: then it begins with the next start.
        """
        live = self._live.find(container)
        live.is_awaited |= live.container.state.status != RunStatus.RUNNING
        self._events.emit(live.container, "attach")
        await_exit = functools.partial(wait_for, live, WaitCondition.ENDED)
        stream = await attach(self._layout, self._keeper, live.container, options, await_exit)
        live.attached.set()
        return stream

    async def wait_for_client(self, container: str) -> None:
        """Wait until a client has attached to a container."""
        await self._live.find(container).attached.wait()

    async def resize(self, container: str, height: int, width: int) -> None:
        """Resize a container's terminal. Raises Conflict if it isn't running."""
        found = self._live.find(container).container
        check_runs(replace(found, state=replace(found.state, paused=False)))
        response = await self._keeper.request("resize", id=found.id, height=height, width=width)
        if "error" in response:
            raise InvalidArgument(f"invalid terminal size {height}x{width}: {response['error']}")
        self._events.emit(found, "resize", height=str(height), width=str(width))

    async def stats(self, container: str) -> ContainerStats:
        """Return current resource usage; `at_ns` is 0 if the container isn't running."""
        found = self._live.find(container).container
        if found.state.status != RunStatus.RUNNING:
            return ContainerStats()
        if is_rootless():
            raise Unimplemented(f"a lab without root has no cgroups, and so no statistics: {SUDO_REMEDY}")
        cgroup, now_ns = self._layout.cgroup(found.id), self._clock.now_ns()
        return await asyncio.to_thread(read_usage, self._layout.host, cgroup, found.state.pid, now_ns)

    async def totals(self, containers: Sequence[Container]) -> list[ContainerStats]:
        """Return the part of `stats` that the metrics show, for each container."""
        layout, now_ns = self._layout, self._clock.now_ns()
        return await asyncio.to_thread(
            lambda: [read_totals(layout.host, layout.cgroup(each.id), each.state.pid, now_ns) for each in containers]
        )

    async def loads(self, container_ids: Sequence[str]) -> list[tuple[int, int] | None]:
        """Return `read_load` of each container, which costs far less than `stats`."""
        if is_rootless():
            pids = {each: live.container.state.pid for each, live in self._live.by_id.items()}
            return await asyncio.to_thread(lambda: [load_of_processes(pids.get(each, 0)) for each in container_ids])
        host, cgroups = self._layout.host, [self._layout.cgroup(each) for each in container_ids]
        return await asyncio.to_thread(lambda: [read_load(host, cgroup) for cgroup in cgroups]) if cgroups else []

    async def top(self, container: str, ps_arguments: str = "-ef") -> ProcessTable:
        """Return a container's processes as `ps` shows them. Raises Conflict (not running) or ShoalError (no `ps`)."""
        found = self._live.find(container).container
        if found.state.status != RunStatus.RUNNING:
            raise Conflict(f"container {found.id} is not running")
        self._events.emit(found, "top")
        if is_rootless():
            pids = await asyncio.to_thread(pids_beside, found.state.pid)
        else:
            pids = await asyncio.to_thread(pids_of, self._layout.host, self._layout.cgroup(found.id))
        return await asyncio.to_thread(run_ps, ps_arguments, pids)
