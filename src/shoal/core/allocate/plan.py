"""One allocation round: first endpoints of services, then addresses of new tasks, which become PENDING."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Protocol

from shoal.core.allocate.ipam import free_addresses
from shoal.core.allocate.ports import allocate_ports, complete, with_numbers
from shoal.core.networks.keys import is_encrypted
from shoal.core.networks.kinds import PREDEFINED, driver_of, is_overlay
from shoal.core.settings.service import is_routed
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.actions import Action, PatchService, PatchTask
from shoal.model.base import Struct, replace
from shoal.model.objects import Endpoint, Network, NetworkAttachment, Service, Task, TaskStatus, VirtualIP
from shoal.model.specs import PortConfig, ServiceSpec
from shoal.model.states import HostState, TaskState

PENDING_MESSAGE = "pending task scheduling"


class State(Protocol):
    """What allocation needs from the store."""

    def addresses_in_use(self, network_id: str) -> frozenset[str]:
        """Return the addresses in use on a network."""

    def port_user(self, protocol: str, published_port: int, mode: str) -> Service | None:
        """Return a service that uses a published port, or None."""


class Networks:
    """The networks of the swarm, as allocation uses them.

    Args:
        find: returns a network by id.
        ingress: the ingress network; None if it was removed.
        view: has the tasks of services; without it, none keeps a virtual address.
    """

    def __init__(
        self, find: Callable[[str], Network | None], ingress: Network | None, view: SwarmView | None = None
    ) -> None:
        self._view = view
        self._find = find
        self.ingress = ingress

    def find(self, network_id: str) -> Network | None:
        """Return a network of the swarm, or one that exists on every node."""
        return self._find(network_id) or PREDEFINED.get(network_id)

    def of_spec(self, spec: ServiceSpec) -> tuple[Network, ...]:
        """Return the networks in a service's spec, in that order, without removed ones."""
        found = (self.find(attachment.target) for attachment in spec.task_template.networks)
        return tuple(network for network in found if network is not None)

    def balanced(self, service: Service, ports: tuple[PortConfig, ...]) -> tuple[Network, ...]:
        """Return the networks where a service with these ports has a virtual address, the ingress network first.

        It keeps those that tasks of earlier revisions are behind, because clients remember addresses.
        """
        wanted = self._balanced_for(service.spec, ports)
        spare = {each.network_id for each in service.endpoint.virtual_ips} - {network.id for network in wanted}
        if not spare or (view := self._view) is None:
            return wanted
        tasks = {task.spec_version: task for task in view.tasks_of_service(service.id) if _may_serve(view, task)}
        used = (network for task in tasks.values() for network in self._balanced_for(view.revision_of(task).spec, ()))
        return (*wanted, *{network.id: network for network in used if network.id in spare}.values())

    def _balanced_for(self, spec: ServiceSpec, ports: tuple[PortConfig, ...]) -> tuple[Network, ...]:
        if spec.endpoint_spec is not None and spec.endpoint_spec.mode == "dnsrr":
            return ()
        mesh = (self.ingress,) if self.ingress is not None and ingress_ports(ports) else ()
        return (*mesh, *(network for network in self.of_spec(spec) if is_overlay(network)))


def _may_serve(view: SwarmView, task: Task) -> bool:
    node = view.node(task.node_id)
    return task.is_wanted and not (node is not None and is_down(node) and node.status.host == HostState.LOST)


