"""The effects on the addresses of a stack, and on what guards them. An address may pass from one service to another."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.core.effects.release import Release
from shoal.core.effects.wording import listed_names
from shoal.core.routes.guards import ended_guards
from shoal.core.routes.labels import routing_of
from shoal.core.services.defaults import is_replicated, replicas_of
from shoal.core.services.public_ports import port_text
from shoal.core.settings.service import AUTOSCALE
from shoal.model.deployments import ChangesByHand
from shoal.model.routes import EXACT
from shoal.model.specs import ServiceSpec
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
        if gone := listed_names(addresses.keys() - remaining):
            yield Effect(
                kind=Kind.ADDRESS_GOES,
                text=f"Removes {gone}",
                loss=f"{gone}, which {name} no longer serves",
                remedy="to keep it, check the service's ports, labels and replicas",
            )


def may_answer(spec: ServiceSpec) -> bool:
    """A service that scales by load wakes up for a request."""
    return not is_replicated(spec) or replicas_of(spec) > 0 or AUTOSCALE.is_set(spec.labels)


def _addresses(spec: ServiceSpec) -> dict[str, object]:
    """Return the settings of each route and published port."""
    routing = routing_of(spec.labels)
    routes = routing.routes if routing is not None else {}
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    urls = {f"https://{route.host}{route.path.removesuffix(EXACT)}": options for route, options in routes.items()}
    return {**urls, **{port_text(port): port.target_port for port in ports}}


def guard_effects(live: Release, wanted: Release, by_hand: Mapping[str, ChangesByHand]) -> Iterator[Effect]:
    owners = {address: name for name, spec in live.specs.items() for address in _addresses(spec)}
    for name, spec in wanted.specs.items():
        predecessors = {name, *(owners.get(address, name) for address in _addresses(spec))}
        for predecessor in sorted(predecessors & live.specs.keys()):
            set_by_hand = by_hand.get(predecessor, ChangesByHand()).lost
            for guard in ended_guards(live.specs[predecessor].labels, spec.labels):
                yield Effect(
                    kind=Kind.LOGIN_GOES if guard.is_login else Kind.PROTECTION_ENDS,
                    text=f"Removes {guard.text}",
                    loss=guard.text,
                    remedy=guard.label
                    and f"to keep it, set the label {guard.label} of {name} (for a stack, in its file)",
                    evidence=(Evidence.SET_BY_HAND,) if f"Labels.{guard.label}" in set_by_hand else (),
                )
