"""Converts networks to Docker's JSON: the swarm's, this node's, and those in a task's attachments."""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Iterable, Iterator
from itertools import zip_longest

from shoal.api.views.shared import as_json, endpoint_id, mac_of, meta_view, time_text
from shoal.core.dispatch.ingress import is_placed, is_serving
from shoal.core.dispatch.overlay import peer_of
from shoal.core.networks.kinds import (
    ENCRYPTED_OPTION,
    GATEWAY_NAME,
    IPVLAN_DRIVER,
    OVERLAY_DRIVER,
    VNI_OPTION,
    is_plugin,
    predefined_id,
)
from shoal.core.networks.subnet_usage import subnet_usage
from shoal.core.standalone.network import endpoint_on, shown_networks
from shoal.core.tasks.container_config import task_name
from shoal.core.tasks.reachability import all_as_reachable, is_down
from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.lib.json_types import Json
from shoal.model.containers.container import Container, ContainerKind, RunStatus
from shoal.model.containers.standalone import INGRESS_NAME
from shoal.model.netstate import JoinedNetwork, Overlay, Peer
from shoal.model.objects import Network, Node, Service, Task
from shoal.model.specs import NetworkSpec
from shoal.store.view import View


def network_view(network: Network) -> Json:
    """Return a swarm network as listed by `GET /networks`."""
    return {
        "Name": network.spec.name,
        "Id": network.id,
        "Created": time_text(network.meta.created_at_ns),
        "Scope": "swarm",
        "Driver": network.spec.driver or OVERLAY_DRIVER,
        "EnableIPv4": network.spec.enable_ipv4 is not False,
        "EnableIPv6": network.spec.enable_ipv6,
        "IPAM": {
            "Driver": network.spec.ipam.driver or "default",
            "Options": network.spec.ipam.options or None,
            "Config": _pools(network),
        },
        "Internal": network.spec.internal,
        "Attachable": network.spec.attachable,
        "Ingress": network.spec.ingress,
        "ConfigFrom": {"Network": network.spec.config_from.network if network.spec.config_from else ""},
        "ConfigOnly": network.spec.config_only,
        "Containers": None,
        "Options": _options(network),
        "Labels": network.spec.labels or None,
    }


def local_view(network: Network, containers: Iterable[Container]) -> Json:
    """Return a network of this node with its connected containers."""
    view = network_view(network)
    return view | {
        "Scope": network.spec.scope,
        "Containers": _containers_on(network.id, containers),
        "Options": dict(network.spec.options),
        "Labels": dict(network.spec.labels),
    }


def joined_view(overlay: Overlay, containers: Iterable[Container]) -> Json:
    """Return a network of the swarm as a worker knows it."""
    spec = NetworkSpec(
        name=overlay.name,
        driver=OVERLAY_DRIVER,
        scope="swarm",
        internal=overlay.internal,
        enable_ipv6=any(":" in subnet for subnet in overlay.subnets),
        options={ENCRYPTED_OPTION: ""} if overlay.encrypted else {},
    )
    network = Network(
        id=overlay.network_id, spec=spec, subnets=overlay.subnets, gateways=overlay.gateways, vni=overlay.vni
    )
    return network_view(network) | {"Containers": _containers_on(overlay.network_id, containers)}


def mesh_views(containers: Collection[Container]) -> list[Json]:
    """Return the ingress network as a worker knows it, which is by its running tasks; nothing if none is on it."""
    running = (
        each for each in containers if each.state.status == RunStatus.RUNNING and each.config.kind is ContainerKind.TASK
    )
    subnets = {
        joined.network_id: tuple(str(ipaddress.ip_interface(address).network) for address in joined.addresses)
        for container in running
        for joined in container.config.networks
        if joined.name == INGRESS_NAME
    }
    spec = NetworkSpec(name=INGRESS_NAME, driver=OVERLAY_DRIVER, scope="swarm", ingress=True)
    return [
        network_view(Network(id=id_, spec=spec, subnets=own)) | {"Containers": _containers_on(id_, containers)}
        for id_, own in subnets.items()
    ]


def status_view(network: Json, addresses: Iterable[str]) -> Json:
    """Return how many addresses of a network are in use. `addresses`: of its containers and services."""
    taken = [address.partition("/")[0] for address in addresses if address]
    usage: Json = {}
    for pool in network["IPAM"]["Config"] or ():
        own = filter(None, (pool.get("Gateway"), *(pool.get("AuxiliaryAddresses") or {}).values()))
        in_use, available = subnet_usage(pool["Subnet"], pool.get("IPRange", ""), (*taken, *own))
        usage[pool["Subnet"]] = {"IPsInUse": in_use, "DynamicIPsAvailable": available}
    return {"IPAM": {"Subnets": usage}}


