"""What a service's routes need of other services: middlewares that they define, and forward authentication."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.networks.aliases import rank_of
from shoal.core.routes.labels import Routing, parse_routing, routing_of
from shoal.core.routes.traefik.routers import definitions_in
from shoal.core.settings.service import HTTPS, is_routed
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument, InvalidLabel
from shoal.language.stack_labels import NAMESPACE_LABEL, is_short_name
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.route_steps import ForwardAuth
from shoal.model.specs import ServiceSpec


def resolve(spec: ServiceSpec, services: Iterable[ServiceSpec]) -> Routing | None:
    """Return the routes with the middlewares that they borrow from these services. Raises InvalidArgument."""
    routing = routing_of(spec.labels)
    if routing is None or not routing.borrowed:
        return routing
    return parse_routing(spec.labels, definitions_in(each.labels for each in services if each.name != spec.name))


def served_routing(view: SwarmView, spec: ServiceSpec) -> tuple[Routing | None, str]:
    """Return the routes as they are served, and why they admit nobody, if a borrowed middleware is unusable."""
    try:
        return resolve(spec, (each.spec for each in view.services())), ""
    except InvalidArgument as error:
        routing = routing_of(spec.labels)
        assert routing is not None, "only routes borrow"
        closed = {address: replace(options, allowed=()) for address, options in routing.routes.items()}
        return replace(routing, routes=closed), without_advice(error)


def without_advice(error: InvalidArgument) -> str:
    """Return why routes can't be resolved, without the advice for somebody who is just submitting their labels."""
    return f"service label {error.brief}" if isinstance(error, InvalidLabel) else error.message


def find_auth_service(view: SwarmView, spec: ServiceSpec, name: str) -> Service | None:
    """Return the service of that name in the stack or swarm, or the only one with that alias on a shared network."""
    stack = spec.labels.get(NAMESPACE_LABEL)
    if named := (view.service_named(f"{stack}_{name}") if stack else None) or view.service_named(name):
        return named
    aliased = {each.id: each for own in spec.task_template.networks for each in _alias_holders(view, own.target, name)}
    return aliased.popitem()[1] if len(aliased) == 1 else None


def _alias_holders(view: SwarmView, network_id: str, alias: str) -> list[Service]:
    """As for resolvers, a short name gives way to the service that had it first."""
    holders = [
        service
        for service in view.services()
        if any(each.target == network_id and alias in each.aliases for each in service.spec.task_template.networks)
    ]
    first = min(holders, key=lambda each: rank_of(view, each, network_id, alias.lower()), default=None)
    return [
        each
        for each in holders
        if each is first or not is_short_name(alias, each.spec.labels.get(NAMESPACE_LABEL, ""), each.spec.name)
    ]


def broken_references(view: SwarmView, spec: ServiceSpec) -> Iterator[tuple[str, str]]:
    """Yield why a service's routes refuse everybody, with the remedy."""
    routing, error = served_routing(view, spec)
    if error:
        yield error, "define that middleware in the labels of one service"
    for name in sorted({step.service for step in routing.steps if isinstance(step, ForwardAuth)} if routing else ()):
        service = find_auth_service(view, spec, name)
        if service is None:
            yield f"its authentication service {name} doesn't exist", "deploy it, or use its full name"
        elif not is_routed(service.spec.labels):
            yield f"gateways can't reach its authentication service {name}", f"give that a route too, with {HTTPS}"
