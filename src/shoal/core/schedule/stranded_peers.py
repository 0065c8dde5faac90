"""Finds the database that a replacement task couldn't reach, because the daemon of its node is down.

A host without its daemon goes on running its tasks, but learns of no new ones and so can't answer them. Replacing a web
task beside the database would then turn a working task into one that fails its share of the requests. The same holds
for a host that only the managers can't reach.
"""

from __future__ import annotations

from shoal.core.data.volumes.homes import Homes
from shoal.core.dispatch.ingress import is_serving
from shoal.core.paths.reports import nodes_that_still_reach
from shoal.core.settings.service import FAILOVER
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.objects import Node, Task
from shoal.model.states import HostState

# limited, because nobody would notice if the host died meanwhile
STRANDED_PEER_DELAY_NS = 600 * SECOND_NS


def stranded_peer(view: SwarmView, homes: Homes, stand_in: Task, node: Node) -> str:
    """Return the name of a stateful service that stays on a node that is down, and shares a network with the task."""
    is_host_up = node.status.host == HostState.UP or bool(nodes_that_still_reach(view, node))
    if not is_host_up or not stand_in.stands_in_for:
        return ""
    networks = {network.target for network in view.revision_of(stand_in).spec.task_template.networks}
    for peer in filter(is_serving, view.tasks_of_node(node.id)):
        service = view.service(peer.service_id)
        if service is None:
            continue
        spec = service.spec
        shares_network = any(attachment.network_id in networks for attachment in peer.attachments)
        stays = homes.waits(service, peer.slot)
        if peer.service_id != stand_in.service_id and shares_network and stays and not FAILOVER.of(spec.labels):
            return spec.name
    return ""
