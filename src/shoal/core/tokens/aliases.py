"""Keeps a token's service from taking requests that other stacks mean for another service."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from shoal.core.networks.aliases import aliases_of, has_name, is_attached
from shoal.core.routes.references import served_routing
from shoal.core.routes.view import RouteView
from shoal.core.services.stack import stack_of
from shoal.core.tokens.missing_rights import Need
from shoal.core.tokens.scope import TokenScope
from shoal.language.stack_labels import is_short_name
from shoal.model.objects import Network, Service
from shoal.model.route_steps import ForwardAuth
from shoal.model.specs import ServiceSpec

ALIASES_NEED = Need("Networks.Aliases or Hostname", "field", "Aliases", "on a shared network")


class NewAliases:
    """`find_network` takes a name or an id. `is_protected`: whether the token may not change a service."""

    def __init__(
        self,
        view: RouteView,
        scope: TokenScope,
        find_network: Callable[[str], Network | None],
        is_protected: Callable[[Service], bool],
    ) -> None:
        self._view = view
        self._scope = scope
        self._find_network = find_network
        self._is_protected = is_protected

    def needs(self, spec: ServiceSpec) -> Iterator[Need]:
        stored = self._view.service_named(spec.name)
        had = aliases_of(stored.spec) if stored is not None else set()
        for target, name in sorted(aliases_of(spec)):
            network = self._find_network(target)
            if network is None or (network.id, name) in had:
                continue
            if self._authenticates(network, name) or self._takes_requests(spec, network, name.removeprefix("tasks.")):
                yield ALIASES_NEED._replace(
                    reason=f"since {name} means another service to others on {network.spec.name}"
                )

    def _authenticates(self, network: Network, name: str) -> bool:
        """Whether a protected route finds its authentication by that alias, which the token could then inherit."""
        view = self._view
        routed = (each for host in view.routed_hosts() for each in view.services_of_host(host))
        for service in (each for each in routed if is_attached(each.spec, network.id)):
            routing, _ = served_routing(view, service.spec)
            asked = (step.service for step in (routing.steps if routing else ()) if isinstance(step, ForwardAuth))
            names = (name, f"{stack_of(view, service.spec)}_{name}")
            is_by_alias = name in map(str.lower, asked) and not any(map(view.service_named, names))
            if is_by_alias and self._is_protected(service):
                return True
        return False

    def _takes_requests(self, spec: ServiceSpec, network: Network, name: str) -> bool:
        others, named = self._scope.other_services, self._view.service_named(name)
        callers = [each for each in others if is_attached(each.spec, network.id)]
        if self._scope.owns(network):
            # whoever joins a stack's network accepts its names, but not as those of other services
            return bool(callers) and named is not None and not self._scope.owns(named)
        holders = [each for each in callers if has_name(each.spec, network.id, name)]
        if not is_short_name(name, stack_of(self._view, spec), spec.name):
            return bool(holders) or not self._scope.owns_name(name)
        if holders:
            # they keep the name, unless it is the full name of one of them
            return named in holders
        return any(self._finds_elsewhere(caller, name) for caller in callers)

    def _finds_elsewhere(self, caller: Service, name: str) -> bool:
        """Whether a caller finds the name in a third stack, on another network, which it may search later."""
        stack = stack_of(self._view, caller.spec)
        holders = [
            each
            for each in self._scope.other_services
            if any(has_name(each.spec, other.target, name) for other in caller.spec.task_template.networks)
        ]
        has_own = bool(stack) and any(stack_of(self._view, each.spec) == stack for each in holders)
        return bool(holders) and not has_own
