"""What one process of HAProxy must have for a state of the gateway: entries of maps, servers, certificates. Pure.

Everything here becomes a command or a line of a file. Managers have validated it, but a node checks each word again:
`is_safe` is the only way in.

HAProxy can't add backends while it runs, so it starts with spare ones. Each route gets a slot: the backend `rN` for
requests, and `rNu` for websockets. No slot of a process is used twice, so neither a waiting request nor a counter can
pass to another route.

Filters belong to a backend, and slow down all its requests. So a route that needs one gets a second slot, from a
smaller pool: `zN` compresses, `bN` counts bodies of unknown length, and `bzN` does both.

A route's flags are `LETTERS.GUARD.STEPS`: the digest of its guards, the key of its steps, and these letters:

    R  allow list    A  login         G  beside a guarded route    L  logged        I  ignored paths
    Z  asleep        S  has steps     B  limits bodies             C  compresses    H  HSTS
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_network

from shoal.model.base import Struct, replace
from shoal.model.route_steps import BodyLimit, Guard
from shoal.model.routes import EXACT, FULL_WEIGHT, GatewayState, HttpRoute, RouteTarget
from shoal.network.routes.steps import digest_of, encode, escaped

ROUTES_MAP, TRUSTED_MAP, CHALLENGES_MAP = "routes.map", "trusted.map", "challenges.map"
CLIENTS_MAP, LOGINS_MAP, NOTES_MAP = "clients.map", "logins.map", "notes.map"
IGNORED_MAP, OPTIONS_MAP = "ignored.map", "options.map"
# the keys of ROUTES_MAP by their lower case, for `spellings.lua`
LOWER_CASE_MAP = "lowercase.map"
# the entries of these decide who gets in, or is counted
GUARDING_MAPS = (TRUSTED_MAP, CHALLENGES_MAP, CLIENTS_MAP, LOGINS_MAP, IGNORED_MAP, LOWER_CASE_MAP, OPTIONS_MAP)
MAPS = (*GUARDING_MAPS, ROUTES_MAP, NOTES_MAP)
CERTIFICATE_DIRECTORY = "certificates"
DEFAULT_CERTIFICATE = f"{CERTIFICATE_DIRECTORY}/default.pem"
WEBSOCKETS = "u"
# an address of the sandbox, by which its rules know them
WEBSOCKET_SOURCE = "169.254.1.2"
FEWEST_SLOTS, FEWEST_FILTER_SLOTS = 64, 16
PRESENT = "1"
# the flag of a route with ignored paths, and the stick table that counts its other requests
HAS_IGNORED, COUNTED_TABLE = "I", "counted"
# not text/event-stream, whose events must not wait for the compressor
_COMPRESSED_TYPES = (
    "text/html text/plain text/css text/javascript text/xml text/csv text/markdown image/svg+xml application/json "
    "application/javascript application/xml application/xhtml+xml application/rss+xml application/atom+xml "
    "application/ld+json application/manifest+json application/wasm"
)
_COMPRESS = f"  filter compression\n  compression algo gzip\n  compression type {_COMPRESSED_TYPES}\n"
_COUNT = r"""  filter lua.count_body
  http-error status 400 content-type text/plain string "The request is too large or malformed.\n"
  http-after-response set-status 413 if { var(txn.is_too_large) -m found }
