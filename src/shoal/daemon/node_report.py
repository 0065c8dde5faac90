"""What a node says about itself: to its swarm, to `docker info` and to `shoal doctor`."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable

from shoal.api.context import HostFacts
from shoal.core.containers.docker_paths import examine_foreign_mounts
from shoal.core.containers.plugins import LOG_DRIVER, NETWORK_DRIVER, VOLUME_DRIVER
from shoal.core.routes.findings import examine_gateway
from shoal.core.settings.swarm import API_PORT
from shoal.core.status.doctor.diagnosis import examine_port_conflicts, examine_set_aside, examine_swarm
from shoal.daemon.host.disk_watch import DiskWatch
from shoal.daemon.host.machine import Machine, backing_filesystem, describe_node, forwards_ipv4
from shoal.daemon.host.open_files import OpenFiles
from shoal.daemon.settings.addresses import split_address
from shoal.daemon.settings.networks import NO_BRIDGE
from shoal.daemon.settings.values import Settings, unencrypted_hosts
from shoal.daemon.swarm.lifecycle import SwarmLifecycle
from shoal.engine.engine import RuncEngine
from shoal.engine.images.registry.hosts import proxies_in_use
from shoal.engine.runtime.host import Host
from shoal.errors import Unavailable
from shoal.lib.disk.set_aside import things_set_aside
from shoal.lib.supervise import gather
from shoal.model.base import replace
from shoal.model.containers.container import RunStatus
from shoal.model.monitoring import DiskFault
from shoal.model.objects import NodeDescription, Plugin
from shoal.model.routes import RouteTraffic
from shoal.model.status.diagnosis import CheckResult, PathFacts, SwarmFacts
from shoal.network.node import NodeNetwork
from shoal.network.routes.place import find_haproxy
from shoal.standalone.local_networks import LocalNetworks


class NodeReport:
    """Reads the node's parts, and changes none.

    Attributes:
        settings: those in use; a reload replaces them.
    """

    def __init__(
        self,
        settings: Settings,
        daemon_id: str,
        machine: Machine,
        engine: RuncEngine,
        network: NodeNetwork,
        local_networks: LocalNetworks,
        disk: DiskWatch,
        swarm: Callable[[], SwarmLifecycle],
    ) -> None:
        self.settings = settings
        self._daemon_id = daemon_id
        self._machine = machine
        self._engine = engine
        self._network = network
        self._local_networks = local_networks
        self._disk = disk
        self._swarm = swarm
        self._backing_filesystem = backing_filesystem(settings.data_root)
        self._open_files = OpenFiles()

    def describe_node(self) -> NodeDescription:
        """Return this node's description for the swarm."""
        # certificates may be unreadable because of a disk failure
        with contextlib.suppress(OSError):
            if (member := self._swarm().member) is not None:
                return member.describe()
        return self.describe_with(NodeDescription())

    def describe_with(self, trust: NodeDescription) -> NodeDescription:
        """Return the description, with the fields about certificates from `trust`."""
        description = describe_node(self._machine, self.settings, trust, self._network.wireguard_key)
        kinds = {"Log": LOG_DRIVER, "Network": NETWORK_DRIVER, "Volume": VOLUME_DRIVER}
        plugins = (
            Plugin(type=shown, name=name) for shown, kind in kinds.items() for name in self._engine.plugins.names(kind)
        )
        routed = tuple(dict.fromkeys((*description.routed_networks, *self._local_networks.subnets())))
        return replace(
            description,
            plugins=(*description.plugins, *plugins),
            routed_networks=routed,
            has_haproxy=find_haproxy() is not None,
            gateway_error=self._network.gateway.error,
        )

    def host(self) -> HostFacts:
        """Return current facts about the machine and the daemon."""
        machine = self._machine
        membership = self._swarm().membership
        joined = self._swarm().member
        address = split_address(joined.state.advertised_address())[0] if joined else ""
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
            runtimes=self._engine.runtimes,
            runtime_version=self._engine.runtime_version,
            cdi_directories=self.settings.device_directories,
            log_driver=self.settings.log_driver,
            data_root=str(self.settings.data_root),
            labels=self.settings.labels,
            generic_resources=self.settings.generic_resources,
            insecure_registries=("127.0.0.0/8", *self.settings.insecure_registries),
            registry_mirrors=self.settings.registry_mirrors,
            limits_memory=self._engine.host.limits_memory,
            weighs_disks=self._engine.host.weighs_disks,
            limits_swap=self._engine.host.limits_swap,
            security_options=_security_options(self._engine.host, self.settings),
            backing_filesystem=self._backing_filesystem,
            forwards_ipv4=forwards_ipv4(),
            open_files=self._open_files.count(),
            debug=self.settings.log_level == "debug",
            node_address=address,
            remote_managers=managers,
            egress=self._network.egress(),
            address_pools=tuple((pool.base, pool.size) for pool in self.settings.networks.default_address_pools),
            has_bridge=self.settings.networks.bridge != NO_BRIDGE,
            warnings=(*unencrypted_hosts(self.settings), *self._disk.warnings),
            proxies=proxies_in_use(os.environ),
        )

    def disk_fault(self) -> tuple[str, DiskFault] | None:
        membership, fault = self._swarm().membership, self._disk.fault
        return (membership.node_id, fault) if membership is not None and fault is not None else None

    async def route_traffic(self) -> list[RouteTraffic]:
        """Return what this node's gateway has counted; nothing if it doesn't answer."""
        try:
            return await self._network.gateway.traffic()
        except Unavailable:
            return []

    async def examine(self) -> tuple[CheckResult, ...]:
        """Check this node and its connections to other nodes. Takes seconds."""
        from shoal.daemon.doctor.examination import examine_this_machine, inspect_managers
        from shoal.daemon.doctor.helper_processes import inspect_helpers

        membership = self._swarm().membership
        managers = [each.address for each in membership.managers] if membership else []
        machine, helpers, manager_facts, paths = await gather(
            asyncio.to_thread(examine_this_machine, self._engine.runtimes),
            asyncio.to_thread(inspect_helpers, self.settings.exec_root, self._network.has_overlays),
            inspect_managers(managers),
            self._network.probe_peers(),
        )
        facts = SwarmFacts(
            own_address=self.host().node_address,
            stored_address=split_address(membership.advertise_address)[0] if membership else "",
            has_session=self._swarm().has_session(),
            state=self._swarm().local_state().value,
            error=self._swarm().local_error(),
            helpers=helpers,
            managers=manager_facts,
            paths=paths if membership is not None else PathFacts(),
        )
        running = (each for each in self._engine.list() if each.state.status == RunStatus.RUNNING)
        foreign = examine_foreign_mounts({each.config.name: self._engine.foreign_mounts(each) for each in running})
        roots = (self.settings.data_root, self.settings.exec_root)
        aside = examine_set_aside(
            await asyncio.to_thread(lambda: [each for root in roots for each in things_set_aside(root)])
        )
        ports = examine_port_conflicts(await self._network.port_conflicts())
        ports += examine_gateway(self._network.gateway.error, await self.route_traffic())
        ports += await self._examine_api_port()
        return (*machine, *self._disk.findings(), *aside, *foreign, *ports, *examine_swarm(facts))

    async def _examine_api_port(self) -> tuple[CheckResult, ...]:
        from shoal.core.status.doctor.host_diagnosis import examine_api_port
        from shoal.daemon.doctor.host_facts import chains_that_close

        manager = self._swarm().manager()
        cluster = manager.store.view.cluster() if manager is not None else None
        port = API_PORT.of(cluster.spec.labels) if cluster is not None else 0
        return tuple(examine_api_port(await asyncio.to_thread(chains_that_close, port))) if port else ()


def _security_options(host: Host, settings: Settings) -> tuple[str, ...]:
    """Return what containers get unless they choose something else, as `docker info` shows it."""
    return (
        *(("name=apparmor",) if host.apparmor_profile else ()),
        f"name=seccomp,profile={settings.seccomp_profile or 'builtin'}",
        *(("name=cgroupns",) if host.cgroup_v2 else ()),
        *(("name=no-new-privileges",) if settings.no_new_privileges else ()),
    )