def addresses_in_use(networks: Iterable[Network], containers: Collection[Container]) -> Iterator[str]:
    """Yield the addresses that are assigned or reserved on networks of this node."""
    for network in networks:
        yield from network.gateways
        for pool in network.spec.ipam.config:
            yield from pool.auxiliary_addresses.values()
        for endpoint in _containers_on(network.id, containers).values():
            yield from (endpoint["IPv4Address"], endpoint["IPv6Address"])


def addresses_on(view: View, network_id: str) -> Iterator[str]:
    """Yield the addresses that tasks and services have on a network of the swarm."""
    for task in view.tasks_on(network_id):
        yield from (address for each in task.attachments if each.network_id == network_id for address in each.addresses)
    for service in view.services_on(network_id):
        yield from (ip.address for ip in service.endpoint.virtual_ips if ip.network_id == network_id)


def _containers_on(network_id: str, containers: Iterable[Container]) -> Json:
    """Return the running containers of this node that are connected to a network."""
    shown: Json = {}
    for container in containers:
        config = container.config
        joined = shown_networks(config, is_up=True) if container.state.status == RunStatus.RUNNING else ()
        for each in joined:
            if each.network_id == network_id:
                by_family = {":" in address: address for address in each.addresses}
                endpoint = endpoint_on(config.standalone, each) if config.kind is ContainerKind.STANDALONE else None
                mac_address = endpoint.link.mac_address if endpoint is not None else ""
                shown[container.id] = {
                    "Name": config.name,
                    "EndpointID": endpoint_id(network_id, config.name),
                    "MacAddress": mac_address or shown_mac(each, by_family.get(False, "")),
                    "IPv4Address": by_family.get(False, ""),
                    "IPv6Address": by_family.get(True, ""),
                }
    return shown


def shown_mac(joined: JoinedNetwork, address: str) -> str:
    """Return the MAC of a container with an IPv4 address that hasn't asked for one; empty if it isn't known."""
    is_derived = joined.driver != IPVLAN_DRIVER and not is_plugin(joined.driver)
    return joined.mac_address or (mac_of(address) if is_derived else "")


def _pools(network: Network) -> list[Json]:
    if not network.subnets:
        # the network only holds configuration, or each node assigns its own subnets
        return [as_json(pool) for pool in network.spec.ipam.config]
    requested = {pool.subnet: pool for pool in network.spec.ipam.config}
    pools: list[Json] = []
    for subnet, gateway in zip_longest(network.subnets, network.gateways, fillvalue=""):
        view: Json = {"Subnet": subnet}
        pool = requested.get(subnet)
        if pool is not None and pool.ip_range:
            view["IPRange"] = pool.ip_range
        if gateway:
            view["Gateway"] = gateway.partition("/")[0]
        if pool is not None and pool.auxiliary_addresses:
            view["AuxiliaryAddresses"] = pool.auxiliary_addresses
        pools.append(view)
    return pools


def _options(network: Network) -> Json | None:
    options: Json = dict(network.spec.options)
    if network.vni:
        options[VNI_OPTION] = str(network.vni)
    return options or None


def with_containers(network: Json, view: View, node_id: str) -> Json:
    """Add a network's containers on this node, in the form Docker shows them."""
    containers: Json = {}
    for task in view.tasks_on(network["Id"]):
        service = view.get(Service, task.service_id)
        container = task.container or task.status.container
        if task.node_id != node_id or container is None or not container.container_id:
            continue
        if task.container is None and service is None:
            continue
        name = task.container.name if task.container is not None else ""
        if service is not None:
            name = task_name(service.spec.name, task)
        by_family = _addresses(task, network["Id"])
        containers[container.container_id] = {
            "Name": name,
            "EndpointID": endpoint_id(network["Id"], name),
            "MacAddress": mac_of(by_family[0]),
            "IPv4Address": by_family[0],
            "IPv6Address": by_family[1],
        }
    return {**network, "Containers": containers} if containers else network


