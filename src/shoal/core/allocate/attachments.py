"""Attachments of standalone containers to networks of the swarm: permission and addresses. Pure.

Each attachment is a task with the attachment runtime. It belongs to no service and no node runs it, but while it
exists, the container's node participates in the network.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Container, Iterable

from shoal.core.allocate.ipam import free_addresses
from shoal.core.networks.kinds import PREDEFINED, driver_of, is_overlay
from shoal.core.services.label_proxies import mounts_engine_socket
from shoal.core.services.stack import follows_compose, stack_of
from shoal.core.view import SwarmView
from shoal.errors import Conflict, Forbidden, InvalidArgument
from shoal.lib.addresses import version_of
from shoal.model.objects import AttachedContainer, Network, NetworkAttachment, Task, TaskStatus
from shoal.model.states import TaskState

ATTACHMENT_RUNTIME = "attachment"
COULD_NOT = "Could not attach to network {name}: rpc error: code = {code} desc = "


def is_attachment(task: Task) -> bool:
    """Whether a task represents a standalone container's attachment."""
    return task.container is not None


def check_attachable(network: Network, reference: str) -> None:
    """Reject networks that standalone containers can't use, with Docker's message. Raises Forbidden."""
    if network.id in PREDEFINED or network.spec.ingress or not network.spec.attachable:
        prefix = COULD_NOT.format(name=reference, code="PermissionDenied")
        raise Forbidden(f"{prefix}network {reference} not manually attachable")


def is_open_to_its_stack(view: SwarmView, network: Network) -> bool:
    """Whether a network belongs to a Compose project that starts containers of its own through docker.sock."""
    stack = stack_of(view, network.spec)
    own = (each.spec for each in view.services() if stack and stack_of(view, each.spec) == stack)
    return not network.spec.ingress and any(mounts_engine_socket(each) and follows_compose(view, each) for each in own)


def choose_addresses(
    network: Network, requested: Iterable[str], used: Container[str], owner_id: str
) -> tuple[str, ...]:
    """Return a container's addresses (CIDR): those requested, and a free one for each other address family.

    Raises:
        InvalidArgument: a requested address is in none of the network's subnets.
        Conflict: a requested address is in use, or no address is free.
    """
    chosen: dict[int, str] = {}
    for text in requested:
        address = ipaddress.ip_address(text)
        subnets = (ipaddress.ip_network(subnet) for subnet in network.subnets)
        subnet = next((each for each in subnets if each.version == address.version and address in each), None)
        if subnet is None:
            raise InvalidArgument(
                f"invalid endpoint settings:\nno configured subnet contains IP address {text}: "
                f"network {network.spec.name} has {', '.join(network.subnets)}"
            )
        gateways = {gateway.partition("/")[0] for gateway in network.gateways}
        reserved = {text for pool in network.spec.ipam.config for text in pool.auxiliary_addresses.values()}
        ends = (subnet.network_address, subnet.broadcast_address) if subnet.num_addresses > 2 else ()
        is_special = address in ends or str(address) in gateways | reserved
        if is_special or str(address) in used:
            raise Conflict(f"Address already in use: {text} on network {network.spec.name}")
        chosen[address.version] = f"{address}/{subnet.prefixlen}"
    free = free_addresses(network, used, owner_id) if len(chosen) < len(_families(network)) else ()
    if free is None:
        subnets_text = ", ".join(network.subnets)
        raise Conflict(f"no free address in {subnets_text} of network {network.spec.name}")
    for cidr in free:
        chosen.setdefault(version_of(cidr), cidr)
    return tuple(chosen[version] for version in sorted(chosen))


def _families(network: Network) -> frozenset[bool]:
    return frozenset(":" in subnet for subnet in network.subnets)


def attachment_task(
    task_id: str,
    node_id: str,
    network: Network,
    addresses: tuple[str, ...],
    container: AttachedContainer,
    now_ns: int,
) -> Task:
    """Return the task that represents an attachment. It counts as running from the start."""
    return Task(
        id=task_id,
        # a service id of its own, so that everything computed per service works for it, too
        service_id=task_id,
        spec_version=0,
        node_id=node_id,
        status=TaskStatus(state=TaskState.RUNNING, timestamp_ns=now_ns, message="attached"),
        attachments=(
            NetworkAttachment(
                network_id=network.id,
                addresses=addresses,
                driver=driver_of(network.spec),
                internal=network.spec.internal,
                spec=None if is_overlay(network) else network.spec,
            ),
        ),
        container=container,
    )
