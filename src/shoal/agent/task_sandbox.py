"""Derives what a task's network namespace needs from its attachments."""

from __future__ import annotations

from shoal.core.cluster.recovery import REHEARSAL_VARIABLE
from shoal.core.networks.endpoint_options import parse_link_options
from shoal.core.networks.kinds import (
    BRIDGE_DRIVER,
    LINK_DRIVERS,
    NO_DRIVER,
    OVERLAY_DRIVER,
    EgressNetwork,
    choose_egress,
    needs_egress,
)
from shoal.core.services.port_addresses import addresses_of
from shoal.core.standalone.local_networks import service_names
from shoal.errors import Conflict
from shoal.language.stack_labels import RECIPE_LABEL
from shoal.model.base import replace
from shoal.model.containers.standalone import INGRESS_NAME
from shoal.model.netstate import HostPort, JoinedNetwork, LinkOptions, OverlayLink, SandboxRequest
from shoal.model.node_port import AttachResponse
from shoal.model.objects import Revision, Task
from shoal.model.specs import NetworkAttachmentConfig, PortConfig, ServiceSpec


def mesh_of(task: Task) -> tuple[JoinedNetwork, ...]:
    """Return the task's attachment to the routing mesh, if any."""
    held = (each for each in task.attachments if not each.driver and each.addresses)
    return tuple(
        JoinedNetwork(name=INGRESS_NAME, network_id=each.network_id, addresses=each.addresses) for each in held
    )


def as_host_ports(ports: tuple[PortConfig, ...], spec: ServiceSpec) -> tuple[HostPort, ...]:
    """Return ports that a service publishes in host mode as the network needs them: one for each address."""
    return tuple(
        HostPort(
            protocol=port.protocol,
            published_port=port.published_port,
            target_port=port.target_port,
            host_address=address,
        )
        for port in ports
        for address in addresses_of(spec, port) or ("",)
    )


def with_service_names(
    networks: tuple[JoinedNetwork, ...], local_attachments: tuple[AttachResponse, ...], revision: Revision
) -> tuple[JoinedNetwork, ...]:
    """Return a task's networks, with its service's names on node-local ones, as a restarted daemon needs them."""
    own = {local.network_id for local in local_attachments}
    configs = revision.spec.task_template.networks
    names = {each.target: service_names(revision.spec.name, each.aliases) for each in configs}
    return tuple(
        replace(each, aliases=names.get(each.network_id, ())) if each.network_id in own else each for each in networks
    )


def sandbox_request(
    task: Task,
    host_ports: tuple[HostPort, ...],
    name_servers: tuple[str, ...],
    local_attachments: tuple[AttachResponse, ...] = (),
    configs: tuple[NetworkAttachmentConfig, ...] = (),
) -> SandboxRequest:
    """Return the request for a task's namespace, from its attachments in the swarm and on node-local networks."""
    attachments = task.attachments
    own = {local.network_id: local for local in local_attachments}
    options = {each.target: parse_link_options(each.driver_opts, "DriverOpts") for each in configs}
    outside_options = LinkOptions()
    mesh = next((each.addresses[0] for each in attachments if not each.driver and each.addresses), None)
    overlays = []
    exits = []
    internal = []
    for each in attachments:
        local = own.get(each.network_id)
        link = options.get(each.network_id, LinkOptions())
        if local is not None or each.driver == OVERLAY_DRIVER:
            addresses = local.addresses if local is not None else each.addresses
            overlays.append(OverlayLink(network_id=each.network_id, addresses=addresses, options=link))
        elif each.driver == BRIDGE_DRIVER:
            outside_options = link
        is_internal = local.internal if local is not None else each.internal
        if each.driver:
            internal.append(is_internal)
        if each.driver in (OVERLAY_DRIVER, BRIDGE_DRIVER, *LINK_DRIVERS) and not is_internal:
            name = local.network_name if local is not None else each.network_id
            has_gateway = each.driver in LINK_DRIVERS
            exits.append(
                EgressNetwork(network_id=each.network_id, name=name, driver=each.driver, has_gateway=has_gateway)
            )
    if overlays and not exits and mesh is None:
        # all of its networks are internal: nothing leads in or out
        host_ports = ()
    return SandboxRequest(
        task_id=task.id,
        ingress_address=mesh.partition("/")[0] if mesh is not None else None,
        host_ports=host_ports,
        host_network=any(each.driver == "host" for each in attachments),
        overlays=tuple(overlays),
        outside=bool(mesh or host_ports or not attachments or needs_egress(exits)),
        default_network_id=choose_egress(exits),
        outside_options=outside_options,
        name_servers=name_servers,
        is_confined=mesh is not None and bool(internal) and all(internal),
    )


def confined_if_rehearsed(request: SandboxRequest, task: Task, spec: ServiceSpec) -> SandboxRequest:
    """Leave a rehearsed swarm's task no way out: it has the real secrets, and would send mail or take payments.

    A recipe runs Shoal's own code, which needs its archive and knows of the rehearsal.

    Raises:
        Conflict: one of its networks is itself outside.
    """
    if REHEARSAL_VARIABLE not in task.variables or RECIPE_LABEL in spec.labels:
        return request
    for each in task.attachments:
        if each.driver not in ("", NO_DRIVER, OVERLAY_DRIVER, BRIDGE_DRIVER) and not each.internal:
            raise Conflict(
                f"in a rehearsal, no task may reach the outside, which a network of the driver {each.driver} can't "
                "prevent: give the service an overlay network instead"
            )
    answers = bool(request.ingress_address or request.host_ports)
    return replace(request, outside=answers, is_confined=answers, default_network_id="", ipv6_network_id="")