class Claims:
    """Addresses and ports in use: those in the store, and those allocated in this round but not stored yet.

    All allocations based on one view must share an instance, or two services could get the same address.
    """

    def __init__(self, state: State) -> None:
        self._state = state
        self._addresses: dict[str, set[str]] = {}
        self._ports: dict[tuple[str, int], str] = {}

    def allocate_addresses(self, network: Network, owner_id: str) -> tuple[str, ...] | None:
        """Allocate a free address for each address family of a network (CIDR); None if there is none."""
        if network.id not in self._addresses:
            self._addresses[network.id] = set(self._state.addresses_in_use(network.id))
        used = self._addresses[network.id]
        addresses = free_addresses(network, used, owner_id)
        if addresses is not None:
            used.update(address.partition("/")[0] for address in addresses)
        return addresses

    def give_back(self, network: Network, addresses: tuple[str, ...]) -> None:
        """Release addresses allocated in this round that aren't needed after all."""
        self._addresses[network.id].difference_update(address.partition("/")[0] for address in addresses)

    def port_used(self, service: Service, protocol: str, number: int) -> bool:
        """Whether another service uses a port."""
        if self._ports.get((protocol, number), service.id) != service.id:
            return True
        users = (self._state.port_user(protocol, number, mode) for mode in ("ingress", "host"))
        return any(user is not None and user.id != service.id for user in users)

    def note_ports(self, service: Service, ports: tuple[PortConfig, ...]) -> None:
        """Record the ports allocated to a service."""
        self._ports.update({(p.protocol, p.published_port): service.id for p in ports if p.published_port})


class ServiceAllocation(Struct):
    """The changes to store for a service, and what could not be allocated and why."""

    patch: PatchService | None = None
    lacks: str = ""


def ingress_ports(ports: Iterable[PortConfig]) -> tuple[PortConfig, ...]:
    """Return the ports published through the routing mesh."""
    return tuple(port for port in map(complete, ports) if port.publish_mode == "ingress")


def requested_ingress_ports(spec: ServiceSpec) -> tuple[PortConfig, ...]:
    return ingress_ports(spec.endpoint_spec.ports) if spec.endpoint_spec is not None else ()


def dynamic_ports_of(tasks: Iterable[Task]) -> tuple[PortConfig, ...]:
    """Return the dynamic ports that tasks were created with, which their service may have given up since."""
    return tuple({port: None for task in tasks for each in task.attachments for port in each.dynamic_ports})


def is_allocated(service: Service, networks: Networks) -> bool:
    """Whether a service has everything its current spec requires."""
    given = service.endpoint
    spec = service.spec.endpoint_spec
    requested_ports = tuple(map(complete, spec.ports)) if spec is not None else ()
    if len(requested_ports) != len(given.ports) or not all(map(_is_given, requested_ports, given.ports)):
        return False
    wanted = {network.id for network in networks.balanced(service, given.ports)}
    if wanted != {virtual_ip.network_id for virtual_ip in given.virtual_ips}:
        return False
    needs_mode = bool(wanted or given.ports or (spec is not None and spec.mode))
    return not needs_mode or given.mode == _mode(service)


def _mode(service: Service) -> str:
    spec = service.spec.endpoint_spec
    return (spec.mode if spec is not None else "") or "vip"


def _is_given(requested: PortConfig, given: PortConfig) -> bool:
    same = (requested.name, requested.protocol, requested.target_port, requested.publish_mode) == (
        given.name,
        given.protocol,
        given.target_port,
        given.publish_mode,
    )
    return same and requested.published_port in (0, given.published_port)


def plan_service(service: Service, networks: Networks, claims: Claims) -> ServiceAllocation:
    """Allocate ports and virtual addresses for a service. The result is empty if it has them or none are free."""
    if is_allocated(service, networks):
        return ServiceAllocation()
    spec = service.spec.endpoint_spec
    ports = allocate_ports(
        spec.ports if spec is not None else (),
        service.endpoint.ports,
        lambda protocol, number: claims.port_used(service, protocol, number),
    )
    if ports is None:
        return ServiceAllocation(lacks="no dynamic port is free")
    claims.note_ports(service, ports)
    virtual_ips: list[VirtualIP] = []
    for network in networks.balanced(service, ports):
        held = [each for each in service.endpoint.virtual_ips if each.network_id == network.id]
        if not held:
            addresses = claims.allocate_addresses(network, service.id)
            if addresses is None:
                return ServiceAllocation(lacks=_exhausted(network))
            held = [VirtualIP(network_id=network.id, address=address) for address in addresses]
        virtual_ips += held
    mode = _mode(service) if ports or virtual_ips or spec is not None else ""
    endpoint = Endpoint(mode=mode, ports=ports, virtual_ips=tuple(virtual_ips))
    return ServiceAllocation(patch=PatchService(id=service.id, spec_version=service.spec_version, endpoint=endpoint))


