"""Keeps the chosen number of replicas apart from a service's revisions, when users submit and read specs. Pure."""

from __future__ import annotations

from shoal.core.scaling.policy import parse_policy
from shoal.core.services.defaults import is_replicated, replicas_of, wanted_replicas
from shoal.core.settings.service import AUTOSCALE
from shoal.model.base import replace
from shoal.model.objects import Scaling, Service
from shoal.model.specs import ReplicatedService, ServiceMode, ServiceSpec

DEPLOYED = "a new release must show that it runs"


def _with_replicas(spec: ServiceSpec, replicas: int) -> ServiceSpec:
    return replace(spec, mode=ServiceMode(replicated=ReplicatedService(replicas=replicas)))


def as_stored(spec: ServiceSpec) -> ServiceSpec:
    """Return a valid spec without the submitted number of replicas, so that sending back what was read is no change."""
    policy = parse_policy(spec)
    return spec if policy is None else _with_replicas(spec, max(policy.minimum, 1))


def as_shown(service: Service) -> ServiceSpec:
    """Return a service's spec with the chosen number: clients wait for that many tasks."""
    return (
        _with_replicas(service.spec, wanted_replicas(service))
        if AUTOSCALE.is_set(service.spec.labels)
        else service.spec
    )


def first_scaling(spec: ServiceSpec) -> Scaling | None:
    """Return the scaling of a new service with a stored spec. One that may sleep starts awake."""
    return Scaling(replicas=replicas_of(spec)) if AUTOSCALE.is_set(spec.labels) else None


def next_scaling(service: Service, spec: ServiceSpec, is_release: bool) -> Scaling | None:
    """Return the scaling with a new spec: as many replicas as there are, within the new range."""
    policy, before = parse_policy(spec), wanted_replicas(service)
    if policy is None:
        # for an automatic rollback, which brings the label back
        return Scaling(replicas=before) if AUTOSCALE.is_set(service.spec.labels) else service.scaling
    # a release must be tried, so it wakes the service
    replicas = policy.clamp(max(before, 1) if is_release else before)
    if replicas == before:
        return service.scaling if AUTOSCALE.is_set(service.spec.labels) else Scaling(replicas=replicas)
    reason = DEPLOYED if policy.clamp(before) != replicas else f"the range is {AUTOSCALE.of(spec.labels)}"
    node_id = service.scaling.node_id if service.scaling is not None and replicas == 1 else ""
    return Scaling(replicas=replicas, reason=f"{before} to {replicas}: {reason}", trigger=reason, node_id=node_id)


def scaling_warnings(submitted: ServiceSpec, before: Service | None, after: Service) -> list[str]:
    """Return what the author of a spec may not expect."""
    policy = parse_policy(after.spec)
    if policy is None:
        return []
    warnings = []
    number = submitted.mode.replicated.replicas if submitted.mode.replicated is not None else None
    # clients send 1 for a new service if they are told nothing
    expected = (None, wanted_replicas(after), wanted_replicas(before) if before is not None else 1)
    if is_replicated(submitted) and number not in expected:
        warnings.append(
            f"service {after.spec.name} scales by load and has {wanted_replicas(after)} replicas, so {number} is "
            f"ignored: change the range in {AUTOSCALE} instead"
        )
    if policy.minimum == 0 and after.spec.task_template.networks and (before is None or before.spec != after.spec):
        warnings.append(f"calls by its name don't wake service {after.spec.name}; only requests to its route do")
    return warnings
