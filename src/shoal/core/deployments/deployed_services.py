"""Decides what is stored beside the spec that a deployment or a person sends. Pure.

A spec doesn't say whether a service is a server, but its past does. If `web` has served for a week, a release that
exits with 0 has failed. If `web` is renamed to `app`, which takes its route, `app` inherits that past.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.deployments.history import change_from, last_deployment, with_specs
from shoal.core.deployments.safe_updates import has_always_started_first, is_always_guarded
from shoal.core.orchestrate.comparison import is_same_but_restarted
from shoal.core.services.declarations import new_declaration
from shoal.core.services.kinds import as_observed, with_kind
from shoal.core.services.stack import follows_compose, stack_label
from shoal.core.tasks.listening import target_ports
from shoal.core.view import SwarmView
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import Declaration, DeployedService, ServiceKind


def of_new_service(view: SwarmView, spec: ServiceSpec, now_ns: int) -> DeployedService:
    declaration = new_declaration(view, spec) or Declaration()
    facts = _guarded(DeployedService(declaration=declaration, may_start_first=True))
    facts = replace(facts, began_with_image_ports=declaration.are_ports_of_image)
    replaced = _replaced_server(view, spec, declaration, now_ns)
    if replaced is not None:
        facts = replace(facts, served_ns=replaced.served_ns, has_listened=replaced.has_listened, is_successor=True)
    return with_kind(facts, spec)


def _replaced_server(
    view: SwarmView, spec: ServiceSpec, declaration: Declaration, now_ns: int
) -> DeployedService | None:
    """Return what is known about a pruned server whose route or port a new service takes."""
    last = last_deployment(view, stack_label(spec))
    taken = target_ports(spec, declaration.exposed_ports).keys()
    if last is None or last.is_finished or not taken:
        return None
    removed = [change for name, change in with_specs(view, last).changes.items() if view.service_named(name) is None]
    still_running = [change_from(view, name, now_ns) for name in last.state.to_prune]
    for change in (*removed, *still_running):
        if change.before is None or change.deployed is None or change.deployed.kind != ServiceKind.SERVER:
            continue
        if not taken.isdisjoint(target_ports(change.before, change.deployed.declaration.exposed_ports)):
            return change.deployed
    return None


def after_deployment(view: SwarmView, service: Service, spec: ServiceSpec, now_ns: int) -> DeployedService:
    """Return what is known about a service to which one of Shoal's deployments gives `spec`."""
    observed = as_observed(view, service, now_ns)
    declaration = new_declaration(view, spec) or observed.declaration
    return _with_spec(with_kept_guard(replace(observed, declaration=declaration), observed), service.spec, spec)


def with_kept_guard(deployed: DeployedService, present: DeployedService | None) -> DeployedService:
    """Return what replaces the `present` facts. The guard of hotfixes belongs to the service, whoever writes it."""
    return _guarded(deployed) if present is not None and present.declaration.is_always_guarded else deployed


def plan_guards(view: SwarmView, names: Iterable[str], now_ns: int) -> list[Replace]:
    """Guard the hotfixes of the services that `shoal deploy` leaves unwritten."""
    actions = []
    for service in filter(None, map(view.service_named, names)):
        if not is_always_guarded(service):
            deployed = service.deployed or as_observed(view, service, now_ns, is_replaced=False)
            guarded = replace(service, deployed=_guarded(_with_spec(deployed, service.spec, service.spec)))
            actions.append(Replace(object=guarded, expected_version=service.meta.version))
    return actions


def _guarded(deployed: DeployedService) -> DeployedService:
    return replace(deployed, declaration=replace(deployed.declaration, is_always_guarded=True))


def after_other_change(view: SwarmView, service: Service, spec: ServiceSpec, now_ns: int) -> DeployedService | None:
    """Like `after_deployment`, for a hotfix, a restart or new data. None: Shoal has never deployed the service."""
    if service.deployed is None and not follows_compose(view, service.spec):
        return None
    # whoever restarts a script that is still running hasn't made it a server
    is_replaced = not is_same_but_restarted(service.spec, spec)
    return _with_spec(as_observed(view, service, now_ns, is_replaced=is_replaced), service.spec, spec)


def _with_spec(deployed: DeployedService, before: ServiceSpec, after: ServiceSpec) -> DeployedService:
    if has_always_started_first(before) or has_always_started_first(after):
        deployed = replace(deployed, may_start_first=True)
    return with_kind(deployed, after)