"""
FILTERS = {"z": _COMPRESS, "b": _COUNT, "bz": _COUNT + _COMPRESS}
_STICKY_RULE = "  use-server %[var(txn.server)] if { var(txn.server) -m found }\n"
# Options of a server for requests, and of one for websockets. No authority vouches for the address of a task.
# With a `port` of its own, a check only connects, without a handshake.
_TLS = " ssl verify none sni var(txn.host)"
_PROTOCOLS = {"http": ("", ""), "h2c": (" proto h2", ""), "https": (f"{_TLS} alpn h2,http/1.1 port {{port}}", _TLS)}

_HOST = re.compile(r"(\*\.)?[a-z0-9][a-z0-9.-]{0,252}")
_PATH = re.compile(r"(/[A-Za-z0-9._~-]+)*(/?\$)?")
_WHOLE_PATH = re.compile(r"/[A-Za-z0-9._~/-]{0,200}")
_WORD = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")
_THUMBPRINT = re.compile(r"[A-Za-z0-9_-]{0,128}")
_ADDRESS = re.compile(r"[0-9]{1,3}(\.[0-9]{1,3}){3}")
_BUNDLE = re.compile(r"(-----BEGIN [A-Z ]+-----\n([A-Za-z0-9+/=]+\n)+-----END [A-Z ]+-----\n)+")
# A task gets requests once it has accepted a connection, and is not checked again: the swarm judges its health. Idle
# connections are closed before any usual server would do so, which could cross with the next request: each purge closes
# about half of them. HAProxy 2.6 keeps none for a server that is added while it runs, unless `pool-max-conn` is given.
_REQUEST_OPTIONS = "check inter 24d downinter 25ms fastinter 25ms rise 1 fall 2 pool-max-conn -1 pool-purge-delay 100ms"
_WEBSOCKET_OPTIONS = f"source {WEBSOCKET_SOURCE} pool-max-conn 0"


class Slots(Struct):
    """The slots of a process: how many it has, how many it has ever assigned, and those of the current routes.

    A key is the id of a service with the address of a route. `filters`: the second pool, which has no further one.
    """

    count: int
    used: int = 0
    by_key: dict[str, int] = {}
    filters: Slots | None = None


class Server(Struct):
    """A server of a backend. Its name is the task's id with the port and protocol, so these never change."""

    address: str
    weight: int
    is_enabled: bool = True


class Layout(Struct):
    """`servers` by `BACKEND/NAME`. `certificates` by host; `NOTES_MAP` has the digest of each."""

    maps: dict[str, dict[str, str]] = {}
    servers: dict[str, Server] = {}
    certificates: dict[str, str] = {}


def is_safe(route: HttpRoute) -> bool:
    """Whether no part of a route could inject a command or a directive."""
    try:
        encode(route.steps)
        escaped(route.hsts)
    except ValueError:
        return False
    words = (route.service_id, route.service_name, *(route.logins or ()), *(each.task_id for each in route.targets))
    return bool(
        _HOST.fullmatch(route.host)
        and _PATH.fullmatch(route.path)
        and all(map(_WORD.fullmatch, words))
        and all(map(_WHOLE_PATH.fullmatch, route.ignored_paths))
        and all(each.protocol in _PROTOCOLS for each in route.targets)
        and all(map(_is_target, route.targets))
        and all(map(_is_subnet, route.allowed or ()))
    )


def _is_target(target: RouteTarget) -> bool:
    return bool(_ADDRESS.fullmatch(target.address)) and 0 < target.port < 1 << 16 and 0 <= target.weight <= FULL_WEIGHT


def _is_subnet(text: str) -> bool:
    try:
        return "%" not in text and str(ip_network(text)) == text
    except ValueError:
        return False


def key_of(route: HttpRoute) -> str:
    return f"{route.service_id} {route.address}"


def filtered_keys(state: GatewayState) -> set[str]:
    return {key_of(route) for route in state.routes.values() if route.compresses or _limits_body(route)}


def _limits_body(route: HttpRoute) -> bool:
    return any(isinstance(step, BodyLimit) for step in route.steps)


def new_slots(route_count: int, filtered_count: int = 0) -> Slots:
    """Return the slots of a new process: twice as many as it needs now."""
    filters = Slots(count=max(FEWEST_FILTER_SLOTS, 2 * filtered_count))
    return Slots(count=max(FEWEST_SLOTS, 2 * route_count), filters=filters)


def assigned(slots: Slots, keys: Collection[str], filtered: Collection[str] = ()) -> Slots:
    """Return slots with these keys and no others. Keys for which no slot is left are left out."""
    by_key = {key: slots.by_key[key] for key in keys if key in slots.by_key}
    fresh = dict(zip((key for key in keys if key not in by_key), range(slots.used, slots.count), strict=False))
    if (filters := slots.filters) is not None:
        # a route keeps its second slot, since requests may be waiting there
        filters = assigned(filters, [key for key in keys if key in filtered or key in filters.by_key])
    return replace(slots, used=slots.used + len(fresh), by_key=by_key | fresh, filters=filters)