def verbose_view(network: Network, view: View) -> Json:
    """Return the extra fields of `docker network inspect --verbose`: services with their tasks."""
    hosts = {node.number: peer.address for node in view.find(Node) if (peer := peer_of(node)) is not None}
    tasks = [task for task in all_as_reachable(view.tasks_on(network.id), view) if is_placed(task)]
    nodes = {node.id: node for node in view.find(Node)}
    services: Json = {}
    for service in sorted(view.services_on(network.id), key=lambda each: each.spec.name):
        virtual_ip = next((ip for ip in service.endpoint.virtual_ips if ip.network_id == network.id), None)
        mine = [task for task in tasks if task.service_id == service.id and is_serving(task)]
        services[service.spec.name] = {
            "VIP": virtual_ip.address.partition("/")[0] if virtual_ip is not None else "<nil>",
            "Ports": [
                f"Target: {port.target_port}, Publish: {port.published_port}"
                for port in service.endpoint.ports
                if network.spec.ingress
            ],
            "LocalLBIndex": 0,
            "Tasks": [
                {
                    "Name": task_name(service.spec.name, task),
                    "EndpointID": endpoint_id(network.id, task_name(service.spec.name, task)),
                    "EndpointIP": _addresses(task, network.id)[0].partition("/")[0],
                    "Info": {"Host IP": hosts.get(nodes[task.node_id].number, "") if task.node_id in nodes else ""},
                }
                for task in mine
            ],
        }
    return {"Services": services}


def peers_view(network: Network, view: View) -> list[Json]:
    """Return the nodes that take part in an overlay network: those with tasks on it, and all for the ingress."""
    there = {task.node_id for task in view.tasks_on(network.id) if is_placed(task)}
    return [
        {"Name": node.id[:SHORT_ID_LENGTH], "IP": peer.address}
        for node in sorted(view.find(Node), key=lambda each: each.number)
        if (node.id in there or network.spec.ingress) and not is_down(node) and (peer := peer_of(node)) is not None
    ]


def joined_peers_view(peers: Iterable[Peer]) -> list[Json]:
    """Return the peers of a network as a worker knows them, which is by number."""
    return [{"Name": f"node-{peer.node_number}", "IP": peer.address} for peer in peers]


def _addresses(task: Task, network_id: str) -> tuple[str, str]:
    """Return a task's IPv4 and IPv6 addresses on a network, empty if it has none."""
    held = [address for each in task.attachments if each.network_id == network_id for address in each.addresses]
    first = next((address for address in held if ":" not in address), "")
    return first, next((address for address in held if ":" in address), "")


def attached_network_view(network: Network) -> Json:
    """Return a network as included in a task's attachments."""
    spec: Json = {"Name": network.spec.name, "Labels": network.spec.labels, "DriverConfiguration": {}}
    if network.spec.driver:
        spec["DriverConfiguration"] = {"Name": network.spec.driver}
    for key, value in (
        ("Internal", network.spec.internal),
        ("Attachable", network.spec.attachable),
        ("Ingress", network.spec.ingress),
    ):
        if value:
            spec[key] = True
    if network.spec.ingress:
        spec["IPAMOptions"] = {"Driver": {}}
    spec["Scope"] = "swarm"
    driver_state: Json = {"Name": network.spec.driver or OVERLAY_DRIVER}
    options = _options(network)
    if options:
        driver_state["Options"] = options
    view = meta_view(network.id, network.meta)
    view["Spec"] = spec
    view["DriverState"] = driver_state
    view["IPAMOptions"] = {"Driver": {"Name": "default"}, "Configs": _pools(network)}
    return view


def local_network_views(daemon_id: str, egress: tuple[str, str], containers: Collection[Container] = ()) -> list[Json]:
    """Return the predefined networks of a node, whose ids are derived from the daemon's id.

    Args:
        daemon_id: the node's daemon id.
        egress: subnet and gateway used for both `bridge` and `docker_gwbridge`.
        containers: those of this node.
    """
    pools: list[Json] = [{"Subnet": egress[0], "Gateway": egress[1]}]
    views = [
        _local(daemon_id, "bridge", "bridge", pools),
        _local(daemon_id, "host", "host", None),
        _local(daemon_id, "none", "null", None),
        _local(daemon_id, GATEWAY_NAME, "bridge", pools),
    ]
    return [view | {"Containers": _containers_on(view["Id"], containers)} for view in views]


def _local(daemon_id: str, name: str, driver: str, pools: list[Json] | None) -> Json:
    return {
        "Name": name,
        "Id": predefined_id(daemon_id, name),
        "Created": time_text(0),
        "Scope": "local",
        "Driver": driver,
        "EnableIPv4": True,
        "EnableIPv6": False,
        "IPAM": {"Driver": "default", "Options": None, "Config": pools},
        "Internal": False,
        "Attachable": False,
        "Ingress": False,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": False,
        "Containers": {},
        "Options": {},
        "Labels": {},
    }
