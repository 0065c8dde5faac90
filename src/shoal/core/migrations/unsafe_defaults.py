"""Ends the unsafe defaults of earlier releases. Nobody has chosen those; a label that somebody has set stays."""

from __future__ import annotations

from shoal.core.data.volumes.shared.default_protection import with_wait_for_lease
from shoal.core.data.volumes.shared.file_servers import on_file_servers
from shoal.core.orchestrate.phase import rollout_of, with_rollout
from shoal.core.settings.service import STATEFUL, has_default_lease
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
    """Shoal 0.7 gave a database on NFS a lease, which doesn't stop late writes. It now waits for its host.

    That is no new release: its task keeps running, an update stays as far as it is, and so does a rollback's target.
    """
    actions: list[Action] = []
    for service in view.services():
        spec = service.spec
        if has_default_lease(spec.labels) and not STATEFUL.is_set(spec.labels) and on_file_servers(view, spec):
            unused_version = max(revision.spec_version for revision in view.revisions_of(service.id)) + 1
            changed = replace(service, spec=with_wait_for_lease(spec), spec_version=unused_version)
            changed = with_rollout(changed, rollout_of(service))
            actions.append(Replace(object=changed, expected_version=service.meta.version))
    return actions
