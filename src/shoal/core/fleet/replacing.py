"""Decides which node a new host replaces, and what it inherits."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.errors import Conflict, NotFound
from shoal.lib.json_types import Json, ReadOnlyJson

# on the dead node from its demotion to its removal, so that an interrupted run still knows its role
FORMER_ROLE = "shoal.former-role"


def find_dead_node(name: str, nodes: Sequence[ReadOnlyJson], successor_id: str) -> ReadOnlyJson | None:
    """Return the node with this name or id; None if it is gone and its successor has joined. Raises ShoalError."""
    others = [node for node in nodes if node["ID"] != successor_id]
    found = [node for node in others if name in (node["ID"], node["Description"].get("Hostname"))]
    if not found:
        if len(others) < len(nodes):
            return None
        raise NotFound(f"node {name} not found: see shoal node ls, or add the host with shoal fleet up")
    if len(found) > 1:
        raise Conflict(f"{len(found)} nodes are named {name}: use the id from shoal node ls")
    if found[0]["Status"]["State"] != "down":
        raise Conflict(f"node {name} isn't down: add the host with shoal fleet up, then use shoal node drain --wait")
    return found[0]


def loss_obstacles(node_id: str, failures: Sequence[ReadOnlyJson]) -> list[str]:
    """Return the data that would be given up with a node. `failures`: as `/shoal/host-failures` lists them."""
    losses = next((each["Loses"] for each in failures if each["NodeID"] == node_id), None)
    if losses is None:
        return ["the swarm can't tell what only that node has: see shoal volume ls --swarm, then use --force"]
    return [
        f"only that node has {loss['Data']} of {loss['Service']} (last backup: {loss['LastBackup'] or 'none'}): "
        "restore it on another node, or give it up with --force"
        for loss in losses
    ]


def former_role(spec: ReadOnlyJson) -> str:
    """Return the role that a node had before `demoted`."""
    return str((spec.get("Labels") or {}).get(FORMER_ROLE, spec["Role"]))


def demoted(spec: ReadOnlyJson) -> Json:
    """Return the dead node's spec as a worker."""
    return {**spec, "Role": "worker", "Labels": {**(spec.get("Labels") or {}), FORMER_ROLE: former_role(spec)}}


def with_labels_of(dead: ReadOnlyJson, spec: ReadOnlyJson) -> Json:
    """Return the successor's spec with the labels of the dead node's."""
    inherited = {key: value for key, value in (dead.get("Labels") or {}).items() if key != FORMER_ROLE}
    return {**spec, "Labels": inherited | (spec.get("Labels") or {})}
