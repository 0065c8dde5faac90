"""Assembles a node: engine and network always, manager and agent while it is in a swarm."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import structlog
from aiohttp import ClientError, web

from shoal import DOCKER_VERSION
from shoal.agent.container_network import ContainerNetwork
from shoal.agent.containers import PlainContainers
from shoal.api.application import make_application
from shoal.api.context import HostFacts
from shoal.builder.builder import Builder
from shoal.core.container import TASK_ID_LABEL
from shoal.core.diagnosis import examine_port_conflicts, examine_set_aside, examine_swarm
from shoal.core.docker_paths import examine_foreign_mounts
from shoal.core.networks import predefined_id
from shoal.core.plugins import LOG_DRIVER, NETWORK_DRIVER, VOLUME_DRIVER
from shoal.core.pruning import NodeTasks
from shoal.core.runtimes import choose_runtimes
from shoal.core.shared_images import digest_of, find_images, has_registry, known_images
from shoal.daemon.addresses import split_address
from shoal.daemon.attachments import NodeAttachments
from shoal.daemon.bridge_subnet import candidates, recall, remember
from shoal.daemon.builder import NodeBuildkit
from shoal.daemon.container_settings import container_defaults, find_init_program
from shoal.daemon.disk_watch import DiskWatch
from shoal.daemon.doctor import examine_this_machine, inspect_helpers, inspect_managers
from shoal.daemon.forwarding import OUTCOME_UNKNOWN, ask_leader, forward
from shoal.daemon.layout import Layout
from shoal.daemon.local_networks import LocalNetworks
from shoal.daemon.logs import configure_logging
from shoal.daemon.machine import backing_filesystem, describe_node, forwards_ipv4, survey_machine
from shoal.daemon.name_server_changes import follow_name_servers
from shoal.daemon.network_settings import NO_BRIDGE
from shoal.daemon.node_runtime import NodeRuntime
from shoal.daemon.open_files import OpenFiles
from shoal.daemon.plugin_networks import PluginNetworks
from shoal.daemon.reloading import RELOADABLE, shown_settings
from shoal.daemon.service_manager import ServiceManager, is_machine_going_down
from shoal.daemon.settings import Settings, unencrypted_hosts
from shoal.daemon.subnet_claims import SubnetClaims
from shoal.daemon.swarm_lifecycle import NOT_IN_SWARM, SwarmLifecycle
from shoal.engine.engine import RuncEngine
from shoal.engine.images.credentials import decode_credentials
from shoal.engine.images.formats import OCI_MANIFEST
from shoal.engine.images.registry_hosts import TransferLimits, proxies_in_use
from shoal.engine.plugins.node_plugins import NodePlugins
from shoal.engine.runtime.apparmor import with_apparmor
from shoal.engine.runtime.host import Host, read_host
from shoal.engine.runtime.resolv_conf import HOST_FILE
from shoal.errors import NotFound, ShoalError, Unavailable
from shoal.lib.clock import SystemClock
from shoal.lib.files import write_atomically
from shoal.lib.ids import Ids
from shoal.lib.set_aside import things_set_aside
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.model.base import replace
from shoal.model.container import LogLine, LogOptions, RemoteManifest, RemotePlatform
from shoal.model.container_spec import DNSConfig
from shoal.model.diagnosis import Finding, PathFacts, SwarmFacts
from shoal.model.netstate import Overlay
from shoal.model.network_defaults import NetworkDefaults
from shoal.model.objects import Node, NodeDescription, Plugin, Task
from shoal.model.plain import BRIDGE
from shoal.model.requests import JoinRequest
from shoal.model.runtimes import Runtimes
from shoal.model.specs import InitRequest
from shoal.network.names.client import ResolverClient
from shoal.network.node import NodeNetwork
from shoal.network.settings import NetworkSettings, gateway_ranges

_log = structlog.get_logger(__name__)


class SwarmNode(SwarmLifecycle):
    """The node of a daemon, which is also the context of the API.

    Args:
        settings: the daemon's settings.
        layout: the opened directories.
        daemon_id: identifies this daemon in names of kernel objects.
        service_manager: told when stopping takes longer because containers are being stopped.
    """

    version = DOCKER_VERSION

    def __init__(self, settings: Settings, layout: Layout, daemon_id: str, service_manager: ServiceManager) -> None:
        self.clock = SystemClock()
        self.ids = Ids()
        self._settings = settings
        self._daemon_id = daemon_id
        self._service_manager = service_manager
        self._following: asyncio.Task[None] | None = None
        self._facts = survey_machine()
        self._backing_filesystem = backing_filesystem(settings.data_root)
        self._open_files = OpenFiles()
        self.engine = RuncEngine(
            data_root=settings.data_root,
            exec_root=settings.exec_root,
            image_root=settings.images,
            daemon_id=daemon_id,
            clock=self.clock,
            ids=self.ids,
            names=DNSConfig(nameservers=settings.dns, search=settings.dns_search, options=settings.dns_options),
            runtimes=self._choose_runtimes(settings),
            cdi_directories=settings.device_directories,
            defaults=container_defaults(settings),
            host=_host_with_init(settings),
        )
        self._set_registries(settings)
        disk = DiskWatch(settings.data_root, settings.images, settings.exec_root, self.engine.list)
        self._watching: asyncio.Task[None] | None = None
        names = ResolverClient(settings.exec_root, f"shoal-resolver-{daemon_id}", _file_of_name_servers(settings))
        defaults = settings.networks.defaults()
        directory, key_file = settings.data_root / "networks", settings.data_root / "wireguard.key"
        self._bridge_subnet = directory / "bridge-subnet"
        network_settings = _network_settings(settings, defaults, recall(self._bridge_subnet))
        self._network = NodeNetwork(settings.exec_root, daemon_id, network_settings, names, key_file)
        bridge_id = predefined_id(daemon_id, BRIDGE)
        plugins = PluginNetworks(directory / "plugins", self.engine.plugins, self._network.namespace_of, self.ids)
        claims = SubnetClaims(lambda: self._member, self._network)
        local_networks = LocalNetworks(
            directory, self.engine, self._network, plugins, claims, self.clock, self.ids, defaults, bridge_id
        )
        attachments = NodeAttachments(lambda: self._member, self._network, local_networks, daemon_id)
        containers = PlainContainers(self.engine, ContainerNetwork(self.engine, self._network, attachments, defaults))
        self.builder = Builder(
            self.engine.local_images,
            self._facts.architecture,
            NodeBuildkit(settings, self.engine, containers, self.engine.local_images.registries),
            settings.data_root / "build-cache.json",
            self.announce_images,
        )
        runtime = NodeRuntime(
            layout,
            self.engine,
            self._network,
            local_networks,
            self.clock,
            self.ids,
            self._describe,
            lambda: make_application(self, is_forwarded=True),
            session_began=containers.session_began,
            store=settings.state_store,
        )
        super().__init__(runtime, containers, local_networks, disk)

    async def start(self) -> None:
        """Start the engine and the network, and return to the swarm if the node was in one."""
        await self._disk.check()
        self._watching = asyncio.create_task(supervise("disk", self._disk.run), name="disk")
        await asyncio.gather(self.engine.start_up(), self._network.start_up())
        await self.local_networks.start_up()
        with contextlib.suppress(OSError):
            await asyncio.to_thread(remember, self._bridge_subnet, self._network.egress()[0])
        await self.containers.start_up()
        self.builder.start_up()
        self._following = asyncio.create_task(
            supervise("name-servers", lambda: follow_name_servers(self.engine)), name="name-servers"
        )
        await self.resume()
        await self.containers.wait_for_starts()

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
        self.engine.local_images.set_registries(settings.insecure_registries, settings.registry_mirrors, limits)

    def reload(self, settings: Settings) -> None:
        """Apply the settings that can change while the daemon runs. Raises InvalidArgument, and changes nothing."""
        runtimes = self._choose_runtimes(settings)
        self._set_registries(settings)
        self.engine.configure(runtimes, container_defaults(settings))
        configure_logging(settings.log_level, settings.log_format)
        changed = {name: getattr(settings, name) for name in RELOADABLE}
        self._settings = replace(self._settings, **changed)
        self.engine.events.tell_of_daemon(
            "reload", self._daemon_id, name=self._facts.hostname, **shown_settings(settings, runtimes)
        )

    async def init_swarm(self, request: InitRequest) -> str:
        """Create a swarm with this node as its manager; returns the node's id."""
        default = self._settings.swarm_default_advertise_addr
        return await super().init_swarm(replace(request, advertise_addr=request.advertise_addr or default))

    async def join_swarm(self, request: JoinRequest) -> None:
        """Join a swarm with a token; after 20 s the attempt continues in the background."""
        default = self._settings.swarm_default_advertise_addr
        await super().join_swarm(replace(request, advertise_addr=request.advertise_addr or default))

    async def stop(self) -> None:
        """Stop the daemon. Containers and load balancing continue; if there are none, helper processes stop, too.

        If the machine is shutting down, containers are stopped first, because nothing else would respect their grace
        periods.
        """
        following, self._following = self._following, None
        await cancel_and_wait(following, self._watching)
        await self.builder.close()
        in_swarm = await self.suspend()
        await self.containers.close()
        if await asyncio.to_thread(is_machine_going_down):
            await self._stop_containers()
        idle = not in_swarm and not self.engine.list()
        await self.engine.close(stop_keeper=idle)
        await self._network.close(remove=idle)

    async def _stop_containers(self) -> None:
        """Stop all running containers, each with its own signal and grace period.

        They don't count as stopped by the user, so their restart policies apply after the machine has started again.
        """
        running = [container.id for container in self.engine.list() if container.state.status == "running"]
        _log.info("stopping containers because the machine is shutting down", count=len(running))
        extending = asyncio.create_task(self._service_manager.extend_timeout())
        results = await asyncio.gather(*map(self.engine.stop, running), return_exceptions=True)
        await cancel_and_wait(extending)
        for container_id, result in zip(running, results, strict=True):
            if isinstance(result, Exception):
                _log.warning("container could not be stopped", container_id=container_id, reason=str(result))

    def swarm_networks(self) -> tuple[Overlay, ...]:
        """Return the swarm's networks that containers of this node are connected to."""
        return self._network.swarm_networks()

    def node_tasks(self) -> NodeTasks:
        """Return the tasks of this node, including those that have ended."""
        return self._member.tasks() if self._member is not None else {}

    def describe_node(self) -> NodeDescription:
        """Return this node's description for the swarm."""
        # certificates may be unreadable because of a disk failure
        with contextlib.suppress(OSError):
            if self._member is not None:
                return self._member.describe()
        return self._describe(NodeDescription())

    def _describe(self, trust: NodeDescription) -> NodeDescription:
        description = describe_node(self._facts, self._settings, trust, self._network.wireguard_key)
        kinds = {"Log": LOG_DRIVER, "Network": NETWORK_DRIVER, "Volume": VOLUME_DRIVER}
        plugins = (Plugin(type=shown, name=name) for shown, kind in kinds.items() for name in self.plugins.names(kind))
        routed = tuple(dict.fromkeys((*description.routed_networks, *self.local_networks.subnets())))
        return replace(description, plugins=(*description.plugins, *plugins), routed_networks=routed)

    @property
    def plugins(self) -> NodePlugins:
        """The plugins of this node."""
        return self.engine.plugins

    def host(self) -> HostFacts:
        """Return current facts about the machine and the daemon."""
        machine = self._facts
        membership = self._member.membership if self._member is not None else None
        address = split_address(membership.advertise_address)[0] if membership else ""
        managers = tuple((each.node_id, each.address) for each in membership.managers) if membership else ()
        return HostFacts(
            daemon_id=self._daemon_id,
            hostname=machine.hostname,
            kernel_version=machine.kernel_version,
            operating_system=machine.operating_system,
            os_version=machine.os_version,
            architecture=machine.architecture,
            cpus=machine.cpus,
            memory_bytes=machine.memory_bytes,
            cgroup_version=machine.cgroup_version,
            runtimes=self.engine.runtimes,
            runtime_version=self.engine.runtime_version,
            cdi_directories=self._settings.device_directories,
            log_driver=self._settings.log_driver,
            data_root=str(self._settings.data_root),
            labels=self._settings.labels,
            generic_resources=self._settings.generic_resources,
            insecure_registries=("127.0.0.0/8", *self._settings.insecure_registries),
            registry_mirrors=self._settings.registry_mirrors,
            limits_memory=self.engine.host.limits_memory,
            weighs_disks=self.engine.host.weighs_disks,
            limits_swap=self.engine.host.limits_swap,
            security_options=_security_options(self.engine.host, self._settings),
            backing_filesystem=self._backing_filesystem,
            forwards_ipv4=forwards_ipv4(),
            open_files=self._open_files.count(),
            debug=self._settings.log_level == "debug",
            node_address=address,
            remote_managers=managers,
            egress=self._network.egress(),
            address_pools=tuple((pool.base, pool.size) for pool in self._settings.networks.default_address_pools),
            has_bridge=self._settings.networks.bridge != NO_BRIDGE,
            warnings=(*unencrypted_hosts(self._settings), *self._disk.warnings),
            proxies=proxies_in_use(os.environ),
        )

    async def examine(self) -> tuple[Finding, ...]:
        """Check this node and its connections to other nodes. Takes seconds."""
        membership = self._member.membership if self._member is not None else None
        managers = [each.address for each in membership.managers] if membership else []
        machine, helpers, manager_facts, paths = await asyncio.gather(
            asyncio.to_thread(examine_this_machine, self.engine.runtimes),
            asyncio.to_thread(inspect_helpers, self._settings.exec_root, self._network.has_overlays),
            inspect_managers(managers),
            self._network.probe_peers(),
        )
        facts = SwarmFacts(
            own_address=self.host().node_address,
            state=self.local_state().value,
            error=self.local_error(),
            helpers=helpers,
            managers=manager_facts,
            paths=paths if membership is not None else PathFacts(),
        )
        running = (each for each in self.engine.list() if each.state.status == "running")
        foreign = examine_foreign_mounts({each.config.name: self.engine.foreign_mounts(each) for each in running})
        roots = (self._settings.data_root, self._settings.exec_root)
        aside = examine_set_aside(
            await asyncio.to_thread(lambda: [each for root in roots for each in things_set_aside(root)])
        )
        ports = examine_port_conflicts(await self._network.port_conflicts())
        return (*machine, *self._disk.findings(), *aside, *foreign, *ports, *examine_swarm(facts))

    async def forward(self, request: web.Request) -> web.StreamResponse:
        """Proxy a request to the leader."""
        if self._member is None or self._member.manager is None:
            raise Unavailable(NOT_IN_SWARM)
        return await forward(self._member.dialer, self._member.manager, request)

    async def fetch_from_leader(self, request: web.Request) -> tuple[int, bytes]:
        """Return status and body of the leader's response to a request."""
        if self._member is None or self._member.manager is None:
            raise Unavailable(NOT_IN_SWARM)
        answer = await ask_leader(self._member.dialer, self._member.manager, request)
        try:
            return answer.status, await answer.read()
        except (ClientError, TimeoutError) as error:
            raise Unavailable(OUTCOME_UNKNOWN) from error
        finally:
            answer.release()

    async def task_logs(self, task: Task, options: LogOptions) -> AsyncIterator[LogLine]:
        """Yield the output of a task on any node, nothing if its container was removed."""
        for container in self.engine.list():
            if container.config.labels.get(TASK_ID_LABEL) == task.id:
                async for line in self.engine.streams.logs(container.id, options):
                    yield line
                return
        manager = self.manager()
        if manager is None or task.node_id == self.node_id:
            return
        try:
            async with (
                manager.remote_containers.container(task.node_id, task.id) as remote,
                aclosing(remote.log_batches(options)) as batches,
            ):
                async for lines in batches:
                    for line in lines:
                        yield line
        except NotFound:
            return

    async def announce_images(self) -> None:
        """Let the swarm know images that were just created here."""
        if self._member is not None:
            await self._member.announce_images()

    async def inspect_remote(self, reference: str, registry_auth: str) -> RemoteManifest:
        """Look an image up in the swarm and in its registry, which comes first if the name includes one."""
        from_swarm = self._inspect_in_swarm(reference)
        if from_swarm is not None and not has_registry(reference):
            return from_swarm
        try:
            return await self.engine.images.inspect_remote(reference, decode_credentials(registry_auth))
        except ShoalError:
            if from_swarm is None:
                raise
            return from_swarm

    def _inspect_in_swarm(self, reference: str) -> RemoteManifest | None:
        manager = self.manager()
        if manager is None:
            return None
        # what the store says about this node may be outdated
        others = (node for node in manager.store.view.find(Node) if node.id != self.node_id)
        found = find_images((*self.engine.images.shared(), *known_images(others)), reference)
        if not found:
            return None
        platforms = (RemotePlatform(architecture=each.architecture, os=each.os, variant=each.variant) for each in found)
        return RemoteManifest(digest=digest_of(found), media_type=OCI_MANIFEST, platforms=tuple(platforms))


def _host_with_init(settings: Settings) -> Host | None:
    """Return what the machine allows, with the chosen program for init processes; None: none was chosen."""
    program = find_init_program(settings)
    return replace(with_apparmor(read_host()), init_program=program) if program else None


def _security_options(host: Host, settings: Settings) -> tuple[str, ...]:
    """Return what containers get unless they choose something else, as `docker info` shows it."""
    return (
        *(("name=apparmor",) if host.apparmor_profile else ()),
        f"name=seccomp,profile={settings.seccomp_profile or 'builtin'}",
        *(("name=cgroupns",) if host.cgroup_v2 else ()),
        *(("name=no-new-privileges",) if settings.no_new_privileges else ()),
    )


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
