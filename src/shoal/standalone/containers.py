"""The standalone containers of this node (`docker run`): starts them, waits for their exit, restarts and removes them.

`core/standalone/restart.py` makes the decisions, and `container_network.py` provides networks. All of this works in and
out of a swarm, and resumes when the daemon restarts. Requests about containers of tasks go to the engine unchanged; the
worker manages those.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections.abc import Callable

import structlog

from shoal.core.standalone.names import random_name
from shoal.core.standalone.request_mounts import mounts_with, parse_volumes_from
from shoal.core.standalone.restart import after_end, at_start_up, ends_restarts
from shoal.engine.protocol import Engine
from shoal.engine.runtime.root.rootfs import SHARED_MEMORY
from shoal.engine.signals import SIGKILL, parse_signal
from shoal.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.container import Amendment, Container, ContainerConfig, ContainerKind, RunStatus
from shoal.model.containers.standalone import CONTAINER_PREFIX, EndpointRequest
from shoal.standalone.container_network import ContainerNetwork

_log = structlog.get_logger(__name__)

# how long the API waits for containers that start with the daemon; a volume's server may never answer
FIRST_STARTS_SECONDS = 10.0


class _Life:
    """The operations in progress for one container."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()  # one start or stop at a time
        self.following: asyncio.Task[None] | None = None
        self.interrupt = asyncio.Event()  # set if it must not be restarted
        self.was_tried = asyncio.Event()  # clear only until the first attempt to start it with the daemon is over
        self.was_tried.set()
        self.is_kept = False  # don't remove it on exit: whoever stopped it will remove or restart it

    async def wait_until_settled(self) -> None:
        """Wait until the exit of the last run has been handled; returns at once if there was none."""
        if self.following is not None:
            await asyncio.wait({self.following})


