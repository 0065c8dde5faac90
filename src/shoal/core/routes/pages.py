"""Says which pages of a service show whether its release works. Pure."""

from __future__ import annotations

from ipaddress import ip_address, ip_network

from shoal.core.routes.addresses import WILDCARD, Address
from shoal.core.routes.labels import routing_of
from shoal.core.routes.options import RouteOptions
from shoal.core.settings.service import HTTPS_CHECK
from shoal.model.base import Struct
from shoal.model.route_steps import ForwardAuth
from shoal.model.routes import EXACT
from shoal.model.specs import ServiceSpec

# where the leader's requests come from
_LOOPBACK = ip_address("127.0.0.1")


class Page(Struct):
    """What is requested of a route. `address` is the route's own, and so stays the same if a label changes `path`.

    `is_guarded`: the route itself may answer the leader with 403. `is_alias`: an earlier page has the same path
    and port.
    """

    address: str
    host: str
    path: str
    is_guarded: bool = False
    is_alias: bool = False

    @property
    def url(self) -> str:
        return f"https://{self.host}{'' if self.path == '/' else self.path}"


def is_checked(spec: ServiceSpec) -> bool:
    return HTTPS_CHECK.of(spec.labels) != "false"


def pages_of_spec(spec: ServiceSpec) -> list[Page]:
    routing = routing_of(spec.labels)
    if routing is None or not is_checked(spec):
        return []
    pages, seen = [], set()
    for address, port in routing.ports.items():
        if not address.host.startswith(WILDCARD):
            path, is_guarded = _path(address, HTTPS_CHECK.of(spec.labels)), _is_guarded(routing.routes[address])
            is_alias = (path, port) in seen
            pages.append(
                Page(address=str(address), host=address.host, path=path, is_guarded=is_guarded, is_alias=is_alias)
            )
            seen.add((path, port))
    return pages


def _path(address: Address, chosen: str) -> str:
    """Return a path that the route serves. For the route `/api`, both `/up` and `/api/up` mean `/api/up`."""
    if address.path.endswith(EXACT) or not chosen.startswith("/"):
        return address.path.removesuffix(EXACT) or "/"
    is_below_route = f"{chosen.partition('?')[0]}/".startswith(f"{address.path}/")
    return chosen if is_below_route else address.path + chosen


def _is_guarded(options: RouteOptions) -> bool:
    is_leader_allowed = options.allowed is None or any(_LOOPBACK in ip_network(each) for each in options.allowed)
    return not is_leader_allowed or any(isinstance(step, ForwardAuth) for step in options.steps)
