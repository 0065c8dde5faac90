"""Assembles a node: engine and network always, manager and agent while it is in a swarm."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from pathlib import Path

import structlog

from shoal.api.application import make_application
from shoal.builder.builder import Builder
from shoal.core.containers.runtimes import choose_runtimes
from shoal.core.networks.kinds import predefined_id
from shoal.core.standalone.restart import will_restart
from shoal.daemon.api_context import NodeContext
from shoal.daemon.host.bridge_subnet import candidates, recall, remember
from shoal.daemon.host.buildkit import NodeBuildkit
from shoal.daemon.host.disk_watch import DiskWatch
from shoal.daemon.host.layout import Layout
from shoal.daemon.host.logs import configure_logging
from shoal.daemon.host.machine import survey_machine
from shoal.daemon.host.name_server_changes import follow_name_servers
from shoal.daemon.host.systemd import ServiceManager, is_machine_going_down
from shoal.daemon.host.time_zones import reload_time_zones
from shoal.daemon.node_report import NodeReport
from shoal.daemon.settings.containers import container_defaults, find_init_program
from shoal.daemon.settings.reloading import RELOADABLE, shown_settings
from shoal.daemon.settings.values import Settings
from shoal.daemon.swarm.attachments import NodeAttachments
from shoal.daemon.swarm.base_images import ManagerBases
from shoal.daemon.swarm.lifecycle import SwarmLifecycle
from shoal.daemon.swarm.monitoring import NodeMonitoring
from shoal.daemon.swarm.node_runtime import NodeRuntime
from shoal.daemon.swarm.subnet_claims import SubnetClaims
from shoal.engine.engine import RuncEngine
from shoal.engine.images.registry.hosts import TransferLimits
from shoal.engine.runtime.apparmor import with_apparmor
from shoal.engine.runtime.host import Host, read_host
from shoal.engine.runtime.root.resolv_conf import HOST_FILE
from shoal.engine.volumes.pool.making_way import make_way
from shoal.lib.clock import SystemClock
from shoal.lib.files import write_atomically
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait, gather, supervise
from shoal.model.base import replace
from shoal.model.containers.container import RunStatus
from shoal.model.containers.runtimes import Runtimes
from shoal.model.containers.spec import DNSConfig
from shoal.model.containers.standalone import BRIDGE
from shoal.model.network_defaults import NetworkDefaults
from shoal.model.states import LocalNodeState
from shoal.network.names.client import ResolverClient
from shoal.network.node import NodeNetwork
from shoal.network.settings import NetworkSettings, gateway_ranges
from shoal.standalone.container_network import ContainerNetwork
from shoal.standalone.containers import StandaloneContainers
from shoal.standalone.local_networks import LocalNetworks
from shoal.standalone.plugin_networks import PluginNetworks

_log = structlog.get_logger(__name__)


class SwarmNode:
    """Builds the parts of a node, and starts and stops them in order.

    Args:
        settings: the daemon's settings.
        layout: the opened directories.
        daemon_id: identifies this daemon in names of kernel objects.
        service_manager: told when stopping takes longer because containers are being stopped.
    """

    def __init__(self, settings: Settings, layout: Layout, daemon_id: str, service_manager: ServiceManager) -> None:
        self._clock = SystemClock()
        self._ids = Ids()
        self._daemon_id = daemon_id
        self._service_manager = service_manager
        self._following: asyncio.Task[None] | None = None
        self._has_resumed = False
        self._facts = survey_machine()
        self._engine = RuncEngine(
            data_root=settings.data_root,
            exec_root=settings.exec_root,
            image_root=settings.images,
            daemon_id=daemon_id,
            clock=self._clock,
            ids=self._ids,
            names=DNSConfig(nameservers=settings.dns, search=settings.dns_search, options=settings.dns_options),
            runtimes=self._choose_runtimes(settings),
            cdi_directories=settings.device_directories,
            defaults=container_defaults(settings),
            host=_host_with_init(settings),
            will_restart=will_restart,
        )
        self._set_registries(settings)
        self._engine.local_images.make_way = partial(make_way, self._engine.volumes.pool)
        roots = (settings.data_root, settings.images, settings.exec_root)
        self._disk = DiskWatch(*roots, self._engine.list, self._make_room, self._engine.volumes.pool)
        self._watching: list[asyncio.Task[None]] = []
        self._make_networks(settings, daemon_id)
        self._builder = Builder(
            self._engine.local_images,
            self._facts.architecture,
            NodeBuildkit(
                settings,
                self._engine,
                self._containers,
                self._engine.local_images.registries,
                self._engine.host.apparmor_profile,
            ),
            settings.data_root / "build-cache.json",
            lambda: self.swarm.announce_images(),  # noqa: PLW0108 - it is made later
        )
        self._builder.swarm = ManagerBases(self._engine.images, lambda: self.swarm.member)
        self._make_swarm(settings, layout)

    def _make_room(self) -> None:
        # first what can be sent again
        self._builder.contexts.trim()
        self._engine.log_archive.prune()

    def _make_networks(self, settings: Settings, daemon_id: str) -> None:
        """Make the node's network, and what connects standalone containers to it."""
        names = ResolverClient(settings.exec_root, f"shoal-resolver-{daemon_id}", _file_of_name_servers(settings))
        defaults = settings.networks.defaults()
        directory, key_file = settings.data_root / "networks", settings.data_root / "wireguard.key"
        self._bridge_subnet = directory / "bridge-subnet"
        network_settings = _network_settings(settings, defaults, recall(self._bridge_subnet))
        self._network = NodeNetwork(
            settings.exec_root,
            daemon_id,
            network_settings,
            names,
            key_file,
            settings.data_root / "routes" / "access.log",
        )
        bridge_id = predefined_id(daemon_id, BRIDGE)
        plugins = PluginNetworks(directory / "plugins", self._engine.plugins, self._network.namespace_of, self._ids)
        claims = SubnetClaims(lambda: self.swarm.member, self._network)
        self._local_networks = LocalNetworks(
            directory, self._engine, self._network, plugins, claims, self._clock, self._ids, defaults, bridge_id
        )
        attachments = NodeAttachments(
            lambda: self.swarm.member, self._network, self._local_networks, daemon_id, self._may_resume
        )
        self._containers = StandaloneContainers(
            self._engine, ContainerNetwork(self._engine, self._network, attachments, defaults)
        )

    def _make_swarm(self, settings: Settings, layout: Layout) -> None:
        """Make the node's part in a swarm, and the context of its API."""
        engine, network, local_networks, containers = (
            self._engine,
            self._network,
            self._local_networks,
            self._containers,
        )
        self._report = NodeReport(
            settings, self._daemon_id, self._facts, engine, network, local_networks, self._disk, lambda: self.swarm
        )
        self._monitoring = NodeMonitoring(engine, network, self._disk, settings, self._clock)
        runtime = NodeRuntime(
            layout,
            engine,
            network,
            local_networks,
            self._clock,
            self._ids,
            self._report.describe_with,
            lambda **options: make_application(self.context, **options),
            session_began=containers.session_began,
            store=settings.state_store,
            monitoring=self._monitoring,
            tls_curve=settings.swarm_tls_curve,
        )
        self.swarm: SwarmLifecycle = SwarmLifecycle(
            runtime, containers, local_networks, self._disk, settings.swarm_default_advertise_addr
        )
        self.context: NodeContext = NodeContext(
            runtime, engine, network, containers, local_networks, self._builder, self.swarm, self._report
        )

    async def start(self) -> None:
        """Start the engine and the network, and return to the swarm if the node was in one."""
        await self._disk.start_up()
        self._watching.append(asyncio.create_task(supervise("disk", self._disk.run), name="disk"))
        await gather(self._engine.start_up(), self._network.start_up())
        self._watching.append(asyncio.create_task(supervise("pressure", self._engine.pressure.run), name="pressure"))
        self._watching.append(asyncio.create_task(supervise("time zones", reload_time_zones), name="time zones"))
        await self._local_networks.start_up()
        with contextlib.suppress(OSError):
            await asyncio.to_thread(remember, self._bridge_subnet, self._network.egress()[0])
        await self._containers.start_up()
        self._builder.start_up()
        self._following = asyncio.create_task(
            supervise("name-servers", lambda: follow_name_servers(self._engine)), name="name-servers"
        )
        await self.swarm.resume()
        self._has_resumed = True
        await self._containers.wait_for_starts()

    def _may_resume(self) -> bool:
        return not self._has_resumed or self.swarm.local_state() == LocalNodeState.LOCKED

    def _choose_runtimes(self, settings: Settings) -> Runtimes:
        is_v2 = self._facts.cgroup_version == "2"
        return choose_runtimes(settings.runtimes, settings.default_runtime, self._facts.crun, is_v2)

    def _set_registries(self, settings: Settings) -> None:
        """Apply the settings for registries, where 0 stands for the default. Raises InvalidArgument."""
        default = TransferLimits()
        limits = TransferLimits(
            downloads_at_once=settings.max_concurrent_downloads or default.downloads_at_once,
            uploads_at_once=settings.max_concurrent_uploads or default.uploads_at_once,
            attempts=settings.max_download_attempts or default.attempts,
        )
        self._engine.local_images.set_registries(settings.insecure_registries, settings.registry_mirrors, limits)

    def reload(self, settings: Settings) -> None:
        """Apply the settings that can change while the daemon runs. Raises InvalidArgument, and changes nothing."""
        runtimes = self._choose_runtimes(settings)
        self._set_registries(settings)
        self._engine.configure(runtimes, container_defaults(settings))
        self._monitoring.reload(settings)
        configure_logging(settings.log_level, settings.log_format)
        changed = {name: getattr(settings, name) for name in RELOADABLE}
        self._report.settings = replace(self._report.settings, **changed)
        self._engine.events.emit_daemon_event(
            "reload", self._daemon_id, name=self._facts.hostname, **shown_settings(settings, runtimes)
        )

    async def stop(self, set_deadline: Callable[[], None]) -> None:
        """Stop the daemon. Containers and load balancing continue; if there are none, helper processes stop, too.

        If the machine is shutting down, the node leaves the traffic and stops its containers first, because nothing
        else would respect their grace periods. Otherwise, it calls `set_deadline` when it leaves them to themselves.
        """
        following, self._following = self._following, None
        await cancel_and_wait(following, *self._watching)
        await self._builder.close()
        if await asyncio.to_thread(is_machine_going_down):
            in_swarm = await self._shut_down()
        else:
            if self._running_container_ids():
                set_deadline()
            in_swarm = await self.swarm.suspend()
            await self._containers.close()
        idle = not in_swarm and not self._engine.list()
        await self._engine.close(stop_keeper=idle)
        await self._network.close(remove=idle)

    async def _shut_down(self) -> bool:
        """Stop taking part in the swarm, and stop all containers; return whether the node is in a swarm."""
        extending = asyncio.create_task(self._service_manager.extend_timeout())
        try:
            await self._containers.close()
            if self.swarm.member is not None:
                await self.swarm.member.shut_down(self._stop_containers)
            return await self.swarm.suspend()
        finally:
            # outside a swarm, these are all; in one, those that a backup had paused
            await self._stop_containers()
            await cancel_and_wait(extending)

    def _running_container_ids(self) -> list[str]:
        return [container.id for container in self._engine.list() if container.state.status == RunStatus.RUNNING]

    async def _stop_containers(self) -> None:
        """Stop all running containers, each with its own signal and grace period.

        They don't count as stopped by the user, so their restart policies apply after the machine has started again.
        """
        running = self._running_container_ids()
        _log.info("stopping containers because the machine is shutting down", count=len(running))
        results = await asyncio.gather(*map(self._engine.stop, running), return_exceptions=True)
        for container_id, result in zip(running, results, strict=True):
            if isinstance(result, Exception):
                _log.warning("container could not be stopped", container_id=container_id, reason=str(result))


def _host_with_init(settings: Settings) -> Host | None:
    """Return what the machine allows, with the chosen program for init processes; None: none was chosen."""
    program = find_init_program(settings)
    return replace(with_apparmor(read_host()), init_program=program) if program else None


def _network_settings(settings: Settings, defaults: NetworkDefaults, remembered_gateway: str) -> NetworkSettings:
    return NetworkSettings(
        gateway_ranges=candidates(defaults.pools) or gateway_ranges(),
        remembered_gateway=remembered_gateway,
        wireguard_port=settings.wireguard_port,
        opens_firewall=settings.iptables,
        connects_neighbours=settings.networks.icc,
        forwards_ipv4=settings.networks.ip_forward is not False,
        forwards_ipv6=settings.networks.forwards_ipv6,
        accepted_mark=settings.networks.accepted_mark(),
    )


def _file_of_name_servers(settings: Settings) -> Path:
    """Return the resolv.conf with the name servers for names outside the swarm."""
    if not settings.dns:
        return HOST_FILE
    path = settings.exec_root / "resolv.conf"
    write_atomically(path, "".join(f"nameserver {server}\n" for server in settings.dns).encode(), sync=False)
    return path
