"""Turns the routers in a service's labels into routes.

Their addresses follow from those labels alone. Their options may also need middlewares that other services define.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from shoal.core.routes.addresses import Address, covers, parse_port, route_for
from shoal.core.routes.options import RouteOptions
from shoal.core.routes.traefik.middlewares import (
    Settings,
    is_https_redirect,
    sticky_cookie,
    whole_number,
    with_middleware,
)
from shoal.core.routes.traefik.rules import parse_rule
from shoal.core.settings.service import HTTPS, HTTPS_TRAEFIK
from shoal.core.settings.setting import Labels
from shoal.core.settings.values import choice, items_of, words
from shoal.errors import InvalidArgument, InvalidLabel
from shoal.model.base import Struct, replace
from shoal.model.routes import EXACT

PREFIX = "traefik."
PLAIN_ENTRY_POINTS = ("web", "http", "insecure", "web-insecure", "webinsecure")
SECURE_ENTRY_POINTS = ("websecure", "web-secure", "https", "secure", "web-secured", "websecured", "web_secure")
MAX_MIDDLEWARES = 50
# none of these keeps anybody out
_ROUTER_KEYS = r"rule|entrypoints|middlewares|service|priority|rulesyntax|tls(\.certresolver|\.domains.*)?|observ.*"
_BALANCER_PREFIXES = ("healthcheck.", "responseforwarding.")
# Traefik ignores the last three since version 2
_NOT_ABOUT_ROUTES = r"enable|(docker|swarm)\.|constraint(s?$|-label)|tags|port$|backend$|protocol$"
_TRUE = ("true", "t", "1")
_REDIRECTS = "it only redirects to HTTPS, as port 80 does"

# by name, each with its settings by the rest of their labels, in lower case
Group = dict[str, Settings]
# the distinct definitions of each middleware among all services
Definitions = Mapping[str, list[Settings]]


class UndefinedMiddleware(InvalidLabel):
    """No service defines a middleware that a router uses."""


class Router(Struct):
    """`addresses`: for each, whether it is a text prefix. `left_out`: why it gives no route, if so.

    `borrowed`: the names of middlewares that its service doesn't define.
    """

    name: str
    addresses: dict[Address, bool] = {}
    options: RouteOptions = RouteOptions()
    is_secure: bool = True
    has_priority: bool = False
    borrowed: tuple[str, ...] = ()
    left_out: str = ""


def group_of(labels: Labels, kind: str) -> Group:
    """Return the `routers`, `services` or `middlewares` in labels."""
    prefix, group = f"traefik.http.{kind}.", Group()
    for label in sorted(label for label in labels if label.lower().startswith(prefix)):
        name, _, key = label.lower().removeprefix(prefix).partition(".")
        group.setdefault(name, {})[key] = labels[label]
    return group


def definitions_in(services: Iterable[Labels]) -> Definitions:
    """Return the middlewares of all services, except those that Traefik is told to ignore."""
    found: dict[str, list[Settings]] = {}
    for labels in services:
        for name, settings in group_of(labels, "middlewares").items():
            if is_enabled(labels, default="true") and settings not in found.setdefault(name, []):
                found[name].append(settings)
    return found


def is_enabled(labels: Labels, default: str = "") -> bool:
    return next((text for label, text in labels.items() if label.lower() == "traefik.enable"), default).lower() in _TRUE


def wants_traefik(labels: Labels) -> bool:
    """Whether Traefik would route requests to a service with these labels."""
    return is_enabled(labels) and (
        not all(_is_traefiks_own(each, labels) for each in group_of(labels, "routers").values())
        or any(re.match(r"traefik\.(tcp|udp)\.routers\.", label.lower()) for label in labels)
    )


def _is_traefiks_own(router: Settings, labels: Labels) -> bool:
    """Whether a router is for Traefik's dashboard, or redirects to HTTPS for it or for all names."""
    if router.get("service", "").endswith("@internal"):
        return True
    rule, own = router.get("rule", ""), group_of(labels, "middlewares")
    twins = (each for each in group_of(labels, "routers").values() if each.get("rule") == rule)
    if not _is_secure(router) and any(each.get("service", "").endswith("@internal") for each in twins):
        return True
    redirects = any(is_https_redirect(own.get(_own_name(name), {})) for name in words(router.get("middlewares", "")))
    return redirects and rule.lower().startswith("hostregexp") and not _has_tls(router)


