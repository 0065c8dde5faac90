"""Says in which order services stop: the reverse of `depends_on`, so that a worker can still save its job. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from shoal.core.services.update_order import stop_duration_ns
from shoal.core.settings.service import DEPENDS_ON
from shoal.model.specs import ServiceSpec

Labels = Mapping[str, str]
# by a service's name; empty if there is none
LabelsOf = Callable[[str], Labels]


def needed_names(labels: Labels, labels_of: LabelsOf) -> set[str]:
    """Return the services that one with these labels depends on, also through others, such as a connection pool."""
    found, unvisited = set[str](), [labels]
    while unvisited:
        new = {dependency.service for dependency in DEPENDS_ON.of(unvisited.pop())} - found
        found |= new
        unvisited += map(labels_of, new)
    return found


def stop_rounds(names: Iterable[str], labels_of: LabelsOf) -> list[list[str]]:
    """Group services so that none stops before those that depend on it. Those in a cycle stop together."""
    left = {name: needed_names(labels_of(name), labels_of) for name in names}
    rounds = []
    while left:
        awaited = {other for name, needed in left.items() for other in needed if name not in left.get(other, ())}
        # labels that change meanwhile must not make this endless
        rounds.append([name for name in left if name not in awaited] or list(left))
        for name in rounds[-1]:
            del left[name]
    return rounds


def stop_all_ns(specs: Iterable[ServiceSpec]) -> int:
    """Return how long tasks may take to stop, of which some wait for those that depend on them."""
    tasks = list(specs)
    labels = {spec.name: spec.labels for spec in tasks}
    rounds = stop_rounds(labels, lambda name: labels.get(name, {}))
    return sum(max(stop_duration_ns(spec) for spec in tasks if spec.name in names) for names in rounds)
