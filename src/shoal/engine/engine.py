"""RuncEngine: runs the containers of one node with runc or crun, behind the interface in `engine/protocol.py`.

This module decides what happens when. How it is done is in `records` (state on disk), `runtime` (root filesystem,
mounts and OCI spec), `images`, and `keeper_client`.

The keeper, a separate process, is the parent of all containers; `runs` handles what it reports. Whatever
neither starts nor stops a container is done by a part of the engine: `changes`, `files`, `streams` or `execs`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Any

import structlog

from shoal.core.containers.defaults import with_log_and_limits
from shoal.core.containers.runtimes import find_runtime
from shoal.engine import records
from shoal.engine.changes import ContainerChanges
from shoal.engine.container_files import ContainerFiles
from shoal.engine.deadlines import KeeperDeadlines
from shoal.engine.events import NodeEvents
from shoal.engine.full_disk import refusing_clearly
from shoal.engine.health.checks import HealthChecks
from shoal.engine.health.probes import Probes
from shoal.engine.image_lease import ImageLease
from shoal.engine.images.images import LocalImages
from shoal.engine.keeper_client import KeeperClient
from shoal.engine.live import ContainerEntry, LiveContainers, images_of, wait_for
from shoal.engine.logs.archive import LogArchive
from shoal.engine.logs.forwarding import check_log_driver, open_receiver
from shoal.engine.logs.plugin_logs import PluginLogs
from shoal.engine.logs.tags import check_log_tag
from shoal.engine.plugins.node_plugins import NodePlugins
from shoal.engine.plugins.store import PluginStore
from shoal.engine.pressure.watch import PressureWatch
from shoal.engine.project_files.carried_ledgers import CarriedLedgers
from shoal.engine.project_files.filled_mount import FilledMount
from shoal.engine.project_files.staging import discard_all_staged
from shoal.engine.protocol import Images, Overtime
from shoal.engine.runs import ContainerRuns, WillRestart
from shoal.engine.runtime.apparmor import with_apparmor
from shoal.engine.runtime.cdi import device_names
from shoal.engine.runtime.completion import complete
from shoal.engine.runtime.freezer import is_frozen
from shoal.engine.runtime.host import Host, check_cgroups, read_host
from shoal.engine.runtime.log_options import keeps_log
from shoal.engine.runtime.oci import arguments_of, check_config
from shoal.engine.runtime.preparation import (
    create_filled_folders,
    fill_mount,
    load_containers,
    prepare_fillings,
    prepare_run,
    run_request,
    stop_signal_of,
)
from shoal.engine.runtime.programs import NodeRuntimes
from shoal.engine.runtime.root import rootfs
from shoal.engine.runtime.root.bind_sources import foreign_sources, prepare_binds, source_on_host
from shoal.engine.runtime.root.socket_mounts import renew_socket_mounts
from shoal.engine.runtime.start_errors import start_error_text
from shoal.engine.signals import SIGKILL, parse_signal
from shoal.engine.stopping import signal_and_wait
from shoal.engine.streams.containers import ContainerStreams
from shoal.engine.streams.execs import Execs
from shoal.engine.volumes.local_volumes import LocalVolumes
from shoal.engine.volumes.node_volumes import NodeVolumes
from shoal.engine.volumes.plugin_volumes import PluginVolumes
from shoal.engine.work import ContainerWork
from shoal.errors import Conflict, InvalidArgument, NotFound, ShoalError
from shoal.lib.clock import Clock, SystemClock
from shoal.lib.ids import Ids
from shoal.lib.supervise import shielded
from shoal.lib.threads import in_own_thread
from shoal.model.base import replace
from shoal.model.containers.container import (
    Container,
    ContainerConfig,
    ContainerDefaults,
    ContainerKind,
    ContainerState,
    ExitStatus,
    Health,
    HealthStatus,
    RunStatus,
    WaitCondition,
)
from shoal.model.containers.project_files import Filling
from shoal.model.containers.runtimes import RUNC, Runtimes
from shoal.model.containers.spec import DNSConfig

_log = structlog.get_logger(__name__)

KILL_WAIT_SECONDS = 30.0


class RuncEngine:
    """The containers of one node.

    Args:
        data_root: persistent state: container records and volumes.
        exec_root: state that lasts until reboot: sockets, bundles and secrets (on a tmpfs).
        image_root: images; several daemons may share it.
        daemon_id: part of cgroup names, so that several daemons share a machine.
        clock: source of time.
        ids: source of ids.
        insecure_registries: registries besides those on loopback that use plain HTTP.
        registry_mirrors: URLs tried before Docker Hub for Docker Hub's images.
        names: name servers for containers that configure none.
        runtimes: the runtimes that containers can have.
        cdi_directories: contain descriptions of devices that containers can request by name.
        defaults: settings for containers that leave these out.
    """

    events: NodeEvents
    images: Images
    local_images: LocalImages

    def __init__(
        self,
        data_root: Path,
        exec_root: Path,
        image_root: Path,
        daemon_id: str,
        clock: Clock | None = None,
        ids: Ids | None = None,
        insecure_registries: tuple[str, ...] = (),
        registry_mirrors: tuple[str, ...] = (),
        names: DNSConfig | None = None,
        host: Host | None = None,
        runtimes: Runtimes | None = None,
        cdi_directories: tuple[str, ...] = (),
        defaults: ContainerDefaults | None = None,
        will_restart: WillRestart = lambda _container, _exit_code: False,
    ) -> None:
        for path in (data_root, exec_root, image_root):
            path.mkdir(parents=True, exist_ok=True, mode=0o711)
        self._clock = clock or SystemClock()
        self._ids = ids or Ids()
        self.host = host or with_apparmor(read_host())
        self._runtimes = NodeRuntimes(runtimes or Runtimes(), self.host)
        self._live = LiveContainers()
        self.events = NodeEvents(self._clock)
        self.local_images = LocalImages(
            image_root.resolve(),
            daemon_id,
            self.host.machine,
            self._clock,
            self._live.using,
            self.events,
            insecure_registries,
            registry_mirrors,
        )
        self.images = self.local_images
        self._layout = rootfs.ContainerLayout(
            data_root.resolve(),
            exec_root.resolve(),
            self.local_images.content.layers,
            daemon_id,
            self.host,
            names,
            cdi_directories,
            defaults,
        )
        self._make_drivers(daemon_id)
        self._lease = ImageLease(self.local_images, self._live)
        self._make_parts(will_restart)

    def _make_parts(self, will_restart: WillRestart) -> None:
        live, layout, events, clock = self._live, self._layout, self.events, self._clock
        self._work = work = ContainerWork(layout)
        self._keeper = keeper = KeeperClient(
            layout.exec_root,
            layout.data_root,
            layout.keeper_cgroup,
            lambda event: self._runs.on_event(event),  # noqa: PLW0108 - the parts need the keeper first
            lambda hello: self._runs.on_hello(hello),  # noqa: PLW0108
        )
        self.execs = Execs(live, layout, work, events, clock, keeper, self._ids)
        self.deadlines = KeeperDeadlines(keeper, lambda: layout.host, layout.cgroup)
        self._probes = Probes(layout, keeper, self._ids)
        self.pressure = PressureWatch(layout, self.list)
        self._health = HealthChecks(
            self._probes, clock, self._ids, work.in_thread, events, self.pressure.explain_timeout
        )
        self._runs: ContainerRuns = ContainerRuns(
            live,
            layout,
            work,
            events,
            clock,
            self.volumes,
            self._plugin_logs,
            self.execs,
            self._probes,
            self._health,
            self.pressure,
            will_restart,
        )
        self.changes = ContainerChanges(live, layout, work, events, self.deadlines)
        self.files = ContainerFiles(
            live, layout, work, events, self.volumes, self.local_images, self._runs, self.changes
        )
        self.log_archive = LogArchive(layout.data_root / "task-logs", clock, lambda: layout.defaults)
        self.ledgers = CarriedLedgers(layout.data_root)
        self.streams = ContainerStreams(live, layout, events, clock, keeper)

    def _make_drivers(self, daemon_id: str) -> None:
        layout = self._layout
        store = PluginStore(layout.data_root, self.local_images.registries, self.host.machine, self._ids, self.events)
        self.plugins = NodePlugins(store, layout, lambda: find_runtime(self.runtimes, self.runtimes.default))
        self._plugin_logs = PluginLogs(layout.exec_root / "plugins" / "logs", self.plugins)
        of_plugins = PluginVolumes(layout.data_root / "plugins" / "volumes", self.plugins, self._clock)
        self.volumes = NodeVolumes(
            LocalVolumes(layout.volumes, self._clock), of_plugins, self.list, self.events, daemon_id
        )

    # start-up and shutdown

    async def start_up(self) -> None:
        """Load the records, re-adopt running containers, remove unfinished ones, and connect to the keeper."""
        for part in (
            self._layout.make,
            lambda: self._runtimes.start_up(self._layout),
            self.local_images.start_up,
            self.volumes.start_up,
            self._plugin_logs.start_up,
            self.execs.start_up,
            self._probes.start_up,
            lambda: discard_all_staged(self._layout.data_root),
        ):
            await asyncio.to_thread(part)
        await self.plugins.start_up()
        containers = await asyncio.to_thread(load_containers, self._layout)
        self.volumes.mounts.start_up(containers)
        for container in containers:
            live = self._live.add(container)
            if container.state.status == RunStatus.RUNNING:
                paused = await asyncio.to_thread(is_frozen, self.host, self._layout.cgroup(container.id))
                live.container = replace(container, state=replace(container.state, paused=paused))
                live.guard(self._layout.bundle(live.container.id))
            elif container.state.status == RunStatus.EXITED:
                live.status = await asyncio.to_thread(records.exit_status_of, self._layout.directory(container.id))
                self._runs.finish(live)
            elif container.state.error:
                live.ended.set()
        await self._lease.renew()
        await self._keeper.start_up(has_containers=bool(containers))
        for live in list(self._live.by_id.values()):
            await self._runs.catch_up(live)
            if live.container.state.status == RunStatus.RUNNING:
                self._runs.monitor(live, is_new=False)
                self._health.begin(live, is_adopted=True)
                await self._renew_socket_mounts(live.container)
        # left by starts, copies and removals that the last daemon didn't finish
        for container_id in {*self.volumes.mounts.holders, *self._plugin_logs.containers}:
            if (entry := self._live.by_id.get(container_id)) is None:
                self._work.spawn(self._runs.release(container_id, has_run=False))
            elif entry.container.state.status != RunStatus.RUNNING and entry.release is None:
                entry.release = self._work.spawn(self._runs.release(container_id, has_run=False))

    async def _renew_socket_mounts(self, container: Container) -> None:
        if any(mount.type == "bind" for mount in container.config.mounts):
            bundle, sockets = self._layout.bundle(container.id), self._layout.defaults.api_sockets
            await asyncio.to_thread(renew_socket_mounts, bundle, container.state.pid, sockets)

    async def close(self, stop_keeper: bool = False) -> None:
        """Disconnect from the containers, which keep running. `stop_keeper`: also stop the keeper if nothing runs."""
        await self.execs.close()
        await self._work.finish()
        # after the starts in progress, which begin checks
        await self._health.close()
        running = any(live.container.state.status == RunStatus.RUNNING for live in self._live.by_id.values())
        await self.plugins.close(stops_plugins=not running)
        # an idle keeper would only wait for its timeout, and if it were killed, nobody would remove its cgroup
        if not running and await self._keeper.stop_keeper() and stop_keeper:
            await asyncio.to_thread(self._layout.unmake)
        await self._keeper.close()
        if not running:
            await asyncio.to_thread(self._layout.remove_cgroups)
        for live in self._live.by_id.values():
            live.unguard()
        self._work.close()
        self.local_images.close()

    @property
    def keeper_pid(self) -> int:
        """The pid of the keeper this engine is connected to, 0 if there is none."""
        return self._keeper.pid

    @property
    def runtimes(self) -> Runtimes:
        """The runtimes that new containers can have."""
        keeper = self._keeper
        return self._runtimes.available(keeper.outdated_text("other runtimes") if keeper.is_outdated else "")

    @property
    def runtime_version(self) -> str:
        """The version of the default runtime, empty until it is known."""
        runtime = find_runtime(self.runtimes, self.runtimes.default)
        return self._runtimes.facts(runtime).version if self._runtimes.has_examined(runtime) else ""

    def configure(self, runtimes: Runtimes, defaults: ContainerDefaults) -> None:
        """Change the runtimes for new containers, and settings for those that leave them out."""
        self._runtimes.chosen, self._layout.defaults = runtimes, defaults

    def foreign_mounts(self, container: Container) -> tuple[str, ...]:
        """Return the paths at which a container sees another engine, probably by mistake."""
        return foreign_sources(self._layout, container.config)

    # the `Engine` protocol

    def source_on_host(self, source: str) -> str:
        """Return the path that is mounted if a container asks for this one."""
        return source_on_host(self._layout, source)

    def filled_mount(self, source: str, name: str) -> FilledMount:
        return FilledMount(self._layout.data_root, source, name)

    async def fill_mount(self, source: str, filling: Filling) -> None:
        owner = filling.files.owner
        await in_own_thread(
            lambda: fill_mount(self._layout, self.local_images, source, filling, owner, may_write=False)
        )

    async def prepare_fillings(self, container: str) -> None:
        await in_own_thread(prepare_fillings, self._layout, self.local_images, self.get(container))

    async def create_filled_folders(self, container: str) -> None:
        await in_own_thread(create_filled_folders, self._layout, self.local_images, self.get(container))

    def has_spare_memory(self) -> bool:
        return self.pressure.is_half_empty

    def device_names(self) -> tuple[str, ...]:
        """Return the devices that containers can request by name. Blocking."""
        return device_names(self._layout.cdi_directories)

    async def create(self, config: ContainerConfig) -> Container:
        """Create a container. Raises NotFound (image), NameConflict, or InvalidArgument if the host can't run it."""
        return await self._work.to_the_end(self._create(config))

    async def _create(self, config: ContainerConfig) -> Container:
        config = with_log_and_limits(config, self._layout.defaults)
        await check_log_driver(config, self._plugin_logs)
        config = replace(config, runtime=config.runtime or self.runtimes.default)
        runtime = find_runtime(self.runtimes, config.runtime)
        if not self._runtimes.has_examined(runtime):
            await asyncio.to_thread(self._runtimes.facts, runtime)
        image = self.images.get(config.image_id or config.image)
        container_id = self._ids.new_hex()
        name = self._live.checked_name(config.name, container_id)
        check_cgroups(self._layout.host)
        check_config(config, self._runtimes.host_for(runtime))
        if config.stop_signal:
            parse_signal(config.stop_signal)
        arguments = arguments_of(config, image)
        config = complete(replace(config, name=name), image, self.images.get, self._layout, self._ids.new_hex)
        directory = self._layout.directory(container_id)
        container = Container(
            id=container_id,
            config=replace(config, files=tuple(replace(file, content=b"") for file in config.files)),
            image_id=image.id,
            created_at_ns=self._clock.now_ns(),
            state=ContainerState(status=RunStatus.CREATED),
            arguments=arguments,
            run_directory=str(self._layout.bundle(container_id)),
            log_path=str(directory / f"{container_id}-json.log") if keeps_log(config) else "",
        )
        check_log_tag(container)
        live = self._live.add(container)
        self._layout.note_cgroup(container)

        def make() -> None:
            prepare_binds(self._layout, config)
            directory.mkdir(mode=0o710)
            rootfs.put_files(self._layout, container_id, config)
            records.save_container(directory, live.container)

        async with live.lock:
            try:
                await self._lease.renew(images_of(container))
                live.container = container = replace(container, config=await self.volumes.create_for(container.config))
                await self._work.in_thread(make)
            except BaseException:
                self._live.forget(container)
                await self.volumes.remove_anonymous(config)
                await shielded(asyncio.to_thread(rootfs.discard, self._layout, container_id))
                raise
        self.events.emit(container, "create")
        _log.info("container created", container_id=container_id, name=name, image=config.image)
        return container

    async def start(self, container: str) -> Container:
        """Start a created container and return it with its pid. Raises InvalidArgument with runc's reason."""
        return await self._work.to_the_end(self._start(self._live.find(container)))

    async def _start(self, live: ContainerEntry) -> Container:
        async with live.lock:
            if live.container.state.status == RunStatus.RUNNING:
                return live.container
            if live.release is not None:
                await shielded(live.release)
            container_id = live.container.id
            live.begin()
            try:
                requested = await self._prepare_run(live.container)
                live.guard(self._layout.bundle(live.container.id))
                # before the start, as in Docker: the container may end, and unmount them, at any time after it
                self.volumes.emit(live.container, "mount")
                response = await self._keeper.request("run", **requested)
            except ShoalError as error:
                await self._runs.fail_start(live, error.message)
                raise
            except OSError as error:
                await self._runs.fail_start(live, str(error))
                raise ShoalError(f"cannot start container {container_id}: {error}") from error
            if "error" in response:
                reason = start_error_text(str(response["error"]), live.container.arguments[0])
                await self._runs.fail_start(live, reason)
                raise InvalidArgument(reason)
            if live.status is None:
                self._runs.note_start(live, response)
                self._health.begin(live)
            _log.info("container started", container_id=container_id, pid=response["pid"])
            return live.container

    async def fail_start(self, container: str, reason: str) -> None:
        """Record why a container could not be started, for a reason outside the engine."""
        live = self._live.find(container)
        async with live.lock:
            if live.container.state.status != RunStatus.RUNNING:
                await self._runs.fail_start(live, reason)

    async def wait(self, container: str, condition: WaitCondition = WaitCondition.ENDED) -> ExitStatus:
        """Wait until a container has exited (returns at once if it has) or `condition` holds. Raises NotFound."""
        live = self._live.find(container)
        status = await wait_for(live, condition)
        await _wait_for_plugins(live)
        return status

    def check_repeatedly(self, container: str, command: str) -> AsyncGenerator[int | None, None]:
        """Yield the exit codes of a shell command (None: timed out), until the container exits or is unhealthy."""
        return self._health.repeat(self._live.find(container), command)

    async def wait_for_health(self, container: str, wanted: frozenset[HealthStatus]) -> Health | None:
        """Wait until the health status is one of `wanted`. Returns None without a health check, or after the exit."""
        live = self._live.find(container)
        while True:
            health = live.container.state.health
            if health is None or live.container.state.status != RunStatus.RUNNING:
                return None
            if health.status in wanted:
                return health
            await live.news.wait()

    async def stop(
        self,
        container: str,
        timeout_seconds: float | None = None,
        signal: str | None = None,
        overtime: Overtime | None = None,
    ) -> float:
        """See `Engine.stop`."""
        live = self._live.find(container)
        if live.container.state.status != RunStatus.RUNNING:
            return 0
        number = parse_signal(signal or stop_signal_of(self.local_images, live.container))
        grace_seconds = timeout_seconds if timeout_seconds is not None else live.container.config.stop_timeout_seconds
        grace_seconds = self._layout.defaults.stop_seconds if grace_seconds is None else grace_seconds
        if number == SIGKILL:
            await self._kill_and_wait(live)
            return 0
        waited = await signal_and_wait(live, number, grace_seconds, lambda: self._send_signal(live, number), overtime)
        if waited is None:
            await _wait_for_plugins(live)
            return 0
        _log.info("container killed", container_id=live.container.id, reason=f"still running {waited:g} s after signal")
        await self._kill_and_wait(live)
        return waited

    async def kill(self, container: str, signal: str = "SIGKILL") -> None:
        """Send a signal to the container's main process; SIGKILL also waits for its exit.

        Raises Conflict if it isn't running.
        """
        number = parse_signal(signal)
        live = self._live.find(container)
        if live.container.state.status != RunStatus.RUNNING or not await self._send_signal(live, number):
            raise Conflict(f"cannot kill container: {container}: container {live.container.id} is not running")
        if number == SIGKILL:
            await self._wait_after_kill(live)

    async def remove(self, container: str, force: bool = False, keeps_volumes: bool = False) -> None:
        """Remove a stopped container (with `force`, a running one too) and its files. Raises Conflict if it is running.

        `keeps_volumes`: its anonymous volumes remain.
        """
        await self._work.to_the_end(self._remove(self._live.find(container), force, keeps_volumes))

    async def _remove(self, live: ContainerEntry, force: bool, keeps_volumes: bool) -> None:
        while True:
            if live.container.state.status == RunStatus.RUNNING:
                if not force:
                    raise Conflict(
                        f'cannot remove container "/{live.container.config.name}": container is running: '
                        "stop the container before removing or force remove"
                    )
                await self._kill_and_wait(live)
            async with live.lock:
                if live.container.id not in self._live.by_id:
                    return
                if live.container.state.status == RunStatus.RUNNING:
                    continue  # it was started while the lock was waited for
                if live.release is not None:
                    await shielded(live.release)
                if live.container.config.kind is ContainerKind.TASK:
                    await asyncio.to_thread(self.log_archive.add, live.container)
                await asyncio.to_thread(rootfs.discard, self._layout, live.container.id)
                live.unguard()
                self._live.forget(live.container)
                self.execs.forget_container(live.container.id)
                break
        try:
            if live.is_awaited:
                # clients attached in advance wait for a start that will never happen
                await self._keeper.request("expect-none", id=live.container.id)
            await self._lease.renew()
            if not keeps_volumes:
                await self.volumes.remove_anonymous(live.container.config)
        finally:
            # only now, so that the volumes are gone when `docker run --rm` returns
            live.removed.set()
        self.events.emit(live.container, "destroy")
        _log.info("container removed", container_id=live.container.id)

    def get(self, container: str) -> Container:
        """Return a container. Raises NotFound (`No such container: …`)."""
        return self._live.find(container).container

    def list(self) -> tuple[Container, ...]:
        """Return all containers, newest first."""
        found = (live.container for live in self._live.by_id.values())
        return tuple(sorted(found, key=lambda container: -container.created_at_ns))

    # internals

    async def _send_signal(self, live: ContainerEntry, number: int) -> bool:
        """Signal the main process. A paused container is resumed first: it could not handle the signal otherwise."""
        # announced before signalling: the exit it causes may be reported before the keeper's answer arrives
        self.events.emit(live.container, "kill", signal=str(number))
        response = await self._keeper.request("kill", id=live.container.id, signal=number)
        if live.container.state.paused:
            with contextlib.suppress(Conflict, NotFound):
                await self.changes.unpause(live.container.id)
        return bool(response.get("sent"))

    async def _kill_and_wait(self, live: ContainerEntry) -> None:
        await self._send_signal(live, SIGKILL)
        await self._wait_after_kill(live)

    async def _wait_after_kill(self, live: ContainerEntry) -> None:
        try:
            async with asyncio.timeout(KILL_WAIT_SECONDS):
                await live.ended.wait()
        except TimeoutError:
            raise ShoalError(
                f"container {live.container.id} does not end {KILL_WAIT_SECONDS:g} s after SIGKILL: "
                "it waits in the kernel, for a disk or a network filesystem"
            ) from None
        await _wait_for_plugins(live)

    async def _prepare_run(self, container: Container) -> dict[str, Any]:
        """Prepare a run and return the request for the keeper."""
        runtime = find_runtime(self._runtimes.chosen, container.config.runtime)
        if self._keeper.is_outdated and runtime.command != (RUNC,):
            raise Conflict(self._keeper.outdated_text(f"runtime {container.config.runtime}"))
        volumes = await self.volumes.mounts.acquire(container)
        forward = await open_receiver(container, self._plugin_logs, self._keeper)

        def prepare() -> dict[str, Any]:
            prepare_run(self._layout, self.local_images, volumes, container, self._runtimes.host_for(runtime))
            return run_request(self._layout, container, runtime, forward)

        if not self.volumes.mounts.needed_by(container.config) and not container.config.fillings:
            return await self._work.in_thread(prepare)
        # such a volume may wait for a server, and a project may be large: not for the thread that all containers share
        with refusing_clearly(self._layout.data_root, self._layout.exec_root):
            return await in_own_thread(prepare)


async def _wait_for_plugins(live: ContainerEntry) -> None:
    """Wait until a container that has exited has given its volumes back: a disk may be wanted on another node next."""
    if live.container.config.volume_plugins and live.release is not None:
        await asyncio.wait((live.release,))
