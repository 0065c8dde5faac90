"""Derives what a task requires from its node."""

from __future__ import annotations

from shoal.core.placement.filters import Request
from shoal.core.placement.resources import needs_of
from shoal.core.services import constraint
from shoal.core.services.drivers import drivers_of
from shoal.model.objects import Revision, Service, Task
from shoal.model.specs import ServiceSpec

# after this many early failures of a slot on a node, others that are as good for the spread come first
FAILURES_TO_AVOID = 2


def request_for(task: Task, revision: Revision, service: Service | None) -> Request:
    """Return what a task requires from its node."""
    is_encrypted = any(attachment.encrypted for attachment in task.attachments)
    return request_of(revision.spec, service, task.service_id, task.spec_version, is_encrypted=is_encrypted)


def request_of(
    spec: ServiceSpec, service: Service | None, service_id: str, spec_version: int, *, is_encrypted: bool = False
) -> Request:
    """Return what a task created from a spec requires from its node.

    Args:
        spec: the service's spec.
        service: the stored service; None if it doesn't exist yet and thus has no allocated ports.
        service_id: id under which nodes count its tasks.
        spec_version: version under which nodes count its failures.
        is_encrypted: whether one of its networks is encrypted.
    """
    placement = spec.task_template.placement
    preferences = placement.preferences if placement else ()
    return Request(
        service_id=service_id,
        spec_version=spec_version,
        needs=needs_of(spec, service),
        constraints=constraint.parse(placement.constraints) if placement else (),
        platforms=placement.platforms if placement else (),
        is_encrypted=is_encrypted,
        drivers=drivers_of(spec),
        max_replicas=placement.max_replicas if placement else 0,
        spread=tuple(preference.spread.spread_descriptor for preference in preferences if preference.spread),
    )


def avoided_nodes(task: Task) -> frozenset[str]:
    """Return the nodes on which the tasks before this one keep failing."""
    return frozenset(node_id for node_id in task.failed_on if task.failed_on.count(node_id) >= FAILURES_TO_AVOID)
