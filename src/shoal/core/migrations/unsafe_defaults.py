"""Ends the unsafe defaults of earlier releases. Nobody has chosen those; a label that somebody has set stays."""

from __future__ import annotations

from shoal.core.data.volumes.shared.default_protection import plan_wait_for_lease
from shoal.core.view import SwarmView
from shoal.model.actions import Action, Replace
from shoal.model.base import replace


def stateful_by_default(view: SwarmView) -> list[Action]:
    """In a swarm that Shoal 0.2 has founded, a database would start empty on another node."""
    cluster = view.cluster()
    if cluster is None or cluster.stateful_by_default:
        return []
    return [Replace(object=replace(cluster, stateful_by_default=True), expected_version=cluster.meta.version)]


def leases_on_file_servers(view: SwarmView) -> list[Action]:
    """Shoal 0.7 gave a database on NFS a lease, which doesn't stop late writes. It now waits for its host."""
    return [action for service in view.services() for action in plan_wait_for_lease(view, service)]
