"""Makes Shoal's objects of Docker's. Nodes keep their ids and networks their names, so little changes."""

from __future__ import annotations

import copy
from collections.abc import Collection, Mapping
from ipaddress import IPv4Network, ip_network

from shoal.core.bootstrap import DEFAULT_ADDRESS_POOL, DEFAULT_SUBNET_SIZE
from shoal.core.migrate.inventory import Member
from shoal.core.networks.kinds import ENCRYPTED_OPTION, VNI_OPTION
from shoal.lib.json_types import Json, ReadOnlyJson

_NETWORK_FIELDS = ("Name", "Driver", "Scope", "IPAM", "Internal", "Attachable", "EnableIPv6", "Labels")


def translated(member: Member, payload_ids: Mapping[tuple[str, str], str]) -> Json:
    """Return a service's spec for Shoal. `payload_ids`: by `Secret` or `Config` and name; others stay Docker's."""
    spec = copy.deepcopy(member.spec)
    container = spec["TaskTemplate"].get("ContainerSpec") or {}
    for kind in ("Secret", "Config"):
        for use in container.get(f"{kind}s") or ():
            use[f"{kind}ID"] = payload_ids.get((kind, use[f"{kind}Name"]), use[f"{kind}ID"])
    return spec


def adoption_request(member: Member, payload_ids: Mapping[tuple[str, str], str], awaits_start: bool) -> Json:
    """Return the request by which Shoal adopts a service."""
    return {
        "Spec": translated(member, payload_ids),
        "Ports": member.ports,
        "Slots": [{"Slot": slot, "NodeID": node_id} for slot, node_id in member.tied_slots.items()],
        "Completed": member.is_job,
        "AwaitStart": awaits_start,
    }


def network_request(network: ReadOnlyJson) -> Json:
    """Return the request that creates a network like this one, with a VXLAN id of Shoal's choice."""
    options = {key: value for key, value in (network.get("Options") or {}).items() if key != VNI_OPTION}
    return {**{key: network[key] for key in _NETWORK_FIELDS if key in network}, "Options": options}


def has_chosen_subnet(network: ReadOnlyJson, swarm: ReadOnlyJson) -> bool:
    """Whether a network's subnet is such as its swarm chooses. Docker doesn't tell whether somebody asked for it."""
    configs = network["IPAM"].get("Config") or []
    if len(configs) != 1 or configs[0].get("IPRange"):
        return False
    subnet = ip_network(configs[0]["Subnet"], strict=False)
    size = swarm.get("SubnetSize") or DEFAULT_SUBNET_SIZE
    return subnet.prefixlen == size and any(subnet[0] in pool for pool in _pools_of(swarm))


def _pools_of(swarm: ReadOnlyJson) -> list[IPv4Network]:
    return [IPv4Network(pool, strict=False) for pool in swarm.get("DefaultAddrPool") or (DEFAULT_ADDRESS_POOL,)]


def overlapping_routes(network: ReadOnlyJson, routes: Collection[str]) -> list[IPv4Network]:
    """Return the hosts' routes that overlap a network.

    Docker's mesh hides a client's address. Shoal's doesn't, so a task can't answer a client that has its own address.
    """
    subnets = [ip_network(config["Subnet"], strict=False) for config in network["IPAM"].get("Config") or ()]
    return [route for route in map(IPv4Network, sorted(routes)) if any(each.overlaps(route) for each in subnets)]


def reason_for_another_subnet(
    network: ReadOnlyJson, swarm: ReadOnlyJson, taken: Collection[str], routes: Collection[str]
) -> str:
    """Return why the copy of a network gets another subnet; empty if it keeps its own. `taken`: by Shoal's networks."""
    if not has_chosen_subnet(network, swarm):
        return ""
    subnet = network["IPAM"]["Config"][0]["Subnet"]
    if subnet in taken:
        return f"Shoal uses {subnet} already"
    for route in overlapping_routes(network, routes):
        is_avoidable = not all(pool.subnet_of(route) for pool in _pools_of(swarm))
        if is_avoidable:
            return f"{subnet} overlaps a host's route to {route}"
    return ""


def network_differences(theirs: ReadOnlyJson, ours: ReadOnlyJson) -> list[str]:
    """Return the settings in which a network of Shoal can't stand in for Docker's."""
    found = [key for key in ("Internal", "Attachable", "EnableIPv6") if bool(theirs.get(key)) != bool(ours.get(key))]
    was_encrypted, is_encrypted = (ENCRYPTED_OPTION in (each.get("Options") or {}) for each in (theirs, ours))
    return [*found, "encryption"] if was_encrypted and not is_encrypted else found


def is_readable(secret: ReadOnlyJson) -> bool:
    """Whether a task sees a secret's own value, rather than what a template or a driver makes."""
    return not secret["Spec"].get("Templating") and not secret["Spec"].get("Driver")