def has_slots_for(slots: Slots, keys: Collection[str], filtered: Collection[str]) -> bool:
    after = assigned(slots, keys, filtered)
    with_filters = after.filters.by_key if after.filters is not None else {}
    return all(key in after.by_key and (key not in filtered or key in with_filters) for key in keys)


def backend_of(slot: int) -> str:
    return f"r{slot}"


def lay_out(state: GatewayState, slots: Slots) -> Layout:
    """Return the layout for the routes that have slots, which must have passed `is_safe`."""
    maps: dict[str, dict[str, str]] = {name: {} for name in MAPS}
    servers: dict[str, Server] = {}
    shared_hosts = _hosts_shared_with_guards(state.routes.values())
    for route in state.routes.values():
        if (slot := slots.by_key.get(key_of(route))) is None:
            continue
        backend = backend_of(slot)
        key, is_shared = _map_key(route), route.host in shared_hosts
        if is_shared and (_guard_of(route) or key.lower() not in maps[LOWER_CASE_MAP]):
            maps[LOWER_CASE_MAP][key.lower()] = key
        maps[IGNORED_MAP].update((f"{backend}:{path}", PRESENT) for path in route.ignored_paths)
        value = (backend, _flags(route, is_shared), str(route.wait_ms), route.service_id, route.service_name)
        maps[ROUTES_MAP][key] = ":".join(value)
        second = slots.filters.by_key.get(key_of(route)) if slots.filters is not None else None
        filters = {f"{backend}:{kind}": f"{kind}{second}" for kind in FILTERS if second is not None}
        maps[OPTIONS_MAP] |= filters | (encode(route.steps)[1] if route.steps else {})
        if route.hsts:
            maps[OPTIONS_MAP][f"{backend}:hsts"] = escaped(route.hsts)
        for subnet in route.allowed or ():
            maps[CLIENTS_MAP].update((f"{backend}:{prefix}", PRESENT) for prefix in _prefixes(subnet))
        maps[LOGINS_MAP].update((f"{backend}:{login.upper()}", PRESENT) for login in route.logins or ())
        for target in route.targets:
            server = Server(address=f"{target.address}:{target.port}", weight=target.weight)
            name = f"{target.task_id}.{target.port}.{target.protocol}".removesuffix(".http")
            servers.update((f"{each}/{name}", server) for each in (backend, backend + WEBSOCKETS, *filters.values()))
    maps[TRUSTED_MAP] = dict.fromkeys(filter(_is_subnet, state.trusted_proxies), PRESENT)
    hosts = {key.partition("/")[0] for key in maps[ROUTES_MAP]}
    identities = {host: each for host, each in state.identities.items() if host in hosts}
    maps[CHALLENGES_MAP] = {
        host: each.thumbprint
        for host, each in identities.items()
        if each.thumbprint and _THUMBPRINT.fullmatch(each.thumbprint)
    }
    certificates = {host: each.bundle for host, each in identities.items() if each.bundle}
    maps[NOTES_MAP] = {host: digest_of(bundle) for host, bundle in certificates.items()}
    return Layout(maps=maps, servers=servers, certificates=certificates)


def _map_key(route: HttpRoute) -> str:
    """Return a prefix of what the route's requests are looked up as: host and path, followed by `/?`."""
    if route.path.endswith(EXACT):
        return f"{route.address.removesuffix(EXACT)}/?"
    return route.address if route.is_text_prefix and route.path else f"{route.address}/"


def address_of(map_key: str) -> str:
    return map_key.replace("/?", EXACT).removesuffix("/")


