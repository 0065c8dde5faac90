"""Creates and removes networks of the swarm, which are immutable."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

import structlog

from shoal.core.allocate.attachments import is_attachment
from shoal.core.allocate.subnets import allocate_network
from shoal.core.data.volumes.shared.lost_writers import is_awaited_writer, possible_writing_ns
from shoal.core.networks.encryption import with_encryption
from shoal.core.networks.keys import is_encrypted
from shoal.core.networks.kinds import PREDEFINED, is_overlay
from shoal.core.networks.validate import prepare_network
from shoal.core.services.update_order import stop_duration_ns
from shoal.core.settings.service import is_routed
from shoal.core.tasks.reachability import is_down
from shoal.errors import Forbidden, InvalidArgument, NameConflict, NotFound, Unavailable
from shoal.lib.ids import Ids
from shoal.lib.units import SECOND_NS
from shoal.manager.control.rollback_target import check_no_update_needs
from shoal.manager.lookup import find_network, require_cluster
from shoal.model.actions import Action, Create, PatchTask, Remove
from shoal.model.node_port import Subnets
from shoal.model.objects import Network, Node, TaskStatus, node_name
from shoal.model.specs import NetworkSpec
from shoal.model.states import TaskState
from shoal.store.apply import StalePlan
from shoal.store.store import Planned, Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# how often to choose another subnet or VXLAN id after a concurrent write took the chosen one
MAX_ATTEMPTS = 20
# `docker stack rm` removes networks right after their services: wait this much longer than their tasks may take to stop
LAST_TASKS_SECONDS = 15.0
# for a node's description to arrive with the subnets that it claims
CLAIM_SECONDS = 5.0
LOST_MESSAGE = "its network was removed while its node was down"


class TasksRemain(InvalidArgument):
    """The network is used only by tasks that are about to stop, which may take `stop_seconds`."""

    stop_seconds = 0.0


class NetworkControl:
    """Write operations on networks."""

    def __init__(self, store: Store, ids: Ids) -> None:
        self._store = store
        self._ids = ids
        # held from the choice of a subnet until the store has it
        self.choosing = asyncio.Lock()

    async def create(self, spec: NetworkSpec, actor: str = "") -> str:
        """Create a network and return its id.

        Raises:
            Forbidden: the name is reserved by Docker.
            InvalidArgument: invalid spec, or its subnet or VXLAN id is in use.
            NameConflict: the name is in use, or there is an ingress network already.
            NotFound: unknown driver.
            Unimplemented: unsupported driver or IPAM driver.
            Unavailable: no subnet is free, or no node supports encryption.
        """
        prepared = prepare_network(spec)
        network_id = self._ids.new()

        def plan(view: View) -> Sequence[Action]:
            return [Create(object=with_allocation(view, Network(id=network_id, spec=prepared)))]

        for attempt in range(MAX_ATTEMPTS):
            try:
                async with self.choosing:
                    await self._store.update(plan, actor)
                break
            except StalePlan:
                if attempt + 1 == MAX_ATTEMPTS:
                    raise
        _log.info("network created", network_id=network_id, name=prepared.name, driver=prepared.driver, actor=actor)
        return network_id

    async def settle_claim(self, claim: Subnets, node_id: str) -> Subnets:
        """Wait until new networks avoid the subnets that a node takes for itself; return those of all networks.

        Raises:
            Unavailable: the node's description with these subnets hasn't arrived.
        """
        follower = self._store.follow("node")
        try:
            async with asyncio.timeout(CLAIM_SECONDS):
                while not _has_described(self._store.view.get(Node, node_id), claim):
                    await follower.wait()
        except TimeoutError:
            raise Unavailable(f"node {node_id} has not reported {', '.join(claim.subnets)}") from None
        async with self.choosing:
            return Subnets(
                subnets=tuple(each for network in self._store.view.find(Network) for each in network.subnets)
            )

    async def remove(self, reference: str, actor: str = "", *, waits: bool = True) -> None:
        """Remove a network. If it's used only by tasks that are stopping, wait for them, except on nodes that are down.

        Raises:
            NotFound, Forbidden (it is predefined), InvalidArgument (ambiguous, or used by a service or container).
        """
        follower = self._store.follow("task", "node")
        loop = asyncio.get_running_loop()
        began_at = loop.time()

        def plan(view: View) -> Planned[Network]:
            network = find_network(view, reference)
            return Planned(plan_network_removal(view, network, self._store.clock.now_ns()), network)

        while True:
            try:
                network = await self._store.update(plan, actor)
                break
            except TasksRemain as remaining:
                left_seconds = began_at + remaining.stop_seconds + LAST_TASKS_SECONDS - loop.time()
                if not waits or left_seconds <= 0:
                    raise
                await follower.wait(left_seconds)
        _log.info("network removed", network_id=network.id, name=network.spec.name, actor=actor)

    async def prune(self, is_wanted: Callable[[Network], bool], actor: str = "") -> tuple[str, ...]:
        """Remove the unused networks selected by `is_wanted`, except the ingress network; return their names."""
        removed: list[str] = []
        for network in self._store.view.all(Network):
            if network.spec.ingress or not is_wanted(network):
                continue
            try:
                await self.remove(network.id, actor, waits=False)
            except (InvalidArgument, NotFound):
                # in use, or removed meanwhile
                continue
            removed.append(network.spec.name)
        return tuple(sorted(removed))


def _has_described(node: Node | None, claim: Subnets) -> bool:
    return node is not None and set(claim.subnets) <= set(node.description.routed_networks)


def plan_network_removal(view: View, network: Network, now_ns: int) -> list[Action]:
    """Return the actions that remove a network, and give up the tasks that use it on nodes that are down."""
    name = network.spec.name
    if network.id in PREDEFINED:
        raise Forbidden(f"{name} is a pre-defined network and cannot be removed")
    users = sorted(service.spec.name for service in view.services_on(network.id))
    if network.spec.ingress:
        users += [service.spec.name for service in view.services() if is_routed(service.spec.labels)]
    if users and network.spec.ingress:
        raise InvalidArgument(
            f"ingress network cannot be removed because service {users[0]} depends on it: "
            "remove the service, or its published ports and routes"
        )
    if users:
        raise InvalidArgument(f"network {name} is in use by service {', '.join(users)}")
    check_no_update_needs(
        view, f"network {name}", lambda spec: any(each.target == network.id for each in spec.task_template.networks)
    )
    tasks = view.tasks_on(network.id)
    live = [task for task in tasks if not is_down(view.node(task.node_id))]
    attached = next((task.container for task in live if task.container is not None), None)
    if attached is not None:
        raise InvalidArgument(
            f"network {name} is in use by container {attached.name}: "
            "remove the container, or disconnect it (docker network disconnect)"
        )
    if live:
        remaining = TasksRemain(f"network {name} is in use by task {live[0].id}")
        stopping = [task for task in live if not task.is_wanted or view.service(task.service_id) is None]
        longest_ns = max((stop_duration_ns(view.revision_of(task).spec) for task in stopping), default=0)
        remaining.stop_seconds = longest_ns / SECOND_NS
        raise remaining
    for task in tasks:
        # forgetting such a task would let the next deployment start a second writer at once
        if not is_attachment(task) and is_awaited_writer(view, task):
            node = node_name(view.node(task.node_id), task.node_id)
            raise InvalidArgument(
                f"network {name} is in use by task {task.id}, which may still write to its volume: bring node {node} "
                f"back, or switch its host off and run: shoal node rm --force {node}"
            )
        if not is_attachment(task) and (writing_ns := possible_writing_ns(view, task, now_ns)):
            remaining = TasksRemain(f"network {name} is in use by task {task.id}, which may still write to its volume")
            remaining.stop_seconds = writing_ns / SECOND_NS
            raise remaining
    lost = TaskStatus(state=TaskState.ORPHANED, timestamp_ns=now_ns, message=LOST_MESSAGE)
    return [
        *(
            Remove(kind="task", id=task.id)
            if is_attachment(task)
            else PatchTask(id=task.id, desired_state=TaskState.SHUTDOWN, status=lost)
            for task in tasks
        ),
        Remove(kind="network", id=network.id, must_exist=True),
    ]


def with_allocation(view: View, network: Network) -> Network:
    """Return `network` with a subnet and VXLAN id assigned. Raises like `NetworkControl.create`."""
    others = view.all(Network)
    taken = view.by_name(Network, network.spec.name)
    if taken is not None:
        raise NameConflict(f"network with name {network.spec.name} already exists")
    if network.spec.ingress:
        present = next((other for other in others if other.spec.ingress), None)
        if present is not None:
            raise NameConflict(f"ingress network ({present.id}) is already present")
    if not is_overlay(network):
        return network
    network = with_encryption(network, require_cluster(view))
    _check_encryption(view, network)
    routed = {subnet for node in view.find(Node) for subnet in node.description.routed_networks}
    return allocate_network(network, others, require_cluster(view), routed)


def _check_encryption(view: View, network: Network) -> None:
    """Raise Unavailable if an encrypted network is requested but no node supports encryption."""
    if not is_encrypted(network):
        return
    if not any(node.description.wireguard_key for node in view.find(Node)):
        raise Unavailable(
            "--opt: no node of the swarm supports encryption: install wireguard-tools, and a kernel with WireGuard "
            "or the package wireguard-go, on the nodes (shoal doctor reports what is missing), or omit --opt encrypted"
        )
