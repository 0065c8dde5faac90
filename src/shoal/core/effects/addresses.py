"""The effects on the addresses of a stack, and on what guards them. An address may pass from one service to another."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from shoal.core.effects.release import Release
from shoal.core.effects.wording import listed_names
from shoal.core.routes.guards import EndedGuard, ended_guards
from shoal.core.routes.guards_by_hand import guards_by_hand
from shoal.core.routes.labels import routing_of
from shoal.core.routes.options import RouteOptions
from shoal.core.services.defaults import is_replicated, replicas_of
from shoal.core.services.port_addresses import addresses_of
from shoal.core.services.public_ports import database_at, key_of, port_text, public_ports
from shoal.core.settings.service import AUTOSCALE, HTTPS_MAINTENANCE
from shoal.model.base import replace
from shoal.model.routes import EXACT
from shoal.model.specs import PortConfig, ServiceSpec
from shoal.model.stacks.effects import Effect, Evidence, Kind


def address_effects(live: Release, wanted: Release) -> Iterator[Effect]:
    before = {name: _addresses(spec) for name, spec in live.specs.items() if may_answer(spec)}
    after = {name: _addresses(spec) for name, spec in wanted.specs.items() if may_answer(spec)}
    remaining = set[str]().union(*after.values())
    for name, addresses in after.items():
        earlier = before.get(name, {})
        if new := addresses.keys() - earlier.keys():
            yield Effect(service=name, text=f"serves {listed_names(new)}")
        if changed := [
            address for address in addresses.keys() & earlier.keys() if addresses[address] != earlier[address]
        ]:
            yield Effect(service=name, text=f"serves {listed_names(changed)} differently")
    for name, addresses in before.items():
        gone = addresses.keys() - remaining
        if ports := listed_names(gone - _routes(live.specs[name]).keys()):
            yield Effect(text=f"Removes {ports}")
        for url in sorted(gone & _routes(live.specs[name]).keys()):
            yield Effect(
                kind=Kind.ADDRESS_GOES,
                text=f"Removes {url}",
                loss=f"{url}, which {name} no longer serves",
                remedy="to keep it, check the service's labels and replicas",
                names=(url,),
            )


def opened_databases(
    live: Iterable[ServiceSpec], wanted: Iterable[ServiceSpec]
) -> Iterator[tuple[str, PortConfig, Effect]]:
    """Yield each port of a database that becomes public, after its service. A port may pass to a renamed service."""
    were_open = {key_of(port) for spec in live for port in public_ports(spec) if database_at(spec, port)}
    for spec in wanted:
        for port in public_ports(spec):
            if (database := database_at(spec, port)) and key_of(port) not in were_open:
                text = f"{port_text(port)} of {spec.name} makes {database} public, past the hosts' firewalls"
                yield spec.name, port, Effect(kind=Kind.DATABASE_OPENS, text=text, names=(_port_name(spec, port),))


def opened_beside_routes(
    live: Sequence[ServiceSpec], wanted: Sequence[ServiceSpec]
) -> Iterator[tuple[str, PortConfig, Effect]]:
    """Like `opened_databases`, for the other ports that name no address. The caller knows that there is a route."""
    were_open = {key_of(port): _destination(spec, port) for spec in live for port in public_ports(spec)}
    are_open = {key_of(port) for spec in wanted for port in public_ports(spec)}
    # a port that only gets another number opens nothing
    renumbered = {were_open[key] for key in were_open.keys() - are_open}
    for spec in wanted:
        for port in public_ports(spec):
            is_new = key_of(port) not in were_open and _destination(spec, port) not in renumbered
            if is_new and not addresses_of(spec, port) and not database_at(spec, port):
                text = f"{port_text(port)} of {spec.name} opens to everybody, past the routes and the hosts' firewalls"
                effect = Effect(kind=Kind.PROTECTION_ENDS, text=text, names=(_port_name(spec, port),))
                yield spec.name, port, replace(effect, change=str(port.target_port))


def _destination(spec: ServiceSpec, port: PortConfig) -> tuple[str, str, int]:
    return spec.name, port.protocol or "tcp", port.target_port


def _port_name(spec: ServiceSpec, port: PortConfig) -> str:
    return f"{spec.name}/{port.published_port or port.target_port}"


def may_answer(spec: ServiceSpec) -> bool:
    """A service that scales by load wakes up for a request."""
    return not is_replicated(spec) or replicas_of(spec) > 0 or AUTOSCALE.is_set(spec.labels)


def _addresses(spec: ServiceSpec) -> dict[str, object]:
    """Return the settings of each route and published port."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    return {**_routes(spec), **{port_text(port): port.target_port for port in ports}}


def _routes(spec: ServiceSpec) -> dict[str, RouteOptions]:
    routing = routing_of(spec.labels)
    routes = routing.routes if routing is not None else {}
    return {f"https://{route.host}{route.path.removesuffix(EXACT)}": options for route, options in routes.items()}


def guard_effects(live: Release, wanted: Release) -> Iterator[Effect]:
    owners = {address: name for name, spec in live.specs.items() for address in _addresses(spec)}
    for name, spec in wanted.specs.items():
        predecessors = {name, *(owners.get(address, name) for address in _addresses(spec))}
        for predecessor in sorted(predecessors & live.specs.keys()):
            labels = live.specs[predecessor].labels
            for guard in ended_guards(labels, spec.labels):
                yield Effect(
                    kind=_kind_of(guard),
                    text=f"Removes {guard.text}",
                    loss=guard.text,
                    remedy=guard.label
                    and f"to keep it, set the label {guard.label} of {name} (for a stack, in its file)",
                    evidence=(Evidence.SET_BY_HAND,) if guard.label in guards_by_hand(labels) else (),
                    names=(name,),
                )


def _kind_of(guard: EndedGuard) -> Kind:
    if guard.label == HTTPS_MAINTENANCE.label:
        return Kind.MAINTENANCE_ENDS
    return Kind.LOGIN_GOES if guard.is_login else Kind.PROTECTION_ENDS
