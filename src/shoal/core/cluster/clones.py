"""One identity is one host: decides which of the hosts with a node's certificate is that node. Pure.

The host that answers in the node's session keeps it. While none does, a clone looks just like a node that has moved,
so a host that has booted at another address first gives the known one time to return.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.findings import causes
from shoal.model.messages import OpenSession
from shoal.model.objects import Node
from shoal.model.records import RecordKind
from shoal.model.states import HostState, NodeState, TaskState
from shoal.model.status.finding import Finding

# how long a daemon may take to restart, and how long it is awaited if its containers may still run
RESTART_SECONDS = 20.0
RESTART_WITH_TASKS_SECONDS = 120.0
CLONE_FILE = "clone"


class Clone(Struct):
    node_id: str
    address: str

    @property
    def key(self) -> str:
        return f"{self.node_id}/{self.address}"


CLONES = RecordKind("clone", Clone)


def move_wait_seconds(view: SwarmView, node: Node, opening: OpenSession, address: str) -> float:
    """Return how long the host at `address` must ask before it replaces the node's known host, which is silent."""
    if not opening.may_be_copy or node.status.address in ("", address):
        return 0.0
    # The only manager asks itself, as in a swarm that was restored on a new host. No former host can return to it.
    if [each.id for each in view.nodes() if each.manager_status is not None] == [node.id]:
        return 0.0
    # managers may see one host at different addresses
    own_address = opening.description.data_path_address
    if own_address and own_address == node.description.data_path_address:
        return 0.0
    if node.status.state == NodeState.DOWN and node.status.host != HostState.UP:
        return 0.0
    has_tasks = any(task.status.state == TaskState.RUNNING for task in view.tasks_of_node(node.id))
    return RESTART_WITH_TASKS_SECONDS if has_tasks else RESTART_SECONDS


def clone_findings(view: SwarmView) -> Iterator[Finding]:
    for key, clone in CLONES.all(view).items():
        node = view.node(clone.node_id)
        if node is None:
            continue
        since_ns, original = CLONES.created_at_ns(view, key), node.status.address
        yield causes.CLONE.about(node, since_ns, id=key, original=original, clone=clone.address, file=CLONE_FILE)
