"""The beginning and the end of each run of a container, as the keeper reports them.

Events and answers arrive over one connection but are handled by different tasks, so the exit of a short-lived container
can be processed before the answer to its start. An exit is therefore recorded for any container the engine knows,
whether or not its start has returned.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Callable
from typing import Any

import structlog

from shoal.engine import records
from shoal.engine.events import NodeEvents
from shoal.engine.health.checks import HealthChecks
from shoal.engine.health.probes import Probes
from shoal.engine.live import ContainerEntry, LiveContainers
from shoal.engine.logs.plugin_logs import PluginLogs
from shoal.engine.memory_watch import MemoryWatch
from shoal.engine.pressure.watch import PressureWatch
from shoal.engine.records import FailedStart
from shoal.engine.runtime.root import rootfs
from shoal.engine.runtime.root.pool_mounts import show_pool
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.engine.runtime.root.running import leave_to_container
from shoal.engine.runtime.start_errors import start_error_code, start_error_text
from shoal.engine.streams.execs import Execs
from shoal.engine.volumes.node_volumes import NodeVolumes
from shoal.engine.work import ContainerWork
from shoal.lib.clock import Clock
from shoal.model.base import replace
from shoal.model.containers.container import (
    Container,
    ContainerState,
    ExitStatus,
    RunStatus,
)

_log = structlog.get_logger(__name__)

# whether the owner of a container that ended with an exit code is going to start it again
WillRestart = Callable[[Container, int | None], bool]


class ContainerRuns:
    """Keeps the state of containers in step with the keeper, and cleans up after each run."""

    def __init__(
        self,
        live: LiveContainers,
        layout: ContainerLayout,
        work: ContainerWork,
        events: NodeEvents,
        clock: Clock,
        volumes: NodeVolumes,
        plugin_logs: PluginLogs,
        execs: Execs,
        probes: Probes,
        health: HealthChecks,
        pressure: PressureWatch,
        will_restart: WillRestart,
    ) -> None:
        self._will_restart = will_restart
        self._live = live
        self._layout = layout
        self._work = work
        self._events = events
        self._clock = clock
        self._volumes = volumes
        self._plugin_logs = plugin_logs
        self._execs = execs
        self._probes = probes
        self._health = health
        self._pressure = pressure
        # called in threads, while the event loop may change the containers
        volumes.pool.on_attach = lambda: self._show_pool([each.container for each in live.by_id.copy().values()])

    def on_event(self, event: dict[str, Any]) -> None:
        """Handle an event of the keeper: an exit, or the outcome of a start that an earlier daemon requested."""
        if event["event"] == "exec-exit":
            if not self._probes.on_exit(event["id"], event["code"]):
                self._execs.on_exit(event["id"], event["code"])
            return
        live = self._live.by_id.get(str(event.get("id")))
        if live is None or live.status is not None:
            return
        if event["event"] == "exit":
            self._on_exit(live, event)
        elif live.container.state.status != RunStatus.RUNNING:
            return  # a start of our own, which is answered
        elif event["event"] == "started":
            self.note_start(live, event)
        elif event["event"] == "start-failed":
            reason = start_error_text(str(event["error"]), live.container.arguments[0])
            self._work.spawn(self.fail_start(live, reason))

    def note_start(self, live: ContainerEntry, response: dict[str, Any]) -> None:
        """Record the start that the keeper has reported."""
        state = ContainerState(status=RunStatus.RUNNING, pid=response["pid"], started_at_ns=response["started_at_ns"])
        live.container = replace(live.container, state=state)
        self.monitor(live)

    def monitor(self, live: ContainerEntry, is_new: bool = True) -> None:
        """Prepare for the rest of a run, which has just begun unless an earlier daemon started it."""
        self._emit_start(live)
        self._leave_root(live)
        # data may have entered the pool during the start, or under an earlier daemon
        self._work.submit(lambda: self._show_pool([live.container]))
        self._pressure.note_start(live.container, is_new)
        if live.container.config.memory_bytes and live.memory_watch is None:
            # it may have ended already
            with contextlib.suppress(OSError):
                live.memory_watch = MemoryWatch(
                    self._layout.memory_cgroup(live.container.id),
                    lambda: self._events.emit(live.container, "oom"),
                    is_new,
                )

    def _show_pool(self, containers: list[Container]) -> None:
        running = [each for each in containers if each.state.status == RunStatus.RUNNING]
        show_pool(self._volumes.pool, running, self._volumes.has_options)

    def _leave_root(self, live: ContainerEntry) -> None:
        """Unmount the root filesystem on the host, unless the runtime is still at work.

        In the thread for files, before anything that a later start does there.
        """
        if live.container.state.pid:
            self._work.submit(functools.partial(leave_to_container, self._layout, live.container.id))

    def _on_exit(self, live: ContainerEntry, event: dict[str, Any]) -> None:
        oom_killed = event["oom_killed"] or self._pressure.has_killed(live.container)
        live.status = ExitStatus(
            code=event["code"],
            finished_at_ns=event["finished_at_ns"],
            oom_killed=oom_killed,
            was_below_limit=oom_killed and self._pressure.was_killed_below_limit(live.container),
        )
        self._note_end(live, live.status, int(event["started_at_ns"]))
        _log.info("container ended", container_id=live.container.id, code=event["code"], oom=oom_killed)
        self.finish(live)

    def _note_end(self, live: ContainerEntry, status: ExitStatus, started_at_ns: int) -> None:
        """Set the state after a run. A container to be restarted must never appear as exited: clients wait for that."""
        live.container = replace(
            live.container,
            state=replace(
                records.ended_state(status, started_at_ns),
                health=live.container.state.health,
                restarting=self._will_restart(live.container, status.code),
            ),
        )

    def on_hello(self, hello: dict[str, Any]) -> None:
        """Reconcile with the keeper's list after connecting: containers missing from it exited while we weren't
        listening.
        """
        running: dict[str, int] = hello["running"]
        ends: dict[str, dict[str, Any]] = hello.get("exits", {})  # for which there was no room on the disk
        self._execs.on_hello(hello.get("execs", []))
        self._probes.on_hello(hello.get("execs", []))
        for live in list(self._live.by_id.values()):
            pid = running.get(live.container.id)
            if live.container.state.status == RunStatus.CREATED and pid is not None and not live.lock.locked():
                # requested by a daemon that was killed before the start was recorded
                live.container = replace(live.container, state=ContainerState(status=RunStatus.RUNNING, pid=pid))
                live.guard(self._layout.bundle(live.container.id))
            if live.container.state.status != RunStatus.RUNNING:
                continue
            if live.container.id in ends:
                self._on_exit(live, ends[live.container.id])
            elif pid is None:
                self._work.spawn(self._handle_missed_end(live))
            elif pid and pid != live.container.state.pid:
                live.container = replace(live.container, state=replace(live.container.state, pid=pid))

    async def catch_up(self, live: ContainerEntry) -> None:
        """Apply what the keeper recorded between our reading of the records and its hello."""
        state = live.container.state
        is_known = state.error or state.started_at_ns or state.finished_at_ns
        if is_known or live.status is not None:
            return
        found = await asyncio.to_thread(records.load_container, self._layout.directory(live.container.id))
        if found is None or live.status is not None or live.container.state.started_at_ns:
            return
        if found.state.status == RunStatus.EXITED:
            live.status = await asyncio.to_thread(records.exit_status_of, self._layout.directory(live.container.id))
            live.container = found
            self.finish(live)
        elif found.state.status == live.container.state.status:
            live.container = found

    async def _handle_missed_end(self, live: ContainerEntry) -> None:
        directory = self._layout.directory(live.container.id)
        status = await asyncio.to_thread(records.exit_status_of, directory)
        status = status or ExitStatus(code=None, finished_at_ns=self._clock.now_ns())
        if live.status is None:
            live.status = status
            self._note_end(live, status, live.container.state.started_at_ns)
            _log.info("container had ended unseen", container_id=live.container.id, code=status.code)
            self.finish(live)

    def _emit_start(self, live: ContainerEntry) -> None:
        """Announce a start, before the exit of a container that has ended by the time its start returns."""
        if not live.is_start_emitted:
            live.is_start_emitted = True
            self._events.emit(live.container, "start")

    def finish(self, live: ContainerEntry) -> None:
        """Announce the end of a run, then clean up in the background so that nobody waits for it."""
        self._health.end(live.container.id)
        self._pressure.note_end(live.container)
        self._execs.forget_container(live.container.id, only_unstarted=True)
        self._emit_start(live)
        if live.container.state.oom_killed and not (live.memory_watch and live.memory_watch.has_emitted):
            self._events.emit(live.container, "oom")
        self._events.emit(live.container, "die", exitCode=str(live.container.state.exit_code))
        self._volumes.emit(live.container, "unmount")
        live.end()
        live.unguard()
        live.release = self._work.spawn(self.release(live.container.id, has_run=True))

    async def fail_start(self, live: ContainerEntry, reason: str) -> None:
        """Record why a container did not start, and release what was prepared for it."""
        before, container_id = live.container.state, live.container.id
        failure = FailedStart(
            code=start_error_code(reason),
            error=reason,
            at_ns=self._clock.now_ns(),
            started_at_ns=before.started_at_ns,
            finished_at_ns=before.finished_at_ns if before.started_at_ns else 0,
        )
        live.container = replace(live.container, state=records.failed_state(failure))
        live.ended.set()
        live.unguard()
        directory = self._layout.directory(container_id)
        await self._work.in_thread(lambda: records.save_failure(directory, failure, self._layout.data_root))
        await self.release(container_id, has_run=False)
        _log.info("container did not start", container_id=container_id, reason=reason)

    async def release(self, container_id: str, has_run: bool) -> None:
        """Unmount a container's root and volumes, and end its log's plugin."""
        await self._work.in_thread(lambda: rootfs.release(self._layout, container_id))
        await self._volumes.mounts.release(container_id)
        await self._plugin_logs.close(container_id, has_run)
