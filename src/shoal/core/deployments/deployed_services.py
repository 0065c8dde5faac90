"""Decides what is stored beside the spec that a deployment or a person sends. Pure."""

from __future__ import annotations

from shoal.core.deployments.safe_updates import has_always_started_first
from shoal.core.orchestrate.comparison import is_same_but_restarted
from shoal.core.services.declarations import earlier_declaration, new_declaration
from shoal.core.services.kinds import as_observed, with_kind
from shoal.core.services.stack import follows_compose
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import Declaration, DeployedService


def of_new_service(view: SwarmView, spec: ServiceSpec) -> DeployedService:
    declaration = new_declaration(view, spec) or Declaration()
    return with_kind(DeployedService(declaration=declaration, may_start_first=True), spec)


def after_deployment(view: SwarmView, service: Service, spec: ServiceSpec, now_ns: int) -> DeployedService:
    """Return what is known about a service to which one of Shoal's deployments gives `spec`."""
    observed = as_observed(view, service, now_ns)
    declaration = new_declaration(view, spec) or observed.declaration
    return _with_spec(replace(observed, declaration=declaration), service.spec, spec)


def after_other_change(view: SwarmView, service: Service, spec: ServiceSpec, now_ns: int) -> DeployedService | None:
    """Like `after_deployment`, for a hotfix, a restart or new data. None: Shoal has never deployed the service."""
    if service.deployed is None and not follows_compose(view, service.spec):
        return None
    if is_same_but_restarted(service.spec, spec):
        # whoever restarts a script that is still running hasn't made it a server
        known = service.deployed or DeployedService(declaration=earlier_declaration(view, service.spec))
    else:
        known = as_observed(view, service, now_ns)
    return _with_spec(known, service.spec, spec)


def _with_spec(deployed: DeployedService, before: ServiceSpec, after: ServiceSpec) -> DeployedService:
    if has_always_started_first(before) or has_always_started_first(after):
        deployed = replace(deployed, may_start_first=True)
    return with_kind(deployed, after)