def _exhausted(network: Network) -> str:
    return f"no free address in {', '.join(network.subnets)} of network {network.spec.name}"


def leaves_address(leaving: Task, lacks: str, network_of: Callable[[str], Network | None]) -> bool:
    """Whether a NEW task waits for an address like one that `leaving` still has. `lacks`: what the task waits for."""
    networks = [network_of(each.network_id) for each in leaving.attachments if each.addresses]
    return any(lacks == _exhausted(network) for network in networks if network is not None)


def plan_tasks(
    tasks: Iterable[Task],
    service: Service,
    spec_of: Callable[[Task], ServiceSpec],
    networks: Networks,
    claims: Claims,
    now_ns: int,
    earlier_ports: tuple[PortConfig, ...] = (),
) -> list[Action]:
    """Allocate addresses for an allocated service's NEW tasks and make them PENDING; tasks that get none say why.

    `earlier_ports`: the dynamic ports of its other tasks, for those that restart with an earlier revision.
    """
    patches: list[Action] = []
    for task in tasks:
        requested = requested_ingress_ports(spec_of(task))
        is_reached = requested or ingress_ports(service.endpoint.ports) or is_routed(spec_of(task).labels)
        mesh = (networks.ingress,) if networks.ingress is not None and is_reached else ()
        wanted = (*mesh, *networks.of_spec(spec_of(task)))
        attachments = _attach(task, wanted, claims)
        if isinstance(attachments, str):
            patches += report_shortage((task,), attachments, now_ns)
            continue
        numbered = with_numbers(requested, (*service.endpoint.ports, *earlier_ports))
        if mesh and (dynamic := tuple(port for port in numbered if port not in requested)):
            attachments = (replace(attachments[0], dynamic_ports=dynamic), *attachments[1:])
        status = TaskStatus(state=TaskState.PENDING, timestamp_ns=now_ns, message=PENDING_MESSAGE)
        patches.append(PatchTask(id=task.id, status=status, attachments=attachments))
    return patches


def report_shortage(tasks: Iterable[Task], lacks: str, now_ns: int) -> list[Action]:
    """Return patches that tell NEW tasks what they wait for."""
    status = TaskStatus(state=TaskState.NEW, timestamp_ns=now_ns, message="created", err=lacks)
    return [PatchTask(id=task.id, status=status) for task in tasks if task.status.err != lacks]


def _attach(task: Task, networks: Iterable[Network], claims: Claims) -> tuple[NetworkAttachment, ...] | str:
    """Return a task's attachments, or a message naming an exhausted network, in which case nothing is allocated."""
    attachments: list[NetworkAttachment] = []
    taken: list[tuple[Network, tuple[str, ...]]] = []
    for network in networks:
        if not is_overlay(network):
            spec = network.spec if network.id not in PREDEFINED else None
            driver, internal = driver_of(network.spec), network.spec.internal
            attachments.append(NetworkAttachment(network_id=network.id, driver=driver, internal=internal, spec=spec))
            continue
        addresses = claims.allocate_addresses(network, task.id)
        if addresses is None:
            for other, given in taken:
                claims.give_back(other, given)
            return _exhausted(network)
        taken.append((network, addresses))
        driver = "" if network.spec.ingress else driver_of(network.spec)
        attachments.append(
            NetworkAttachment(
                network_id=network.id,
                addresses=addresses,
                driver=driver,
                internal=network.spec.internal,
                encrypted=is_encrypted(network),
            )
        )
    return tuple(attachments)