def read_routers(labels: Labels, definitions: Definitions | None) -> list[Router]:
    """Return all routers. Without `definitions`, borrowed middlewares are left out. Raises InvalidArgument."""
    try:
        if not wants_traefik(labels):
            raise HTTPS_TRAEFIK.refusal("it needs traefik.enable=true and a router that isn't Traefik's own")
        for label in labels:
            is_known = re.match(r"traefik\.http\.(routers|services|middlewares)\.", label.lower())
            rest = label.lower().removeprefix(PREFIX)
            if rest != label.lower() and not is_known and not re.match(_NOT_ABOUT_ROUTES, rest):
                raise InvalidLabel.of_service(label, "Shoal doesn't implement it")
        return _RouterReader(labels, definitions).read()
    except InvalidLabel as error:
        advice = f"change that, or use {HTTPS} instead, or set {HTTPS_TRAEFIK}=false to give the service no route"
        raise type(error)(f"{error.message}; {advice}", error.label, error.brief) from None


class _RouterReader:
    def __init__(self, labels: Labels, definitions: Definitions | None) -> None:
        self._labels, self._definitions = labels, definitions
        self._routers, self._own = group_of(labels, "routers"), group_of(labels, "middlewares")
        self._enables_tls = any(map(_has_tls, self._routers.values()))

    def read(self) -> list[Router]:
        routers = [self._with_addresses(name, settings) for name, settings in self._routers.items()]
        secured = {address for each in routers if each.is_secure for address in each.addresses}
        routers = [each if each.left_out else self._with_options(each, secured) for each in routers]
        if all(each.left_out for each in routers):
            raise _refusal(
                routers[0].name, "middlewares", "it only redirects to HTTPS, where the service has no router"
            )
        return routers

    def _with_addresses(self, name: str, settings: Settings) -> Router:
        if _is_traefiks_own(settings, self._labels):
            return Router(name=name, left_out="it is Traefik's own")
        for key, value in settings.items():
            if not re.fullmatch(_ROUTER_KEYS, key) and (key, value) != ("tls.options", "default"):
                raise _refusal(name, key, "Shoal doesn't implement it")
        entry_points = items_of(settings.get("entrypoints", "web").lower())
        for each in entry_points:
            if each not in (*PLAIN_ENTRY_POINTS, *SECURE_ENTRY_POINTS):
                text = f"{each!r} may not be meant for the public; Shoal knows web, http, websecure and https"
                raise _refusal(name, "entrypoints", text)
        # TLS may also be a default of the entry point, but then no router would need the label
        lacks_tls = self._enables_tls and not _has_tls(settings)
        is_plain = not _is_secure(settings) or (lacks_tls and any(each in PLAIN_ENTRY_POINTS for each in entry_points))
        names = [_own_name(each) for each in words(settings.get("middlewares", ""))]
        may_guard = _is_secure(settings) and len(names) > 1
        if is_plain and not may_guard and any(is_https_redirect(self._own.get(each, {})) for each in names):
            return Router(name=name, left_out=_REDIRECTS)
        try:
            return Router(name=name, addresses=parse_rule(settings.get("rule", "")), is_secure=not is_plain)
        except InvalidArgument as error:
            raise _refusal(name, "rule", error.message) from None

    def _with_options(self, router: Router, secured: set[Address]) -> Router:
        name, settings = router.name, self._routers[router.name]
        if not router.is_secure and secured.issuperset(router.addresses):
            return Router(name=name, left_out="port 80 redirects to its secure twin")
        used = list(self._middlewares(name))
        borrowed = tuple(each for each, _ in used if each not in self._own)
        redirects = any(is_https_redirect(each) or "headers.sslredirect" in each for _, each in used)
        # If its entry point has TLS by default, it guards a part of a secure router's requests.
        is_inside = all(route_for(each, secured) for each in router.addresses) and _is_secure(settings)
        if not router.is_secure and not is_inside and (redirects or (borrowed and secured)):
            # A borrowed middleware must not decide whether there is a route, so it has to be the usual redirect.
            if self._definitions is not None and not redirects:
                raise _refusal(name, "middlewares", "it has no TLS and no redirect: give it the entry point websecure")
            return Router(name=name, borrowed=borrowed, left_out=_REDIRECTS)
        options = RouteOptions()
        for each, middleware in used:
            try:
                options = with_middleware(options, middleware, f"{name!a} {each!a}") if middleware else options
            except (ValueError, InvalidArgument) as error:
                raise _refusal(name, "middlewares", f"middleware {each}: {error}") from None
        given = settings.get("priority", "")
        priority = whole_number(given) if re.fullmatch(r"-?[0-9]{1,18}", given) else 0
        options = replace(self._with_balancer(name, options), priority=priority or len(settings["rule"]))
        return replace(router, options=options, borrowed=borrowed, has_priority=bool(priority))

    def _middlewares(self, router: str) -> Iterator[tuple[str, Settings]]:
        """Yield those of a router in order. A chain is empty, and followed by its members."""
        pending = list(words(self._routers[router].get("middlewares", "")))
        for _ in range(MAX_MIDDLEWARES):
            if not pending:
                return
            reference = pending.pop(0)
            middleware = self._definition(router, reference)
            is_chain = middleware.keys() == {"chain.middlewares"}
            pending[:0] = words(middleware["chain.middlewares"]) if is_chain else ()
            yield _own_name(reference), {} if is_chain else middleware
        raise _refusal(router, "middlewares", "it has too many middlewares, or a chain that contains itself")

    def _definition(self, router: str, reference: str) -> Settings:
        name = _own_name(reference)
        if "@" in name:
            text = f"middleware {reference} is in Traefik's own configuration: define it by labels of any service"
            raise _refusal(router, "middlewares", text)
        if name in self._own or self._definitions is None:
            return self._own.get(name, {})
        if name not in self._definitions:
            text = f"middleware {reference} isn't defined by any service, so its effect is unknown"
            raise UndefinedMiddleware.of_service(f"traefik.http.routers.{router}.middlewares", text)
        if len(self._definitions[name]) > 1:
            raise _refusal(router, "middlewares", f"middleware {reference} is defined differently by several services")
        return self._definitions[name][0]

    def _with_balancer(self, router: str, options: RouteOptions) -> RouteOptions:
        reference, services = self._routers[router].get("service", ""), group_of(self._labels, "services")
        if not reference and not services:
            return options
        name = _own_name(reference) or next(iter(services))
        if name not in services or (not reference and len(services) > 1):
            raise _refusal(router, "service", "it must name one of this service's traefik.http.services")
        settings = {key.removeprefix("loadbalancer."): value for key, value in services[name].items()}
        try:
            port = parse_port(settings.pop(key)) if (key := "server.port") in settings else 0
            protocol = choice("http", "https", "h2c")(settings.pop(key := "server.scheme", "http").lower())
            key = "sticky"
            steps = (*options.steps, *sticky_cookie(settings))
            for key, value in settings.items():
                if not key.startswith(_BALANCER_PREFIXES) and not (key == "passhostheader" and value.lower() in _TRUE):
                    raise ValueError("Shoal doesn't implement it")
        except (ValueError, InvalidArgument) as error:
            raise InvalidLabel.of_service(f"traefik.http.services.{name}.loadbalancer.{key}", str(error)) from None
        return replace(options, port=port, protocol=protocol, steps=steps)


