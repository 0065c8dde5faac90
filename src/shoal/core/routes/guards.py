"""Finds the guards that a change adds to routes, or removes from those that stay reachable."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from shoal.core.routes.labels import routing_of
from shoal.core.routes.options import RouteOptions
from shoal.core.settings.service import HTTPS_ALLOW, HTTPS_AUTH, HTTPS_FORWARD_AUTH, HTTPS_MAINTENANCE
from shoal.model.route_steps import ForwardAuth, HashedLogin, Login, Maintenance


class EndedGuard(NamedTuple):
    """`label`: the one that sets it, if there is one."""

    text: str
    label: str = ""
    is_login: bool = False


def _has_step(*kinds: type) -> Callable[[RouteOptions], bool]:
    return lambda options: any(isinstance(step, kinds) for step in options.steps)


_GUARDS: tuple[tuple[Callable[[RouteOptions], bool], EndedGuard], ...] = (
    (
        _has_step(Login, HashedLogin),
        EndedGuard("the login of {}, which no longer asks for a password", HTTPS_AUTH.label, is_login=True),
    ),
    (
        _has_step(ForwardAuth),
        EndedGuard(
            "the login of {}, which no longer asks its authentication service", HTTPS_FORWARD_AUTH.label, is_login=True
        ),
    ),
    (
        lambda options: options.allowed is not None,
        EndedGuard("the allow list of {}, which is then open to all addresses", HTTPS_ALLOW.label),
    ),
    (_has_step(Maintenance), EndedGuard("the maintenance page of {}", HTTPS_MAINTENANCE.label)),
)


def restricts_access(options: RouteOptions) -> bool:
    """Whether a route has a login or an allow list."""
    return any(has_guard(options) for has_guard, guard in _GUARDS if guard.label != HTTPS_MAINTENANCE.label)


def ended_guards(before: Mapping[str, str], after: Mapping[str, str]) -> Iterator[EndedGuard]:
    """Yield each guard that the labels `before` have, and those `after` lack."""
    old, new = routing_of(before), routing_of(after)
    if old is None or new is None:
        return
    for has_guard, guard in _GUARDS:
        were_all_guarded = all(map(has_guard, old.routes.values()))
        for address, options in new.routes.items():
            was_guarded = has_guard(old.routes[address]) if address in old.routes else were_all_guarded
            if was_guarded and not has_guard(options):
                yield guard._replace(text=guard.text.format(f"https://{address}"))
                break
    for name in sorted(old.borrowed - new.borrowed):
        yield EndedGuard(f"the middleware {name} of another service, which its routes no longer use")


def present_guards(labels: Mapping[str, str]) -> set[str]:
    """Return the labels of the guards that some route has."""
    routing = routing_of(labels)
    routes = routing.routes.values() if routing is not None else ()
    return {guard.label for has_guard, guard in _GUARDS if any(map(has_guard, routes))}


def begun_guards(before: Mapping[str, str], after: Mapping[str, str]) -> set[str]:
    """Return the labels of the guards that a service gains, or one of its routes."""
    of_routes = {guard.label for guard in ended_guards(after, before)} & present_guards(after)
    return of_routes | (present_guards(after) - present_guards(before))
