"""Follows `depends_on` from a service to all that it needs."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.settings.service import DEPENDS_ON
from shoal.core.settings.values import COMPLETED, Dependency
from shoal.core.view import SwarmView
from shoal.model.objects import Service


def all_dependencies(service: Service, view: SwarmView) -> Iterator[tuple[Service, Dependency, Service]]:
    """Yield the direct and indirect dependencies that exist, each between the two services that it links."""
    seen, unvisited = {service.spec.name}, [service]
    while unvisited:
        current = unvisited.pop()
        for dependency in DEPENDS_ON.parse(current.spec.labels):
            other = view.service_named(dependency.service)
            if other is None or other.id == service.id:
                continue
            yield current, dependency, other
            if dependency.service not in seen:
                seen.add(dependency.service)
                unvisited.append(other)


def awaits_completion(service: Service, other_id: str, view: SwarmView) -> bool:
    """Whether a service's new tasks wait for another service to complete, directly or not."""
    links = all_dependencies(service, view)
    return any(other.id == other_id and dependency.condition == COMPLETED for _, dependency, other in links)
