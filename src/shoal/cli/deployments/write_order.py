"""Orders the writes of a deployment, so that a port or a route is free before another service takes it.

The swarm checks each write by itself. If port 8080 goes from `web` to `api`, and `api` is written first, it is refused
although the files are right. A service's ports and routes are called its *claims* here.
"""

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

    wanted, borrowed, defined, given_up = {}, {}, {}, {}
    for name, spec in desired.items():
        wanted[name] = _claims(spec)
        # a route may borrow a middleware that the labels of another service define
        defined[name] = set(group_of(spec.get("Labels") or {}, "middlewares"))
        routing = _routing(spec)
        if routing is not None and routing.borrowed:
            borrowed[name] = routing.borrowed
    for name, spec in present.items():
        dropped = _claims(spec) - wanted.get(name, set())
        if dropped:
            given_up[name] = dropped
    if not given_up and not borrowed:
        return list(changes)

    def waits(change: PlannedChange, other: PlannedChange) -> bool:
        if change is other or {change.kind, other.kind} != {"service"} or change.action == REMOVE:
            return False
        if borrowed.get(change.name, set()) & defined.get(other.name, set()):
            return True
        return change.name in wanted and other.name in given_up and _clash(wanted[change.name], given_up[other.name])

    left, ordered = list(changes), []
    while left:
        ready = (change for change in left if not any(waits(change, other) for other in left))
        first = next(ready, left[0])
        ordered.append(first)
        left.remove(first)
    return ordered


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
    claims = set()
    for port in ports:
        if port.get("PublishedPort"):
            claims.add(f"{port['PublishedPort']}/{port.get('Protocol') or 'tcp'}")
    if routing is not None:
        claims |= {f"https://{address}" for address in routing.ports}
    return claims


def _clash(one: set[str], other: set[str]) -> bool:
    """Whether two services can't have these claims at once. Any route needs ports 80 and 443 for the gateways."""

    def needs_web_ports(claims: set[str]) -> bool:
        return any(claim.startswith("https://") for claim in claims)

    return bool(
        one & other or (needs_web_ports(one) and other & _WEB_PORTS) or (needs_web_ports(other) and one & _WEB_PORTS)
    )
