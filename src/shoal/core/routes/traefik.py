"""Reads Traefik's common labels as routes.

Whatever could restrict access and isn't understood is refused by name: ignoring it could expose a service.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterable, Mapping

from shoal.core.routes.addresses import Address, parse_host, parse_path
from shoal.core.settings.service import HTTPS, HTTPS_TRAEFIK
from shoal.core.settings.values import items_of, subnets
from shoal.errors import InvalidArgument
from shoal.model.base import Struct

PREFIX = "traefik."
PLAIN_ENTRY_POINTS = ("web", "http")
SECURE_ENTRY_POINTS = ("websecure", "web-secure", "https")
MAX_RULE_LENGTH = 4096
MAX_ALTERNATIVES = 200
MAX_NESTING = 10
# what a label begins with after the name of its router or service; none of these keeps anybody out
_ROUTER_KEYS = ("rule", "entrypoints", "middlewares", "service", "priority", "rulesyntax", "tls", "tls.certresolver")
_ROUTER_PREFIXES = ("tls.domains[", "observability.")
_PORT = "loadbalancer.server.port"
_SERVICE_PREFIXES = ("loadbalancer.healthcheck.", "loadbalancer.responseforwarding.")
_SERVICE_DEFAULTS = {"loadbalancer.server.scheme": "http", "loadbalancer.passhostheader": "true"}
_NOT_ABOUT_ROUTES = ("enable", "docker.", "swarm.", "constraint-label", "tags")
_TRUE = ("true", "t", "1")
_TOKEN = re.compile(r'\s*(?:(&&|\|\||[(),])|`([^`]*)`|"([^"]*)"|(\w+))')
_NUMBER = re.compile(r"[0-9]{1,5}")

# by name, each with its settings by the rest of their labels, in lower case
Group = dict[str, dict[str, str]]


class _Router(Struct):
    name: str
    addresses: tuple[Address, ...]
    is_secure: bool
    settings: dict[str, str]


def wants_traefik(labels: Mapping[str, str]) -> bool:
    """Whether Traefik would route requests to a service with these labels."""
    lowered = {label.lower(): value for label, value in labels.items()}
    has_router = any(re.match(r"traefik\.(http|tcp|udp)\.routers\.", label) for label in lowered)
    return has_router and lowered.get("traefik.enable", "").lower() in _TRUE


def parse_port(text: str) -> int:
    if not _NUMBER.fullmatch(text) or not 0 < int(text) < 1 << 16:
        raise InvalidArgument(f"{text!r} is not a port from 1 to 65535")
    return int(text)


def read_routers(labels: Mapping[str, str]) -> tuple[dict[Address, int], tuple[str, ...] | None]:
    """Return the tasks' ports by address, and the subnets of the only clients. Raises InvalidArgument."""
    try:
        return _read(labels)
    except InvalidArgument as error:
        raise InvalidArgument(
            f"service label {error.message}; change that, or use {HTTPS} instead, or set {HTTPS_TRAEFIK}=false to give "
            "the service no route"
        ) from None


def _read(labels: Mapping[str, str]) -> tuple[dict[Address, int], tuple[str, ...] | None]:
    if not wants_traefik(labels):
        raise InvalidArgument(f"{HTTPS_TRAEFIK}: it needs traefik.enable=true and a router")
    groups = _groups(labels)
    ports: dict[Address, int] = {}
    allow_lists: dict[tuple[str, ...] | None, str] = {}
    for router in _serving_routers(groups):
        allow_lists[_allowed(router, groups["middlewares"])] = router.name
        port = _port(router, groups["services"])
        for address in router.addresses:
            if ports.setdefault(address, port) != port:
                raise InvalidArgument(f"{_label(router.name, 'rule')}: another router sends {address} to another port")
    if len(allow_lists) > 1:
        first, second, *_ = allow_lists.values()
        raise InvalidArgument(
            f"{_label(second, 'middlewares')}: its allow list differs from that of router {first}, "
            "and a service has one for all its routes"
        )
    return ports, next(iter(allow_lists))


def plain_addresses(labels: Mapping[str, str]) -> list[Address]:
    """Return the routes of valid labels that Traefik served only on its entry point without TLS."""
    routers = _serving_routers(_groups(labels))
    secured = _secured(routers)
    return list(dict.fromkeys(address for each in routers for address in each.addresses if address not in secured))