def routes_by_address(routers: list[Router]) -> dict[Address, RouteOptions]:
    """Give each address the options of the router that Traefik would choose for it. Raises InvalidArgument."""
    claims = [(address, is_text, each) for each in routers for address, is_text in each.addresses.items()]
    routes: dict[Address, RouteOptions] = {}
    for address, is_text, router in sorted(claims, key=lambda claim: _rank(claim[2]), reverse=True):
        covering = [each for wider, as_text, each in claims if covers(wider, as_text, address)]
        first = max(covering, key=_rank)
        for other in (each for each in covering if address in each.addresses):
            is_tied = _rank(other) == _rank(router) and other.options != router.options
            # /a and /a/ become one route
            is_merged = (
                other.addresses[address] != is_text and other.options.restrictions != router.options.restrictions
            )
            if is_tied or is_merged:
                text = f"another router sends {address} to another port, or through other middlewares"
                raise _refusal(router.name, "rule", text)
        # a router that comes first only because its rule is longer takes over only if it keeps more people out
        has_priority = (first.has_priority or router.has_priority) and first.is_secure == router.is_secure
        is_meant = has_priority or first.options.restrictions - router.options.restrictions
        routes.setdefault(address, replace((first if is_meant else router).options, is_text_prefix=is_text))
    for address, options in list(routes.items()):
        # PathPrefix(`/a/`) doesn't match /a, but its route would
        wider = [each for other, as_text, each in claims if other != address and covers(other, as_text, address)]
        if wider and not options.is_text_prefix and not address.path.endswith(EXACT):
            outer = max(wider, key=_rank).options
            if outer.restrictions - options.restrictions:
                routes.setdefault(replace(address, path=address.path + EXACT), outer)
    return routes


def _rank(router: Router) -> tuple[bool, int]:
    return router.is_secure, router.options.priority or 0


def _is_secure(router: Settings) -> bool:
    return any(each in SECURE_ENTRY_POINTS for each in items_of(router.get("entrypoints", "https").lower()))


def _has_tls(router: Settings) -> bool:
    return router.get("tls", "").lower() in _TRUE or any(key.startswith("tls.") for key in router)


def _own_name(reference: str) -> str:
    return reference.lower().removesuffix("@docker").removesuffix("@swarm")


def _refusal(router: str, key: str, text: str) -> InvalidArgument:
    return InvalidLabel.of_service(f"traefik.http.routers.{router}.{key}", text)
