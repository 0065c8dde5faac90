"""Finds the guards that a change removes from routes that stay reachable."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from shoal.core.routes.labels import routing_of
from shoal.core.routes.options import RouteOptions
from shoal.core.settings.service import HTTPS_ALLOW, HTTPS_AUTH, HTTPS_FORWARD_AUTH, HTTPS_MAINTENANCE
from shoal.model.route_steps import ForwardAuth, HashedLogin, Login, Maintenance


def _has_step(*kinds: type) -> Callable[[RouteOptions], bool]:
    return lambda options: any(isinstance(step, kinds) for step in options.steps)


_GUARDS: tuple[tuple[object, Callable[[RouteOptions], bool], str], ...] = (
    (HTTPS_AUTH, _has_step(Login, HashedLogin), "no longer asks for a password, since its login is removed"),
    (HTTPS_ALLOW, lambda each: each.allowed is not None, "is open to all addresses, since its allow list is removed"),
    (HTTPS_FORWARD_AUTH, _has_step(ForwardAuth), "no longer asks its authentication service"),
    (HTTPS_MAINTENANCE, _has_step(Maintenance), "no longer shows the maintenance page"),
)


def ended_guards(service_name: str, before: Mapping[str, str], after: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each guard that the labels `before` have, and those `after` lack."""
    old, new = routing_of(before), routing_of(after)
    if old is None or new is None:
        return
    remedy = "to keep it, set the label {} again (for a stack, in its file)"
    for setting, has_guard, effect in _GUARDS:
        were_all_guarded = all(map(has_guard, old.routes.values()))
        for address, options in new.routes.items():
            was_guarded = has_guard(old.routes[address]) if address in old.routes else were_all_guarded
            if was_guarded and not has_guard(options):
                yield f"service {service_name}: the route {address} {effect}; {remedy.format(setting)}"
                break
    for name in sorted(old.borrowed - new.borrowed):
        yield f"service {service_name}: its routes no longer use the middleware {name} of another service"


def guards_left_behind(
    before: Mapping[str, Mapping[str, str]], after: Mapping[str, Mapping[str, str]]
) -> Iterator[str]:
    """Yield the warnings for routes that go to another service, as in a renaming. Both have labels by service."""
    owners = {address: name for name, labels in before.items() if (old := routing_of(labels)) for address in old.ports}
    for name, labels in after.items():
        new = routing_of(labels)
        for owner in sorted({owners.get(address, name) for address in (new.ports if new else ())} - {name}):
            yield from ended_guards(name, before[owner], labels)