def _secured(routers: Iterable[_Router]) -> set[Address]:
    return {address for each in routers if each.is_secure for address in each.addresses}


def _serving_routers(groups: Mapping[str, Group]) -> list[_Router]:
    """Return the routers that become routes."""
    routers = [_router(name, settings) for name, settings in groups["routers"].items()]
    labels_enable_tls = any(map(_has_tls, routers))

    def only_redirects(router: _Router) -> bool:
        # TLS may also be a default of the entry point, but then no router would need the label
        entry_points = items_of(router.settings.get("entrypoints", "web").lower())
        lacks_tls = labels_enable_tls and not _has_tls(router)
        is_plain = not router.is_secure or (lacks_tls and any(each in PLAIN_ENTRY_POINTS for each in entry_points))
        names = items_of(router.settings.get("middlewares", ""))
        return is_plain and any(_is_redirect(groups["middlewares"].get(_own_name(name), {})) for name in names)

    serving = [each for each in routers if not only_redirects(each)]
    if not serving:
        raise InvalidArgument(
            f"{_label(routers[0].name, 'middlewares')}: it only redirects to HTTPS, where the service has no router"
        )
    secured = _secured(serving)
    # Port 80 only redirects, so a plain twin of a secure router gets no request, whatever its middlewares are.
    return [each for each in serving if each.is_secure or not secured.issuperset(each.addresses)]


def _has_tls(router: _Router) -> bool:
    return router.settings.get("tls", "").lower() in _TRUE or any(key.startswith("tls.") for key in router.settings)


def _is_redirect(middleware: Mapping[str, str]) -> bool:
    is_to_https = middleware.get("redirectscheme.scheme") == "https"
    return is_to_https and all(key.startswith("redirectscheme.") for key in middleware)


def _groups(labels: Mapping[str, str]) -> dict[str, Group]:
    groups: dict[str, Group] = {"routers": {}, "services": {}, "middlewares": {}}
    for label, value in labels.items():
        if not label.lower().startswith(PREFIX) or label.lower().removeprefix(PREFIX).startswith(_NOT_ABOUT_ROUTES):
            continue
        _, protocol, kind, name, key = (*label.lower().split(".", 4), "", "", "")[:5]
        if protocol != "http" or kind not in groups:
            raise InvalidArgument(f"{label}: Shoal doesn't implement it")
        groups[kind].setdefault(name, {})[key] = value
    return groups


def _label(router: str, key: str) -> str:
    return f"traefik.http.routers.{router}.{key}"


def _router(name: str, settings: dict[str, str]) -> _Router:
    for key in settings:
        if key not in _ROUTER_KEYS and not key.startswith(_ROUTER_PREFIXES):
            raise InvalidArgument(f"{_label(name, key)}: Shoal doesn't implement it")
    entry_points = items_of(settings["entrypoints"].lower()) if "entrypoints" in settings else SECURE_ENTRY_POINTS
    for each in entry_points:
        if each not in (*PLAIN_ENTRY_POINTS, *SECURE_ENTRY_POINTS):
            raise InvalidArgument(
                f"{_label(name, 'entrypoints')}: {each!r} may not be meant for the public; "
                "Shoal knows web, http, websecure and https"
            )
    try:
        addresses = parse_rule(settings.get("rule", ""))
    except InvalidArgument as error:
        raise InvalidArgument(f"{_label(name, 'rule')}: {error.message}") from None
    is_secure = any(each in SECURE_ENTRY_POINTS for each in entry_points)
    return _Router(name=name, addresses=addresses, is_secure=is_secure, settings=settings)


def _own_name(reference: str) -> str:
    return reference.lower().removesuffix("@docker").removesuffix("@swarm")


def _allowed(router: _Router, middlewares: Group) -> tuple[str, ...] | None:
    allowed = None
    label = _label(router.name, "middlewares")
    for name in filter(None, items_of(router.settings.get("middlewares", ""))):
        settings = middlewares.get(_own_name(name))
        if settings is None:
            raise InvalidArgument(f"{label}: middleware {name} isn't defined by this service, so its effect is unknown")
        if _is_redirect(settings):
            continue
        if allowed is not None or set(settings) not in ({"ipallowlist.sourcerange"}, {"ipwhitelist.sourcerange"}):
            raise InvalidArgument(f"{label}: Shoal doesn't implement middleware {name} ({', '.join(settings)})")
        try:
            allowed = tuple(sorted(subnets(*settings.values())))
        except ValueError as error:
            raise InvalidArgument(f"{label}: middleware {name}: {error}") from None
    return allowed


