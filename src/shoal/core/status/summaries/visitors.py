"""Says what the visitors of a swarm's sites notice of its failures. Pure."""

from __future__ import annotations

from collections.abc import Collection
from functools import cached_property
from itertools import filterfalse
from typing import NamedTuple

from shoal.core.routes.labels import routing_of
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import DEPENDS_ON
from shoal.core.view import SwarmView
from shoal.model.findings import causes
from shoal.model.findings.cause import CAUSES
from shoal.model.objects import Service
from shoal.model.status.finding import Finding


class _ServiceFacts(NamedTuple):
    name: str
    stack: str
    dependencies: frozenset[str]
    site: str


class Visitors:
    """Each service's labels are read once for all failures, since every service of a large stack may fail at once."""

    def __init__(self, view: SwarmView) -> None:
        self._view = view

    def notice(self, findings: Collection[Finding]) -> dict[str, str]:
        """Return what visitors notice, by the services that fail or depend on one that does.

        The sentence is empty for a service without a site.
        """
        noticed = sorted(
            ((each.visitors or CAUSES[each.cause].visitors, each.subject) for each in findings), key=_is_partial
        )
        sentences: dict[str, str] = {}
        for what, name in noticed:
            if what and (service := self._view.service_named(name)) is not None:
                site = _first_site(service)
                sentences.setdefault(name, f"{site} {what}" if site else "")
        # a service without a site of its own, such as a database, is noticed at the sites that need it
        down = [name for what, name in noticed if what == causes.NO_ANSWER and not sentences.get(name)]
        services = filter(None, map(self._view.service_named, down))
        # a running site doesn't need its migration
        for service in filterfalse(is_meant_to_end, services):
            lost = _facts_of(service)
            for other in self._services:
                is_in_same_stack = bool(lost.stack) and other.stack == lost.stack
                if is_in_same_stack or lost.name in other.dependencies:
                    sentence = f"{other.site} may fail without {lost.name}" if other.site else ""
                    sentences.setdefault(other.name, sentence)
        return sentences

    @cached_property
    def _services(self) -> list[_ServiceFacts]:
        return [_facts_of(service) for service in self._view.services()]


def _is_partial(noticed: tuple[str, str]) -> bool:
    return noticed[0] != causes.NO_ANSWER


def _facts_of(service: Service) -> _ServiceFacts:
    spec = service.spec
    dependencies = frozenset(dependency.service for dependency in DEPENDS_ON.of(spec.labels))
    return _ServiceFacts(spec.name, stack_label(spec), dependencies, _first_site(service))


def _first_site(service: Service) -> str:
    """Return a service's first route or published port; empty if it has neither."""
    routing = routing_of(service.spec.labels)
    endpoint = service.spec.endpoint_spec
    sites = [str(address) for address in routing.ports] if routing is not None else []
    if endpoint is not None:
        sites += [f"port {port.published_port}" for port in endpoint.ports if port.published_port]
    return sites[0] if sites else ""
