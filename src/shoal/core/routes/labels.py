"""The routes of a service, from its labels (docs/reference/routes.md)."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Collection, Iterator, Mapping
from functools import lru_cache
from typing import Any

from shoal.core.routes.addresses import WILDCARD, Address, parse_address, parse_port, route_for
from shoal.core.routes.options import RouteOptions, header_lines, header_name, parse_forward_auth
from shoal.core.routes.traefik import routers as traefik
from shoal.core.settings.service import (
    HTTPS,
    HTTPS_ALLOW,
    HTTPS_AUTH,
    HTTPS_CANARY_WEIGHT,
    HTTPS_CERTIFICATE,
    HTTPS_COMPRESS,
    HTTPS_FORWARD_AUTH,
    HTTPS_HSTS,
    HTTPS_IDENTITY_HEADERS,
    HTTPS_LOG,
    HTTPS_MAINTENANCE,
    HTTPS_MAX_BODY,
    HTTPS_PORT,
    HTTPS_PROTOCOL,
    HTTPS_RATE_LIMIT,
    HTTPS_REDIRECT,
    HTTPS_REQUEST_HEADER,
    HTTPS_RESPONSE_HEADER,
    HTTPS_STICKY,
    HTTPS_STRIP_PREFIX,
    HTTPS_TRAEFIK,
    HTTPS_WAIT,
    SERVICE,
    is_routed,
)
from shoal.core.settings.setting import Labels, Setting
from shoal.errors import InvalidArgument, InvalidLabel
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct, replace
from shoal.model.route_steps import (
    BodyLimit,
    ForwardAuth,
    Headers,
    Login,
    Maintenance,
    RateLimit,
    Redirect,
    RouteStep,
    Sticky,
    StripPrefix,
)
from shoal.model.routes import EXACT

AUTOMATIC, ACME, INTERNAL, SECRET = "auto", "acme", "internal", "secret:"
_PREFIXES = (HTTPS.label, traefik.PREFIX)
ACME_BY_DNS = "acme-dns"
MAX_ADDRESSES, MAX_REDIRECTS = 1000, 100
# of the steps of one route, whose headers must fit the space that HAProxy reserves for added ones
MAX_STEPS_LENGTH = 12_000
LABEL_SETS_REMEMBERED = 4096


class Routing(Struct):
    """`certificate`: as in the label. `canary_percent`: None: canaries get as much as other tasks.

    `login_secret`: the name of the secret with users and passwords, if any. `routers`: Traefik's, if the routes come
    from them.
    """

    routes: dict[Address, RouteOptions]
    certificate: str
    wait_ns: int
    canary_percent: int | None
    login_secret: str
    is_logged: bool
    routers: list[traefik.Router]

    @property
    def ports(self) -> dict[Address, int]:
        return {address: options.port for address, options in self.routes.items()}

    @property
    def steps(self) -> set[RouteStep]:
        return {step for options in self.routes.values() for step in options.steps}

    @property
    def borrowed(self) -> set[str]:
        """The middlewares of other services. Only `references.resolve` adds their steps."""
        return {name for router in self.routers for name in router.borrowed}

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(each.host for each in self.routes))

    @property
    def certificate_secret(self) -> str:
        return self.certificate.removeprefix(SECRET) if self.certificate.startswith(SECRET) else ""


def is_route_label(label: str) -> bool:
    return label.lower().startswith(_PREFIXES)


def routing_of(labels: Mapping[str, str]) -> Routing | None:
    """Return the routes of stored labels; None if there are none, or only a later version understands them."""
    if not is_routed(labels):
        return None
    return _remembered(tuple(item for item in labels.items() if item[0].lower().startswith(_PREFIXES)))


@lru_cache(maxsize=LABEL_SETS_REMEMBERED)
def _remembered(items: tuple[tuple[str, str], ...]) -> Routing | None:
    try:
        return parse_routing(dict(items))
    except InvalidArgument:
        return None


def parse_routing(labels: Mapping[str, str], definitions: traefik.Definitions | None = None) -> Routing | None:
    """Parse the labels of a service; None if it has no routes. Raises InvalidArgument, which names the label."""
    HTTPS_TRAEFIK.parse(labels)
    if not is_routed(labels):
        own = (each for each in SERVICE.given(labels) if each.label.startswith(HTTPS.label))
        stray = next(
            (each for each in own if each is not HTTPS_TRAEFIK and (each.has_names or not each.is_default(labels))),
            None,
        )
        # beside Traefik's labels, it can be set before they become routes
        if stray and not HTTPS.is_set(labels) and not traefik.wants_traefik(labels):
            brief = f"{stray} needs {HTTPS}: set that as well, or remove this one"
            raise InvalidLabel(f"service label {brief}", str(stray), brief)
        return None
    routers = [] if HTTPS.is_set(labels) else traefik.read_routers(labels, definitions)
    routes = traefik.routes_by_address(routers) or dict.fromkeys(_addresses(HTTPS.of(labels)), RouteOptions())
    routes = _with_own_options(routes, labels)
    return Routing(
        routes=routes,
        certificate=HTTPS_CERTIFICATE.parse(labels),
        wait_ns=HTTPS_WAIT.parse(labels),
        canary_percent=HTTPS_CANARY_WEIGHT.parse(labels),
        login_secret=HTTPS_AUTH.parse(labels).removeprefix(SECRET),
        is_logged=HTTPS_LOG.parse(labels),
        routers=routers,
    )


def _with_own_options(routes: dict[Address, RouteOptions], labels: Labels) -> dict[Address, RouteOptions]:
    """Add what the labels `shoal.https.*` say, which apply to all routes of a service."""
    if HTTPS_ALLOW.is_set(labels) and any(each.allowed is not None for each in routes.values()):
        raise HTTPS_ALLOW.refusal("a middleware of Traefik has an allow list, too: remove one of them")
    ports = _with_ports({address: each.port for address, each in routes.items()}, HTTPS_PORT.of(labels))
    guards, edits = tuple(_guards(labels)), tuple(_edits(labels))
    asked = (step for each in routes.values() for step in each.steps if isinstance(step, ForwardAuth))
    identity = sorted({name for step in asked for name in step.identity_headers} - {"authorization", "cookie"})
    result = {}
    for address, options in routes.items():
        # the application believes these headers on its routes without forward authentication, too
        forged = [Headers(request=tuple(f"{name}:" for name in identity))] if identity else []
        prefix = address.path.removesuffix(EXACT) if HTTPS_STRIP_PREFIX.parse(labels) else ""
        strip = [StripPrefix(prefixes=(prefix,))] if prefix else []
        result[address] = replace(
            options,
            port=ports[address],
            protocol=HTTPS_PROTOCOL.parse(labels) if HTTPS_PROTOCOL.is_set(labels) else options.protocol,
            allowed=HTTPS_ALLOW.parse(labels) or options.allowed,
            steps=(*forged, *guards, *options.steps, *edits, *strip),
            hsts=HTTPS_HSTS.parse(labels),
            compresses=HTTPS_COMPRESS.parse(labels) or options.compresses,
        )
        if len(str(result[address].steps)) > MAX_STEPS_LENGTH:
            raise HTTPS.refusal(f"the headers and other options of {address} exceed {MAX_STEPS_LENGTH} characters")
    first = next(iter(result.values()))
    for address, step in _redirects(HTTPS_REDIRECT.of(labels), result).items():
        # the guards stay, for a spelling of the path that the redirect doesn't change
        options = result.get(address, first)
        result[address] = replace(options, steps=(step, *options.steps), is_text_prefix=False, compresses=False)
    return result


def _guards(labels: Labels) -> Iterator[RouteStep]:
    # first, so that it slows down the guessing of passwords
    if rate := HTTPS_RATE_LIMIT.parse(labels):
        yield RateLimit(per_second=rate[0] * SECOND_NS / rate[1], burst=rate[0])
    if max_bytes := HTTPS_MAX_BODY.parse(labels):
        yield BodyLimit(max_bytes=min(max_bytes, 1 << 62))
    if HTTPS_AUTH.is_set(labels):
        yield Login()
    if HTTPS_FORWARD_AUTH.is_set(labels):
        with _about(HTTPS_FORWARD_AUTH):
            step = parse_forward_auth(HTTPS_FORWARD_AUTH.of(labels))
        with _about(HTTPS_IDENTITY_HEADERS):
            names = tuple(map(header_name, HTTPS_IDENTITY_HEADERS.of(labels)))
        yield replace(step, identity_headers=names or step.identity_headers)


def _edits(labels: Labels) -> Iterator[RouteStep]:
    with _about(HTTPS_REQUEST_HEADER):
        request = header_lines(HTTPS_REQUEST_HEADER.by_name(labels))
    with _about(HTTPS_RESPONSE_HEADER):
        response = header_lines(HTTPS_RESPONSE_HEADER.by_name(labels))
    if request or response:
        yield Headers(request=request, response=response)
    if page := HTTPS_MAINTENANCE.parse(labels):
        yield Maintenance(config=page.partition(":")[2])
    if HTTPS_STICKY.parse(labels):
        yield Sticky()


def _redirects(items: list[str], served: Collection[Address]) -> dict[Address, Redirect]:
    """Parse a list of `FROM=TO`. The rest of the path and the query are kept."""
    targets: dict[Address, Address] = {}
    with _about(HTTPS_REDIRECT):
        for item in items:
            source, _, target = item.partition("=")
            if not target or WILDCARD in target or parse_address(source) in targets or len(items) > MAX_REDIRECTS:
                raise InvalidArgument(
                    f"{item!r} is invalid: list up to {MAX_REDIRECTS} different addresses, each with its target, "
                    "as in www.example.com=example.com"
                )
            targets[parse_address(source)] = parse_address(target.removeprefix("https://"))
        following = {start: route_for(end, {*served, *targets}) for start, end in targets.items()}
        for start in targets:
            reached: Address | None = start
            for _ in targets:
                reached = reached and following.get(reached)
            if reached in targets:
                raise InvalidArgument(f"{start} would redirect without end: let it lead to an address that is served")
    return {
        start: Redirect(
            pattern=f"^https://[^/]*(?:{re.escape(start.path)}(?=[/?]|$))?(.*)$", template=f"https://{end}{{1}}"
        )
        for start, end in targets.items()
    }


@contextlib.contextmanager
def _about(setting: Setting[Any]) -> Iterator[None]:
    try:
        yield
    except InvalidArgument as error:
        raise setting.refusal(error.message) from None


def _addresses(items: tuple[str, ...]) -> list[Address]:
    with _about(HTTPS):
        if len(items) > MAX_ADDRESSES:
            raise InvalidArgument(f"it has {len(items)} names: list at most {MAX_ADDRESSES}")
        return [parse_address(item) for item in items]


def _with_ports(ports: Mapping[Address, int], items: list[str]) -> dict[Address, int]:
    """Apply a list of `PORT` and `ADDRESS=PORT`."""
    given: dict[Address | None, int] = {}
    with _about(HTTPS_PORT):
        for item in items:
            name, _, number = item.rpartition("=")
            address = parse_address(name) if name else None
            if address is not None and address not in ports:
                raise InvalidArgument(f"{address} is not a route of this service: add it to {HTTPS}")
            if address in given:
                raise InvalidArgument("it has two ports for one route: write 80,admin.example.com=9000")
            given[address] = parse_port(number)
    return {address: given.get(address) or given.get(None) or port for address, port in ports.items()}
