"""What the keeper reports to the engine: exits of containers, and starts that an earlier daemon requested.

Events and answers arrive over one connection but are handled by different tasks, so the exit of a short-lived container
can be processed before the answer to its start. An exit is therefore recorded for any container the engine knows,
whether or not its start has returned.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Any, TypeVar

import structlog

from shoal.core.plain_life import will_restart
from shoal.engine import records
from shoal.engine.health.checks import HealthChecks
from shoal.engine.health.probes import Probes
from shoal.engine.inside import InsideContainers
from shoal.engine.live import ContainerEntry
from shoal.engine.memory_watch import MemoryWatch
from shoal.engine.runtime.running_root import leave_to_container
from shoal.engine.runtime.start_errors import start_error_text
from shoal.engine.volumes.node_volumes import NodeVolumes
from shoal.model.base import replace
from shoal.model.container import ContainerState, ExitStatus

T = TypeVar("T")
_log = structlog.get_logger(__name__)


class KeeperEvents(InsideContainers):
    """The attributes below are set by `RuncEngine`."""

    volumes: NodeVolumes
    _probes: Probes
    _health: HealthChecks
    _files: Executor

    def _spawn(self, work: Any) -> asyncio.Task[None]:
        raise NotImplementedError

    async def _in_thread(self, work: Callable[[], T]) -> T:
        raise NotImplementedError

    async def _fail_start(self, live: ContainerEntry, reason: str) -> None:
        raise NotImplementedError

    def _on_event(self, event: dict[str, Any]) -> None:
        """Handle an event of the keeper: an exit, or the outcome of a start that an earlier daemon requested."""
        if event["event"] == "exec-exit":
            if not self._probes.on_exit(event["id"], event["code"]):
                self._take_exec_end(event["id"], event["code"])
            return
        live = self._live.by_id.get(str(event.get("id")))
        if live is None or live.status is not None:
            return
        if event["event"] == "exit":
            self._on_exit(live, event)
        elif live.container.state.status != "running":
            return  # a start of our own, which is answered
        elif event["event"] == "started":
            self._note_start(live, event)
        elif event["event"] == "start-failed":
            reason = start_error_text(str(event["error"]), live.container.arguments[0])
            self._spawn(self._fail_start(live, reason))

    def _note_start(self, live: ContainerEntry, answer: dict[str, Any]) -> None:
        state = ContainerState(status="running", pid=answer["pid"], started_at_ns=answer["started_at_ns"])
        live.container = replace(live.container, state=state)
        self._accompany(live)

    def _accompany(self, live: ContainerEntry, is_new: bool = True) -> None:
        """Prepare for the rest of a run, which has just begun unless an earlier daemon started it."""
        self._tell_start(live)
        self._leave_root(live)
        if live.container.config.memory_bytes and live.memory_watch is None:
            # it may have ended already
            with contextlib.suppress(OSError):
                live.memory_watch = MemoryWatch(
                    self._layout.memory_cgroup(live.container.id),
                    lambda: self.events.tell(live.container, "oom"),
                    is_new,
                )

    def _leave_root(self, live: ContainerEntry) -> None:
        """Unmount the root filesystem on the host, unless the runtime is still at work.

        In this thread, before anything that a later start does there.
        """
        if live.container.state.pid:
            self._files.submit(leave_to_container, self._layout, live.container.id)

    def _on_exit(self, live: ContainerEntry, event: dict[str, Any]) -> None:
        live.status = ExitStatus(
            code=event["code"], finished_at_ns=event["finished_at_ns"], oom_killed=event["oom_killed"]
        )
        self._note_end(live, live.status, int(event["started_at_ns"]))
        _log.info("container ended", container_id=live.container.id, code=event["code"], oom=event["oom_killed"])
        self._finish(live)

    def _note_end(self, live: ContainerEntry, status: ExitStatus, started_at_ns: int) -> None:
        """Set the state after a run. A container to be restarted must never appear as exited: clients wait for that."""
        live.container = replace(
            live.container,
            state=replace(
                records.ended_state(status, started_at_ns),
                health=live.container.state.health,
                restarting=will_restart(live.container, status.code),
            ),
        )

    def _on_hello(self, hello: dict[str, Any]) -> None:
        """Reconcile with the keeper's list after connecting: containers missing from it exited while we weren't
        listening.
        """
        running: dict[str, int] = hello["running"]
        ends: dict[str, dict[str, Any]] = hello.get("exits", {})  # for which there was no room on the disk
        self._execs.on_hello(hello.get("execs", []))
        self._probes.on_hello(hello.get("execs", []))
        for live in list(self._live.by_id.values()):
            pid = running.get(live.container.id)
            if live.container.state.status == "created" and pid is not None and not live.lock.locked():
                # requested by a daemon that was killed before the start was recorded
                live.container = replace(live.container, state=ContainerState(status="running", pid=pid))
                live.guard(self._layout.bundle(live.container.id))
            if live.container.state.status != "running":
                continue
            if live.container.id in ends:
                self._on_exit(live, ends[live.container.id])
            elif pid is None:
                self._spawn(self._take_missed_end(live))
            elif pid and pid != live.container.state.pid:
                live.container = replace(live.container, state=replace(live.container.state, pid=pid))

    async def _catch_up(self, live: ContainerEntry) -> None:
        """Apply what the keeper recorded between our reading of the records and its hello."""
        state = live.container.state
        is_known = state.error or state.started_at_ns or state.finished_at_ns
        if is_known or live.status is not None:
            return
        found = await asyncio.to_thread(records.load_container, self._layout.directory(live.container.id))
        if found is None or live.status is not None or live.container.state.started_at_ns:
            return
        if found.state.status == "exited":
            live.status = await asyncio.to_thread(records.exit_status_of, self._layout.directory(live.container.id))
            live.container = found
            self._finish(live)
        elif found.state.status == live.container.state.status:
            live.container = found

    async def _take_missed_end(self, live: ContainerEntry) -> None:
        directory = self._layout.directory(live.container.id)
        status = await asyncio.to_thread(records.exit_status_of, directory)
        status = status or ExitStatus(code=None, finished_at_ns=self._clock.now_ns())
        if live.status is None:
            live.status = status
            self._note_end(live, status, live.container.state.started_at_ns)
            _log.info("container had ended unseen", container_id=live.container.id, code=status.code)
            self._finish(live)

    def _tell_start(self, live: ContainerEntry) -> None:
        """Announce a start, before the exit of a container that has ended by the time its start returns."""
        if not live.is_start_told:
            live.is_start_told = True
            self.events.tell(live.container, "start")

    def _finish(self, live: ContainerEntry) -> None:
        """Announce the end of a run, then clean up in the background so that nobody waits for it."""
        self._health.end(live.container.id)
        self._execs.forget_container(live.container.id, only_unstarted=True)
        self._tell_start(live)
        if live.container.state.oom_killed and not (live.memory_watch and live.memory_watch.has_told):
            self.events.tell(live.container, "oom")
        self.events.tell(live.container, "die", exitCode=str(live.container.state.exit_code))
        self.volumes.tell(live.container, "unmount")
        live.end()
        live.unguard()
        live.release = self._spawn(self._release(live.container.id, has_run=True))
