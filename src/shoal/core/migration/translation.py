"""Makes Shoal's objects of Docker's. Nodes keep their ids and networks their names, so little changes."""

from __future__ import annotations

import copy
import re
from collections.abc import Collection, Mapping

from shoal.core.migration.inventory import Member
from shoal.core.migration.parking import NOWHERE, with_allocated_ports, with_constraints
from shoal.core.networks.kinds import VNI_OPTION
from shoal.lib.json_types import Json, ReadOnlyJson

_NETWORK_FIELDS = ("Name", "Driver", "Scope", "IPAM", "Internal", "Attachable", "EnableIPv6", "Labels")


def translated(member: Member, payload_ids: Mapping[tuple[str, str], str], images: Mapping[str, str]) -> Json:
    """Return a service's spec for Shoal.

    Args:
        member: the service.
        payload_ids: Shoal's ids by `Secret` or `Config` and name; others stay Docker's.
        images: the names under which Shoal has images, if they differ.
    """
    spec = copy.deepcopy(member.spec)
    container = spec["TaskTemplate"].get("ContainerSpec") or {}
    for kind in ("Secret", "Config"):
        for use in container.get(f"{kind}s") or ():
            use[f"{kind}ID"] = payload_ids.get((kind, use[f"{kind}Name"]), use[f"{kind}ID"])
    if container.get("Image") in images:
        container["Image"] = images[container["Image"]]
    spec["EndpointSpec"] = with_allocated_ports(spec.get("EndpointSpec") or {}, member.ports)
    # a job has done its work: it runs again with its next deployment
    if "ReplicatedJob" in spec["Mode"]:
        spec["Mode"]["ReplicatedJob"]["TotalCompletions"] = 0
    return with_constraints(spec, [NOWHERE] if "GlobalJob" in spec["Mode"] else [])


def staying_constraints(member: Member, node_ids: Collection[str]) -> list[str]:
    """Return constraints that start a service where its data and its ports in host mode are.

    They are removed once the tasks run, which restarts none.
    """
    is_tied = member.volumes or member.folders or any(port.get("PublishMode") == "host" for port in member.ports)
    if not (is_tied and member.place.node_ids and "Replicated" in member.spec["Mode"]):
        return []
    return [f"node.id!={node_id}" for node_id in sorted(node_ids) if node_id not in member.place.node_ids]


def network_request(network: ReadOnlyJson) -> Json:
    """Return the request that creates a network like this one, with a VXLAN id of Shoal's choice."""
    options = {key: value for key, value in (network.get("Options") or {}).items() if key != VNI_OPTION}
    return {**{key: network[key] for key in _NETWORK_FIELDS if key in network}, "Options": options}


def stand_in(image: str) -> str:
    """Return the name for an image that is copied between engines, which loses its digest."""
    name, _, digest = image.partition("@sha256:")
    return f"{re.sub(r':[^:/]*$', '', name)}:was-{digest[:12]}" if digest else image


def is_readable(secret: ReadOnlyJson) -> bool:
    """Whether a task sees a secret's own value, rather than what a template or a driver makes."""
    return not secret["Spec"].get("Templating") and not secret["Spec"].get("Driver")
