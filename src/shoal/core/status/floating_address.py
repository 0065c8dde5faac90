"""Judges which nodes are fit to hold the floating address, and finds what is wrong with it. Pure.

Visitors reach the swarm through the holder, so it should be a node that stays up and can serve every site. If the
holder is drained, a sound active node takes over. When the drain ends, the address doesn't move back.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.dispatch.cut_off_tasks import CutOffs
from shoal.core.floating_address.job import address_job, address_settings, holder_of
from shoal.core.placement.filters import takes_tasks
from shoal.core.status.reports import stored_problems
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.findings import causes
from shoal.model.floating_address import AddressResponse, Holder
from shoal.model.objects import Node, node_name
from shoal.model.states import Availability
from shoal.model.status.finding import Finding
from shoal.model.status.kinds import GATEWAY, HOST, PATH


def candidates(view: SwarmView, avoided_id: str = "") -> list[str]:
    """Return the nodes that could hold the address, the best first. Among equals the holder stays.

    A drained or faulty node comes last but isn't left out, since it is better than none.
    """
    holder_id = holder_of(view).node_id
    cut_offs = CutOffs(view)

    def rank(node: Node) -> tuple[int | str, ...]:
        """Lower is better, and an earlier value outweighs all later ones."""
        is_faulty = any(
            problem.kind in (GATEWAY, HOST) and not problem.is_risk for problem in stored_problems(view, node.id)
        )
        # A move breaks visitors' connections, so a blip is no reason. A stored problem has lasted for two checks.
        has_broken_path = any(problem.kind == PATH for problem in stored_problems(view, node.id))
        unserved_sites = cut_offs.unserved_sites(node.id) if has_broken_path else 0
        is_leaving = node.spec.availability == Availability.DRAIN or node.id == avoided_id
        lacks_gateway = not node.description.has_haproxy
        return (
            bool(shutdown_stage(node)),
            is_faulty,
            lacks_gateway,
            unserved_sites,
            is_leaving,
            node.id != holder_id,
            not takes_tasks(node),
            node.id,
        )

    return [node.id for node in sorted(view.nodes(), key=rank) if not is_down(node) and node.has_described_itself]


def choose_holder(view: SwarmView, address: str, responses: Mapping[str, AddressResponse | None]) -> Holder:
    """Return the first of the candidates that can hold the address, or why none can. None: it didn't respond."""
    given = {node_id: response for node_id, response in responses.items() if response is not None}
    if address:
        for node in view.nodes():
            is_on_interface = node.id in given and address in given[node.id].node_addresses
            if address == node.status.address or is_on_interface:
                return Holder(obstacle=f"{address} is a fixed address of node {node_name(node, node.id)}")
    for node_id, response in given.items():
        if not response.obstacle:
            return Holder(node_id=node_id, address=address, node_addresses=response.node_addresses)
    if not given:
        return Holder(obstacle="no node of this version responds")
    best_id = next(iter(given))
    return Holder(obstacle=f"on node {node_name(view.node(best_id), best_id)}, {given[best_id].obstacle}")


def address_findings(view: SwarmView) -> Iterator[Finding]:
    (address, job_name) = address_settings(view)
    holder = holder_of(view)
    if (address or job_name) and (holder.obstacle or not holder.node_id):
        yield causes.NO_ADDRESS_HOLDER.about(address or job_name, why=holder.obstacle or "none has been chosen yet")
    if job_name and address_job(view) is None:
        yield causes.NO_ADDRESS_JOB.about(address or job_name, job=job_name)
