"""Says what follows for the rest of an undo when a service keeps the new release. Pure.

A wiki with SQLite keeps release 2. If that release depends on a new Redis, the Redis must stay too. If the wiki had
another name in release 1, that service must not come back beside it. If it has handed its route to a proxy that the
undo removes, it gets that route back.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from shoal.core.routes.labels import is_route_label
from shoal.core.services.data_sources import overlap, written_mounts
from shoal.core.settings.service import DEPENDS_ON, PORT_ADDRESSES
from shoal.core.tasks.listening import target_ports
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.deployments import ServiceChange
from shoal.model.specs import ServiceSpec


def held_by_kept(
    view: SwarmView, returning: Mapping[str, ServiceChange], staying: Iterable[ServiceSpec], created: Collection[str]
) -> dict[str, str]:
    """Return those of `returning` that must stay as they are, each with the service of `staying` that holds it.

    `created`: the services that the deployment has added.
    """
    specs = list(staying)
    held: dict[str, str] = {}
    # this list grows, since a dependency may have new dependencies of its own
    for spec in specs:
        for name, change in returning.items():
            if name not in held and _holds(view, spec, name, change, created):
                held[name] = spec.name
                specs.extend(filter(None, [change.after]))
    return held


def _holds(view: SwarmView, kept: ServiceSpec, name: str, change: ServiceChange, created: Collection[str]) -> bool:
    """Whether a kept service needs a new one, or has taken up the data of a removed one."""
    if change.before is None:
        return any(dependency.service == name for dependency in DEPENDS_ON.of(kept.labels))
    if view.service_named(name) is not None or kept.name not in created:
        return False
    return bool(overlap(written_mounts(kept, "", 1).keys(), written_mounts(change.before, "", 1).keys()))


def returned_entrances(
    view: SwarmView, changes: Mapping[str, ServiceChange], kept: Collection[str]
) -> dict[str, ServiceChange]:
    """Return the changes that give kept services the routes and ports back which no other service has any more."""
    found = {}
    for name, before, _ in _losses(view, changes, kept):
        if (service := view.service_named(name)) is not None:
            spec = service.spec
            labels = {key: text for key, text in spec.labels.items() if not _is_about_entrances(key)}
            labels |= {key: text for key, text in before.labels.items() if _is_about_entrances(key)}
            reopened = replace(spec, labels=labels, endpoint_spec=before.endpoint_spec)
            found[name] = ServiceChange(before=reopened, after=spec)
    return found


def _is_about_entrances(label: str) -> bool:
    """The login and the allow list of a route return with it, and so do the addresses of a port."""
    return is_route_label(label) or label == PORT_ADDRESSES.label


def lost_route_or_port(view: SwarmView, changes: Mapping[str, ServiceChange], kept: Collection[str]) -> str:
    """Return a route or a published port that a kept service has given to one that is gone now; empty if none."""
    for name, _, entrance in _losses(view, changes, kept):
        return f"no service has the {entrance} any more, since {name} keeps the new release"
    return ""


def _losses(
    view: SwarmView, changes: Mapping[str, ServiceChange], kept: Collection[str]
) -> Iterator[tuple[str, ServiceSpec, str]]:
    """Yield each such service's name, its earlier spec, and the first route or port."""
    present = {entrance for service in view.services() for entrance in target_ports(service.spec)}
    given_to = {entrance for change in changes.values() if change.after for entrance in target_ports(change.after)}
    for name in kept:
        before = changes[name].before if name in changes else None
        if before is not None and (lost := given_to.intersection(target_ports(before)) - present):
            yield name, before, min(lost)