def _port(router: _Router, services: Group) -> int:
    reference = router.settings.get("service", "")
    if not reference and not services:
        return 0
    name = _own_name(reference) or next(iter(services))
    if name not in services or (not reference and len(services) > 1):
        raise InvalidArgument(
            f"{_label(router.name, 'service')}: it must name one of this service's traefik.http.services"
        )
    settings = services[name]
    for key, value in settings.items():
        if key != _PORT and not key.startswith(_SERVICE_PREFIXES) and _SERVICE_DEFAULTS.get(key) != value.lower():
            raise InvalidArgument(f"traefik.http.services.{name}.{key}: Shoal doesn't implement it")
    try:
        return parse_port(settings[_PORT]) if _PORT in settings else 0
    except InvalidArgument as error:
        raise InvalidArgument(f"traefik.http.services.{name}.{_PORT}: {error.message}") from None


def parse_rule(rule: str) -> tuple[Address, ...]:
    """Parse `Host` and `PathPrefix`, joined by `&&`, `||` and parentheses. Raises InvalidArgument."""
    reader = _RuleReader(rule)
    alternatives = reader.read_any(depth=0)
    reader.expect("")
    if not all(each.host for each in alternatives):
        raise InvalidArgument(f"{rule!r} matches requests for any name, and a route needs a Host")
    return tuple(dict.fromkeys(alternatives))


class _RuleReader:
    """Each method returns alternatives, whose host is empty as long as none has been named."""

    def __init__(self, rule: str) -> None:
        self._malformed = InvalidArgument(
            f"{rule[:200]!r} is not a rule that Shoal understands: use Host and PathPrefix"
        )
        # a quoted text begins with a backtick
        self._tokens: list[str] = []
        position = 0
        while position < len(rule.rstrip()):
            found = _TOKEN.match(rule, position) if len(rule) <= MAX_RULE_LENGTH else None
            if found is None:
                raise self._malformed
            self._tokens.append(found[1] or found[4] or f"`{found[2] or found[3] or ''}")
            position = found.end()
        self._tokens = ["", *reversed(self._tokens)]

    def expect(self, token: str) -> None:
        if not self._skip(token):
            raise self._malformed

    def _skip(self, token: str) -> bool:
        is_next = self._tokens[-1] == token
        if is_next and token:
            self._tokens.pop()
        return is_next

    def read_any(self, depth: int) -> list[Address]:
        alternatives = self._read_all(depth)
        while self._skip("||"):
            alternatives += self._read_all(depth)
        return alternatives

    def _read_all(self, depth: int) -> list[Address]:
        alternatives = self._read_one(depth)
        while self._skip("&&"):
            alternatives = self._combined(itertools.product(alternatives, self._read_one(depth)))
        return alternatives

    def _combined(self, pairs: Iterable[tuple[Address, Address]]) -> list[Address]:
        combined: list[Address] = []
        for one, other in pairs:
            if (one.host and other.host) or (one.path and other.path) or len(combined) >= MAX_ALTERNATIVES:
                raise self._malformed
            combined.append(Address(host=one.host or other.host, path=one.path or other.path))
        return combined

    def _read_one(self, depth: int) -> list[Address]:
        if depth < MAX_NESTING and self._skip("("):
            alternatives = self.read_any(depth + 1)
            self.expect(")")
            return alternatives
        if self._skip("Host"):
            return [Address(host=parse_host(each)) for each in self._read_arguments()]
        self.expect("PathPrefix")
        return [Address(host="", path=parse_path(each)) for each in self._read_arguments()]

    def _read_arguments(self) -> list[str]:
        self.expect("(")
        arguments: list[str] = []
        while not arguments or self._skip(","):
            if not self._tokens[-1].startswith("`"):
                raise self._malformed
            arguments.append(self._tokens.pop()[1:])
        self.expect(")")
        return arguments
