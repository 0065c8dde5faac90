"""Says why a task waits for the one node on which it must run."""

from __future__ import annotations

from shoal.core.data.volumes.first_decision import Home
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import new_wait
from shoal.model.objects import Node, Service, node_name
from shoal.model.states import Availability
from shoal.model.status.waits import Wait, WaitKind


def wait_for_home(service: Service, home: Home, node: str, obstacle: str) -> Wait:
    return new_wait(WaitKind.DATA_NODE, home.source, node=node, obstacle=obstacle, service=service.spec.name)


def wait_for_node(kind: WaitKind, subject: str, node: Node, lack: str) -> Wait:
    return new_wait(kind, subject, node=node_name(node, node.id), obstacle=obstacle_of(node, lack))


def obstacle_of(node: Node, lack: str) -> str:
    """`lack`: the scheduler's explanation, which counts if the node takes tasks."""
    if is_down(node):
        return "is down"
    if node.spec.availability != Availability.ACTIVE:
        return "is drained" if node.spec.availability == Availability.DRAIN else "is paused"
    return f"can't run it: {lack}"
