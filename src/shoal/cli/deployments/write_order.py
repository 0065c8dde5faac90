"""Orders the writes of a deployment, so that a port or a route is free before another service takes it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from shoal.compose.plan import REMOVE, PlannedChange
from shoal.core.routes.labels import Routing, routing_of
from shoal.core.routes.traefik.routers import group_of
from shoal.core.settings.service import HTTPS_TRAEFIK
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.routes import HTTP_PORT, HTTPS_PORT

_WEB_PORTS = {f"{HTTP_PORT}/tcp", f"{HTTPS_PORT}/tcp"}


def in_write_order(
    changes: Sequence[PlannedChange], present: Mapping[str, ReadOnlyJson], desired: Mapping[str, ReadOnlyJson]
) -> list[PlannedChange]:
    """Return the changes with each service after those that give up or define what it needs. The specs are by name.

    Nothing else moves. Services that swap keep their order, and the swarm refuses the first.
    """

    def waits(change: PlannedChange, other: PlannedChange) -> bool:
        if change is other or {change.kind, other.kind} != {"service"} or change.action == REMOVE:
            return False
        if borrowed.get(change.name, set()) & defined.get(other.name, set()):
            return True
        return change.name in wanted and other.name in given_up and _clash(wanted[change.name], given_up[other.name])

    wanted = {name: _claims(spec) for name, spec in desired.items()}
    given_up = {name: claims for name, spec in present.items() if (claims := _claims(spec) - wanted.get(name, set()))}
    borrowed = {name: found.borrowed for name, spec in desired.items() if (found := _routing(spec)) and found.borrowed}
    defined = {name: set(group_of(spec.get("Labels") or {}, "middlewares")) for name, spec in desired.items()}
    left, ordered = list(changes), []
    while left and (given_up or borrowed):
        ordered.append(next((each for each in left if not any(waits(each, other) for other in left)), left[0]))
        left.remove(ordered[-1])
    return ordered + left


def blocks(present: ReadOnlyJson, wanted: ReadOnlyJson) -> bool:
    """Whether a spec needs a port of another service. A route is no obstacle, since it can be handed over."""
    theirs, ours = _claims(present), _claims(wanted)
    shared_routes = {claim for claim in theirs & ours if claim.startswith("https://")}
    return _clash(theirs - shared_routes, ours) or _clash(theirs, ours - shared_routes)


def _routing(spec: ReadOnlyJson) -> Routing | None:
    return routing_of({HTTPS_TRAEFIK.label: "true", **(spec.get("Labels") or {})})


def _claims(spec: ReadOnlyJson) -> set[str]:
    """Return the published ports, and the routes as URLs."""
    ports = (spec.get("EndpointSpec") or {}).get("Ports") or ()
    routing = _routing(spec)
    return {
        *(f"{each['PublishedPort']}/{each.get('Protocol') or 'tcp'}" for each in ports if each.get("PublishedPort")),
        *(f"https://{each}" for each in (routing.ports if routing is not None else ())),
    }


def _clash(one: set[str], other: set[str]) -> bool:
    def needs_web_ports(claims: set[str]) -> bool:
        return any(each.startswith("https://") for each in claims)

    return bool(
        one & other or (needs_web_ports(one) and other & _WEB_PORTS) or (needs_web_ports(other) and one & _WEB_PORTS)
    )