class StandaloneContainers:
    """Starts, stops, restarts and removes standalone containers.

    Args:
        engine: has the containers.
        network: provides their networks.
        below: returns a random number below its argument, for container names; None for the system's generator.
    """

    def __init__(self, engine: Engine, network: ContainerNetwork, below: Callable[[int], int] | None = None) -> None:
        self._engine = engine
        self._network = network
        self._below = below or random.SystemRandom().randrange
        self._lives: dict[str, _Life] = {}
        self._sweeping: asyncio.Task[None] | None = None

    async def start_up(self) -> None:
        """Resume running containers, and begin to start those that start with the daemon."""
        containers = [
            container for container in self._engine.list() if container.config.kind is ContainerKind.STANDALONE
        ]
        for container in containers:
            life = self._life(container.id)
            if container.state.status == RunStatus.RUNNING:
                self._follow(container.id, life)
                continue
            verdict = at_start_up(container)
            if verdict.restart_after_ns is not None:
                _log.info("starting a container with the daemon", container=container.id, reason=verdict.why)
                life.was_tried.clear()
                self._follow(container.id, life, begins=True)
            elif verdict.removes:
                await self.remove(container.id)
            else:
                await self._network.detach(container.id)
        await self._network.remove_strays({container.id for container in containers})

    async def wait_for_starts(self) -> None:
        """Wait until the containers that start with the daemon have had their turn, but not for long.

        As with Docker, whatever runs once the daemon is ready expects to find them running.
        """
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FIRST_STARTS_SECONDS):
                for life in list(self._lives.values()):
                    await life.was_tried.wait()

    async def close(self) -> None:
        """Stop managing the containers; they keep running."""
        await cancel_and_wait(self._sweeping, *(life.following for life in self._lives.values()))

    def session_began(self) -> None:
        """A manager is reachable: release the network attachments that could not be released earlier."""
        if self._sweeping is None or self._sweeping.done():
            self._sweeping = asyncio.create_task(self._network.sweep(), name="attachments")
            self._sweeping.add_done_callback(_log_failure)

    async def leave_swarm(self) -> None:
        """Disconnect all containers from networks of the swarm; they keep running."""
        for container in self._engine.list():
            await self._network.leave_swarm(container)

    async def create(self, config: ContainerConfig) -> Container:
        """Create a container, with a random name if none is given.

        Raises:
            NotFound: no such image.
            InvalidArgument: no such container to share something with, or like the engine.
            NameConflict, Unimplemented: like the engine.
        """
        standalone = config.standalone
        if standalone.network_mode.startswith(CONTAINER_PREFIX):
            # as in Docker, that container only has to exist when this one starts
            with contextlib.suppress(NotFound):
                other = self._engine.get(standalone.network_mode.removeprefix(CONTAINER_PREFIX))
                standalone = replace(standalone, network_mode=f"{CONTAINER_PREFIX}{other.id}")
        if standalone.pid_mode.startswith(CONTAINER_PREFIX):
            other = self._other(standalone.pid_mode.removeprefix(CONTAINER_PREFIX))
            standalone = replace(standalone, pid_mode=f"{CONTAINER_PREFIX}{other.id}")
        if standalone.ipc_mode.startswith(CONTAINER_PREFIX):
            other = self._other(standalone.ipc_mode.removeprefix(CONTAINER_PREFIX))
            standalone = replace(standalone, ipc_mode=f"{CONTAINER_PREFIX}{other.id}")
        config = replace(config, standalone_config=standalone)
        others = [
            (self._other(name).config.mounts, read_only)
            for name, read_only in map(parse_volumes_from, standalone.volumes_from)
        ]
        config = replace(config, mounts=mounts_with(config.mounts, others))
        if not config.name:
            taken = {container.config.name for container in self._engine.list()}
            config = replace(config, name=random_name(self._below, taken.__contains__))
        container = await self._engine.create(self._network.identify(config))
        if any(mount.type == "volume" for mount in container.config.mounts):
            # as in Docker, now: other containers may use them before this one starts, which tries again after a failure
            with contextlib.suppress(ShoalError, OSError):
                await self._engine.files.fill_volumes(container.id)
        return container

    def _other(self, reference: str) -> Container:
        """Return a container with which a new one shares something.

        Raises InvalidArgument if there is none: on NotFound, the docker command would pull the new container's image.
        """
        try:
            return self._engine.get(reference)
        except NotFound as error:
            raise InvalidArgument(error.message) from None

    async def start(self, reference: str) -> bool:
        """Start a container, possibly again; returns False if it is running or about to.

        Raises the engine's errors, and Unavailable, NotFound, Forbidden for its networks.
        """
        container = self._engine.get(reference)
        if container.config.kind is ContainerKind.TASK:
            if container.state.status == RunStatus.RUNNING:
                return False
            await self._engine.start(container.id)
            return True
        if container.state.paused:
            raise Conflict("cannot start a paused container, try unpause instead")
        life = self._life(container.id)
        while not _is_up(container):
            await life.wait_until_settled()
            async with life.lock:
                container = self._engine.get(container.id)
                if _is_up(container) or (life.following is not None and not life.following.done()):
                    continue
                life.interrupt.clear()
                await self._first_start(container, life)
                self._follow(container.id, life)
                return True
        return False

    async def stop(self, reference: str, timeout_seconds: float | None = None, signal: str | None = None) -> bool:
        """Stop a container so that its restart policy doesn't restart it; returns False if it isn't running."""
        container = self._engine.get(reference)
        if not _is_up(container):
            return False
        if container.config.kind is ContainerKind.TASK:
            await self._engine.stop(container.id, timeout_seconds, signal)
            return True
        life = self._life(container.id)
        await self._mark_stopped_by_user(container.id)
        life.interrupt.set()
        await self._stop(container.id, life, timeout_seconds, signal)
        return True

    async def restart(self, reference: str, timeout_seconds: float | None = None, signal: str | None = None) -> None:
        """Stop a container if it is running, and start it. One that would be removed on exit is kept."""
        container = self._engine.get(reference)
        if container.config.kind is ContainerKind.TASK:
            await self._engine.stop(container.id, timeout_seconds, signal)
        elif _is_up(container):
            life = self._life(container.id)
            life.is_kept = True
            try:
                life.interrupt.set()
                await self._stop(container.id, life, timeout_seconds, signal)
            finally:
                life.is_kept = False
        await self.start(container.id)
        self._engine.events.emit(self._engine.get(container.id), "restart")

    async def kill(self, reference: str, signal: str) -> None:
        """Send a signal to a container. One that is about to be restarted has no process: it stays stopped instead."""
        container = self._engine.get(reference)
        if container.config.kind is ContainerKind.TASK:
            await self._engine.kill(container.id, signal)
            return
        number, own = parse_signal(signal), container.config.stop_signal
        if not _is_up(container):
            # raises Conflict
            await self._engine.kill(container.id, signal)
        ends = ends_restarts(number, parse_signal(own) if own else None)
        if ends:
            # before the signal is sent: a daemon killed in between must not restart the container
            await self._mark_stopped_by_user(container.id)
            await self._kill_for_good(container.id, number)
        elif not container.state.restarting:
            await self._engine.kill(container.id, signal)

    async def _kill_for_good(self, container_id: str, signal: int) -> None:
        life = self._life(container_id)
        if self._engine.get(container_id).state.restarting:
            life.interrupt.set()
        async with life.lock:
            # it may have exited meanwhile
            with contextlib.suppress(Conflict):
                await self._engine.kill(container_id, str(signal))
        if signal == SIGKILL or self._engine.get(container_id).state.status != RunStatus.RUNNING:
            await life.wait_until_settled()

    async def remove(self, reference: str, force: bool = False, keeps_volumes: bool = False) -> None:
        """Remove a stopped container (with `force`, a running one too) and its files. Raises Conflict.

        `keeps_volumes`: its anonymous volumes remain.
        """
        container = self._engine.get(reference)
        if container.config.kind is ContainerKind.TASK:
            await self._engine.remove(container.id, force, keeps_volumes)
            return
        if _is_up(container) and not force:
            word = "restarting" if container.state.restarting else "running"
            raise Conflict(
                f'cannot remove container "/{container.config.name}": container is {word}: '
                "stop the container before removing or force remove"
            )
        life = self._life(container.id)
        life.is_kept = True
        life.interrupt.set()
        async with life.lock:
            # a start may have ended while this waited
            if _is_up(self._engine.get(container.id)):
                await self._engine.stop(container.id, 0, "SIGKILL")
        await life.wait_until_settled()
        await self._delete(container.id, keeps_volumes)

    async def update(self, reference: str, change: Callable[[ContainerConfig], ContainerConfig]) -> None:
        """Change a container's limits and restart policy. Raises the errors of `change` and of the engine."""
        container = self._engine.get(reference)
        # containers of tasks are removed elsewhere, so nothing may be kept for them here
        async with (
            self._life(container.id).lock
            if container.config.kind is ContainerKind.STANDALONE
            else contextlib.nullcontext()
        ):
            await self._engine.changes.update(container.id, change(self._engine.get(container.id).config))

    async def connect(self, reference: str, endpoint: EndpointRequest) -> None:
        """Connect a container to a network. Raises the same errors as `ContainerNetwork.connect`."""
        container = self._standalone(reference)
        async with self._life(container.id).lock:
            await self._network.connect(self._engine.get(container.id), endpoint)

    async def disconnect(self, reference: str, network: str, is_forced: bool = False) -> None:
        """Disconnect a container from a network. Raises the same errors as `ContainerNetwork.disconnect`."""
        container = self._standalone(reference)
        async with self._life(container.id).lock:
            await self._network.disconnect(self._engine.get(container.id), network, is_forced)

    async def remove_link(self, reference: str, alias: str) -> None:
        """Make a container forget another one that it knows by an alias. Raises NotFound."""
        container = self._standalone(reference)
        async with self._life(container.id).lock:
            await self._network.remove_link(self._engine.get(container.id), alias)

    def _standalone(self, reference: str) -> Container:
        container = self._engine.get(reference)
        if container.config.kind is ContainerKind.TASK:
            raise Forbidden(
                f"container {container.config.name} belongs to a task: its networks are those in its service's spec"
            )
        return container

    # -- internals

    def _life(self, container_id: str) -> _Life:
        return self._lives.setdefault(container_id, _Life())

    async def _mark_stopped_by_user(self, container_id: str) -> None:
        """Record a manual stop before it happens: a daemon killed in between must not restart the container."""
        config = self._engine.get(container_id).config
        standalone = config.standalone
        if not standalone.stopped_by_hand:
            change = Amendment(config=replace(config, standalone_config=replace(standalone, stopped_by_hand=True)))
            # a container can be stopped although the disk takes no writes any more
            await self._engine.changes.amend(container_id, change, durable=False)

    async def _stop(self, container_id: str, life: _Life, timeout_seconds: float | None, signal: str | None) -> None:
        # find it now: it may be removed when it exits
        container = self._engine.get(container_id)
        async with life.lock:
            await self._engine.stop(container_id, timeout_seconds, signal)
        self._engine.events.emit(container, "stop")
        await life.wait_until_settled()

    async def _first_start(self, container: Container, life: _Life) -> None:
        """Start a container for a user or at the start of the daemon."""
        try:
            config = self._with_shared(await self._network.attach(container))
            standalone = replace(config.standalone, stopped_by_hand=False)
            change = Amendment(config=replace(config, standalone_config=standalone), restart_count=0)
            await self._engine.changes.amend(container.id, change)
            await self._engine.start(container.id)
            await self._network.update_linking(container.id)
        except BaseException as error:
            # Unavailable: it is tried again
            reason = error.message if isinstance(error, ShoalError) and not isinstance(error, Unavailable) else ""
            if reason and self._engine.get(container.id).state.error != reason:
                await self._engine.fail_start(container.id, reason)
            await self._network.detach(container.id)
            if (
                container.config.kind is ContainerKind.STANDALONE
                and container.config.standalone.auto_remove
                and not life.is_kept
            ):
                await self._delete(container.id)
            raise

    def _with_shared(self, config: ContainerConfig) -> ContainerConfig:
        """Add the namespaces that a container shares with others. Raises ShoalError, InvalidArgument."""
        standalone = config.standalone
        if standalone.pid_mode.startswith(CONTAINER_PREFIX):
            other = self._running(standalone.pid_mode, "PID")
            config = replace(config, pid_namespace=f"/proc/{other.state.pid}/ns/pid")
        if standalone.ipc_mode.startswith(CONTAINER_PREFIX):
            other = self._running(standalone.ipc_mode, "IPC")
            shared = other.config.shared_memory
            if other.config.ipc_mode == "shareable":
                shared = f"{other.run_directory}/{SHARED_MEMORY}"
            elif "ipc" in other.config.host_namespaces:
                shared = "/dev/shm"  # noqa: S108
            if not shared:
                raise InvalidArgument(
                    f"failed to join IPC namespace: container {other.id}: non-shareable IPC (hint: use "
                    "IpcMode:shareable for the donor container) (--ipc shareable)"
                )
            config = replace(config, ipc_namespace=f"/proc/{other.state.pid}/ns/ipc", shared_memory=shared)
        return config

    def _running(self, mode: str, kind: str) -> Container:
        """Return the container in `container:ID`, which has to run."""
        try:
            other = self._other(mode.removeprefix(CONTAINER_PREFIX))
        except InvalidArgument as error:
            raise InvalidArgument(f"failed to join {kind} namespace: {error.message}") from None
        if other.state.status != RunStatus.RUNNING:
            raise ShoalError(f"failed to join {kind} namespace: container {other.id} is not running")
        return other

    def _follow(self, container_id: str, life: _Life, begins: bool = False) -> None:
        life.following = asyncio.create_task(self._follow_to_the_end(container_id, life, begins), name="container")
        life.following.add_done_callback(_log_failure)

    async def _follow_to_the_end(self, container_id: str, life: _Life, begins: bool) -> None:
        """Wait for the container's exit, restart it as long as its policy says so, and clean up afterwards."""
        pause_ns = 0
        if begins and not await self._start_with_daemon(container_id, life):
            return
        while True:
            followed_since = time.monotonic()
            status = await self._engine.wait(container_id)
            container = self._engine.get(container_id)
            # the clock may have been set back meanwhile
            followed_ns = round((time.monotonic() - followed_since) * SECOND_NS)
            ran_ns = max(status.finished_at_ns - container.state.started_at_ns, followed_ns)
            standalone = container.config.standalone
            verdict = after_end(standalone, status.code, ran_ns, container.restart_count, pause_ns)
            _log.info("a standalone container exited", container=container_id, code=status.code, reason=verdict.why)
            if verdict.restart_after_ns is None or life.interrupt.is_set():
                if container.state.restarting:
                    await self._engine.changes.amend(container_id, Amendment(restarting=False), durable=False)
                break
            pause_ns = verdict.restart_after_ns
            if not await self._start_again(container, life, pause_ns):
                break
        await self._network.detach(container_id)
        if verdict.removes and not life.is_kept:
            await self._delete(container_id)

    async def _start_with_daemon(self, container_id: str, life: _Life) -> bool:
        """Start a container that was running when the daemon stopped; returns False if it fails."""
        pause_ns = SECOND_NS // 10
        while not life.interrupt.is_set():
            try:
                async with life.lock:
                    await self._first_start(self._engine.get(container_id), life)
                return True
            except Unavailable as error:
                # no manager has announced its networks yet
                _log.info("a container is waiting to be started", container=container_id, reason=error.message)
            except ShoalError as error:
                _log.warning("could not start a container", container=container_id, reason=error.message)
                return False
            finally:
                life.was_tried.set()
            await _pause(life, pause_ns)
            pause_ns = min(2 * pause_ns, 5 * SECOND_NS)
        return False

    async def _start_again(self, container: Container, life: _Life, pause_ns: int) -> bool:
        """Restart a container after a pause; returns False if that is no longer wanted, or fails."""
        change = Amendment(restart_count=container.restart_count + 1, restarting=True)
        await self._engine.changes.amend(container.id, change)
        await _pause(life, pause_ns)
        async with life.lock:
            try:
                if not life.interrupt.is_set():
                    await self._engine.start(container.id)
                    return True
            except ShoalError as error:
                _log.warning("could not restart a container", container=container.id, reason=error.message)
        await self._engine.changes.amend(container.id, Amendment(restarting=False))
        return False

    async def _delete(self, container_id: str, keeps_volumes: bool = False) -> None:
        await self._network.detach(container_id)
        with contextlib.suppress(NotFound):
            await self._engine.remove(container_id, True, keeps_volumes)
        self._lives.pop(container_id, None)


def _is_up(container: Container) -> bool:
    """Whether a container is running or about to be restarted."""
    return container.state.status == RunStatus.RUNNING or container.state.restarting


async def _pause(life: _Life, pause_ns: int) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(pause_ns / SECOND_NS):
            await life.interrupt.wait()


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None and not isinstance(error, NotFound):
        _log.error("managing a container failed", exc_info=error)
