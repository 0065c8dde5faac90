"""Forms a swarm from running nodes, using Docker's API: the first node creates it, the others join.

Must not know of namespaces and processes. Blocking.
"""

from __future__ import annotations

from typing import Any

from shoal.client.connection import STALE_HEADER, Client, DaemonUnreachable
from shoal.client.waiting import wait_for
from shoal.errors import ShoalError
from shoal.lab.plan import Role
from shoal.model.base import Struct

PORT = 2377
LISTEN_ADDRESS = f"0.0.0.0:{PORT}"
STATUS_TIMEOUT_SECONDS = 2.0
CHANGE_SECONDS = 30.0
OUTSIDE = "inactive"


class LocalSwarmState(Struct):
    """A node's own view: its state in the swarm, its id, whether it is a manager, and the error, if any."""

    state: str
    node_id: str = ""
    is_manager: bool = False
    error: str = ""


class ListedNode(Struct):
    """A manager's view of a node. `manager`: leader, reachable, unreachable, or empty for a worker."""

    node_id: str
    host_name: str
    state: str
    availability: str
    manager: str = ""


def read_swarm_state(client: Client, timeout_seconds: float = STATUS_TIMEOUT_SECONDS) -> LocalSwarmState | None:
    """Return a node's own view of the swarm; None if it doesn't answer in time."""
    try:
        response = client.request("GET", "/info", timeout_seconds=timeout_seconds)
    except DaemonUnreachable:
        return None
    if response.status != 200:
        return None
    swarm = response.body["Swarm"]
    return LocalSwarmState(
        state=swarm.get("LocalNodeState") or OUTSIDE,
        node_id=swarm.get("NodeID") or "",
        is_manager=bool(swarm.get("ControlAvailable")),
        error=swarm.get("Error") or "",
    )


def list_members(client: Client) -> tuple[list[ListedNode], bool] | None:
    """Return a manager's list of nodes, and whether the list may be outdated; None if it doesn't answer."""
    try:
        response = client.request("GET", "/nodes", timeout_seconds=STATUS_TIMEOUT_SECONDS)
    except DaemonUnreachable:
        return None
    if response.status != 200:
        return None
    return [_member(node) for node in response.body], bool(response.headers.get(STALE_HEADER))


def _member(node: dict[str, Any]) -> ListedNode:
    status = node.get("ManagerStatus") or {}
    return ListedNode(
        node_id=node["ID"],
        host_name=(node.get("Description") or {}).get("Hostname", ""),
        state=node["Status"]["State"],
        availability=node["Spec"].get("Availability", ""),
        manager="leader" if status.get("Leader") else status.get("Reachability", ""),
    )


def init_swarm(client: Client, address: str) -> None:
    """Create a swarm with one manager.

    Raises:
        ShoalError: the node refuses.
    """
    body = {"ListenAddr": LISTEN_ADDRESS, "AdvertiseAddr": address, "Spec": {"Labels": {}}}
    client.post("/swarm/init", body)


def read_tokens(client: Client) -> dict[Role, str]:
    """Return the join tokens for both roles.

    Raises:
        ShoalError: the node has no quorum, or isn't a manager.
    """
    tokens = client.get("/swarm")["JoinTokens"]
    return {"manager": tokens["Manager"], "worker": tokens["Worker"]}


def join(client: Client, address: str, token: str, remote: str) -> None:
    """Make a node join the swarm of the manager at `remote`.

    Raises:
        ShoalError: the node or the swarm refuses.
    """
    body = {
        "ListenAddr": LISTEN_ADDRESS,
        "AdvertiseAddr": address,
        "RemoteAddrs": [f"{remote}:{PORT}"],
        "JoinToken": token,
    }
    client.post("/swarm/join", body)


def import_image(client: Client, name: str, archive: bytes) -> None:
    """Import an image into a node.

    Raises:
        ShoalError: the node refuses.
    """
    client.post("/images/create", archive, {"fromSrc": "-", "repo": name, "tag": "latest"})


def load_image(client: Client, name: str, saved: bytes) -> None:
    """Load a saved image into a node.

    Raises:
        ShoalError: the node refuses.
    """
    response = client.request("POST", "/images/load?quiet=1", saved)
    # an error may follow a status that means success
    if not has_image(client, name):
        raise ShoalError(f"the image {name} cannot be loaded: {response.body}")


def has_image(client: Client, name: str) -> bool:
    """Whether a node has an image."""
    return client.request("GET", f"/images/{name}:latest/json").status == 200


def make_worker(manager: Client, node_id: str) -> None:
    """Demote a node if it is a manager, through another manager, and wait until it is a worker.

    Raises:
        ShoalError: refused, for example for the last manager, or not done in time.
    """
    path = f"/nodes/{node_id}"
    manager.change(path, lambda spec: {**spec, "Role": "worker"})
    wait_for(lambda: not manager.get(path).get("ManagerStatus"), f"node {node_id} to become a worker", CHANGE_SECONDS)


def leave(client: Client) -> None:
    """Make a node leave its swarm, whatever that does to the swarm.

    Raises:
        ShoalError: the node refuses.
    """
    client.post("/swarm/leave", query={"force": True})


def remove_member(manager: Client, node_id: str) -> None:
    """Remove a node from the swarm's list.

    Raises:
        ShoalError: the manager refuses.
    """
    if manager.find(path := f"/nodes/{node_id}"):
        manager.delete(path, {"force": True})
