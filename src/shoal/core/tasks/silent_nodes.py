"""Tells a host that is silent from one that is lost. Pure.

A link that drops out for five seconds looks like a power cut until it is back, so there are two verdicts:

    after  3 s  silent  the node is down, and its tasks get no new connections    undone when the node returns
    after 15 s  lost    its tasks are replaced, and their connections are reset   can't be undone

If the owner has set a heartbeat period, the leader does nothing for three of them, as in Docker. The node is then down
and lost at once. Other nodes avoid it meanwhile, because they watch their own paths (`core/paths`).
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.cluster.shutdown import has_said_goodbye
from shoal.core.services.stateful import failover_delay_ns
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Action
from shoal.model.base import Struct, replace
from shoal.model.objects import Node
from shoal.model.records import RecordKind
from shoal.model.states import HostState

RECENT_RETURN_NS = 3600 * SECOND_NS


class NodeSilence(Struct):
    """What the leader knows of a node that is silent, or has been within the last hour.

    Attributes:
        down_since_ns: when the present silence made the node count as down; 0 if the node isn't silent.
        returned_at_ns: when the node last came back with the same daemon, which shows that only its link had failed.
    """

    down_since_ns: int = 0
    is_lost: bool = False
    returned_at_ns: int = 0


# by node id
NODE_SILENCES = RecordKind("node-silence", NodeSilence)


def is_silent(node: Node) -> bool:
    """Whether a node is down, and nothing shows that its host is up. A lost node is silent too."""
    return is_down(node) and node.status.host != HostState.UP


def is_lost(view: SwarmView, node: Node) -> bool:
    """Whether a silent node is no longer waited for."""
    if has_said_goodbye(node):
        return True
    silence = NODE_SILENCES.get(view, node.id)
    return silence is not None and silence.is_lost


def down_since_ns(view: SwarmView, node: Node) -> int:
    """Return when a node went down. That is only stored for a silent one: any other counts from its last change."""
    silence = NODE_SILENCES.get(view, node.id)
    return silence.down_since_ns if silence is not None and silence.down_since_ns else node.meta.updated_at_ns


def may_be_blip(view: SwarmView, node: Node) -> bool:
    """Whether a node is down, but work that needs it should still wait."""
    return is_silent(node) and not is_lost(view, node)


def has_returned_recently(view: SwarmView, node_id: str) -> bool:
    """Whether a node's link has dropped out within the last hour, so that the next silence will probably pass too."""
    silence = NODE_SILENCES.get(view, node_id)
    return silence is not None and silence.returned_at_ns != 0


def probably_serves(view: SwarmView, service_id: str) -> bool:
    """Whether a service has a working task on a node that is up, or on several that have just gone silent together.

    Two hosts rarely die in the same seconds. More likely the link of the only manager has dropped out. A leader that
    has other managers couldn't have written anything without its link.
    """
    silent_ids = set()
    for task in view.tasks_of_service(service_id):
        if not task.is_ready or not task.is_wanted or task.withheld:
            continue
        node = view.node(task.node_id)
        if node is None or not is_down(node):
            return True
        if may_be_blip(view, node):
            silent_ids.add(node.id)
    if len(silent_ids) <= 1:
        return False
    managers = [node for node in view.nodes() if node.manager_status is not None]
    return len(managers) == 1


def plan_silences(view: SwarmView, returned_ids: Collection[str], now_ns: int) -> tuple[list[Action], int | None]:
    """Return the changes of the records, and when to plan again. `returned_ids`: nodes that have just come back."""
    stored = NODE_SILENCES.all(view)
    silent_ids = {node.id for node in view.nodes() if is_silent(node) and not has_said_goodbye(node)}
    wait_ns = failover_delay_ns(view.cluster(), has_data=False, can_wait=True, is_silent=True)
    actions: list[Action] = []
    due_times_ns = []
    for node_id in sorted({*stored, *silent_ids, *returned_ids}):
        before = stored.get(node_id, NodeSilence())
        after = NodeSilence()
        returned_at_ns = now_ns if node_id in returned_ids else before.returned_at_ns
        if returned_at_ns and now_ns < returned_at_ns + RECENT_RETURN_NS and view.node(node_id) is not None:
            after = NodeSilence(returned_at_ns=returned_at_ns)
            due_times_ns.append(returned_at_ns + RECENT_RETURN_NS)
        if node_id in silent_ids:
            since_ns = before.down_since_ns or now_ns
            lost_at_ns = since_ns + wait_ns
            after = replace(after, down_since_ns=since_ns, is_lost=before.is_lost or now_ns >= lost_at_ns)
            if not after.is_lost:
                due_times_ns.append(lost_at_ns)
        if after == before:
            continue
        if after == NodeSilence():
            actions.append(NODE_SILENCES.remove(view, node_id))
        else:
            actions.append(NODE_SILENCES.put(view, node_id, after))
    return actions, min(due_times_ns, default=None)