def _flags(route: HttpRoute, is_beside_guard: bool) -> str:
    letters = {
        "R": route.allowed is not None, "A": route.logins is not None, "L": route.is_logged, "G": is_beside_guard,
        HAS_IGNORED: route.ignored_paths, "Z": route.ignored_paths and route.is_asleep, "S": route.steps,
        "B": _limits_body(route), "C": route.compresses, "H": route.hsts,
    }  # fmt: skip
    flags = "".join(letter for letter, is_set in letters.items() if is_set) or "-"
    return f"{flags}.{_guard_of(route)}.{encode(route.steps)[0] if route.steps else ''}".rstrip(".")


def _guard_of(route: HttpRoute) -> str:
    """Return what routes have in common that belong to one service and admit the same requests; empty if open."""
    guards = (route.allowed, route.logins, [step for step in route.steps if isinstance(step, Guard)] or None)
    return digest_of(f"{route.service_id} {guards}") if any(each is not None for each in guards) else ""


def _hosts_shared_with_guards(routes: Collection[HttpRoute]) -> set[str]:
    """Return the hosts and wildcards at which the path decides which guards apply."""
    by_host: dict[str, list[HttpRoute]] = {}
    for route in routes:
        by_host.setdefault(route.host, []).append(route)
    shared: set[str] = set()
    for host, own in by_host.items():
        has_root = any(not each.path for each in own)
        reachable = own if has_root else own + by_host.get(f"*.{host.partition('.')[2]}", [])
        if len(set(map(_guard_of, reachable))) > 1:
            shared.update(each.host for each in reachable)
    return shared


def is_bundle(text: str) -> bool:
    """Whether a text is nothing but blocks of PEM. An empty line would end a command's payload."""
    return _BUNDLE.fullmatch(text) is not None


def certificate_file(host: str) -> str:
    return f"{CERTIFICATE_DIRECTORY}/{digest_of(host)}.pem"


def _prefixes(subnet: str) -> Iterator[str]:
    """Yield the hexadecimal prefixes that cover a subnet, each as `ADDRESS_LENGTH:PREFIX`.

    A map of subnets can't have a second key for the route, but a map of prefixes can.
    """
    network = ip_network(subnet)
    digits = -(-network.prefixlen // 4)
    for part in network.subnets(new_prefix=4 * digits):
        text = part.network_address.packed.hex().upper()
        yield f"{len(text)}:{text[:digits]}"


def is_for_websockets(server_name: str) -> bool:
    return server_name.partition("/")[0].endswith(WEBSOCKETS)


def server_arguments(name: str, server: Server) -> str:
    """Return what follows a server's name, both in the configuration and in the command that adds it."""
    for_requests, for_websockets = _PROTOCOLS.get(name.rpartition(".")[2], _PROTOCOLS["http"])
    options = _WEBSOCKET_OPTIONS + for_websockets if is_for_websockets(name) else _REQUEST_OPTIONS + for_requests
    return f"{server.address} weight {server.weight} {options.format(port=server.address.partition(':')[2])}"


def _usable(slots: Slots | None) -> tuple[int, ...]:
    return (*slots.by_key.values(), *range(slots.used, slots.count)) if slots is not None else ()


def render_backends(layout: Layout, slots: Slots) -> str:
    """Return the backends of the configuration. Those of routes that have gone are left out."""
    lines = {backend_of(slot) + suffix: [_STICKY_RULE] for slot in _usable(slots) for suffix in ("", WEBSOCKETS)}
    for kind, rules in FILTERS.items():
        lines |= {f"{kind}{slot}": [_STICKY_RULE, rules] for slot in _usable(slots.filters)}
    for name, server in layout.servers.items():
        backend, _, own_name = name.partition("/")
        lines[backend].append(f"  server {own_name} {server_arguments(name, server)}\n")
    return "".join(f"backend {backend} from route\n{''.join(servers)}" for backend, servers in lines.items())


def render_map(entries: Mapping[str, str]) -> str:
    return "".join(f"{key} {value}\n" for key, value in entries.items())


def render_certificate_list(hosts: Collection[str]) -> str:
    """Return the list of certificates. The first is for names that have none."""
    return f"{DEFAULT_CERTIFICATE}\n" + "".join(f"{certificate_file(host)} {host}\n" for host in hosts)
