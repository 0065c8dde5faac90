"""What one process of HAProxy must have for a state of the gateway: entries of maps, servers, certificates. Pure.

Everything here becomes a command or a line of a file. Managers have validated it, but a node checks each word again:
`is_safe` is the only way in.

HAProxy can't add backends while it runs, so it starts with spare ones. Each route gets a slot: the backend `rN` for
requests, and `rNu` for websockets. No slot of a process is used twice, so neither a waiting request nor a counter can
pass to another route.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_network

from shoal.model.base import Struct
from shoal.model.routes import FULL_WEIGHT, GatewayState, HttpRoute, RouteTarget

ROUTES_MAP, TRUSTED_MAP, CHALLENGES_MAP = "routes.map", "trusted.map", "challenges.map"
CLIENTS_MAP, LOGINS_MAP, NOTES_MAP = "clients.map", "logins.map", "notes.map"
IGNORED_MAP = "ignored.map"
# the keys of ROUTES_MAP by their lower case, for `spellings.py`
LOWER_CASE_MAP = "lowercase.map"
# the entries of these decide who gets in, or is counted
GUARDING_MAPS = (TRUSTED_MAP, CHALLENGES_MAP, CLIENTS_MAP, LOGINS_MAP, IGNORED_MAP, LOWER_CASE_MAP)
MAPS = (*GUARDING_MAPS, ROUTES_MAP, NOTES_MAP)
CERTIFICATE_DIRECTORY = "certificates"
DEFAULT_CERTIFICATE = f"{CERTIFICATE_DIRECTORY}/default.pem"
WEBSOCKETS = "u"
# an address of the sandbox, by which its rules know them
WEBSOCKET_SOURCE = "169.254.1.2"
FEWEST_SLOTS = 64
PRESENT = "1"
# the flag of a route with ignored paths, and the stick table that counts its other requests
HAS_IGNORED, COUNTED_TABLE = "I", "counted"
# the flag of a route whose requests may be meant for a guarded route of another service
BESIDE_GUARD = "G"

_HOST = re.compile(r"(\*\.)?[a-z0-9][a-z0-9.-]{0,252}")
_PATH = re.compile(r"(/[A-Za-z0-9._~-]+)*")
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
    """The slots of a process: how many it has, how many it has given out, and those of today's routes.

    A key is the id of a service with the address of a route.
    """

    count: int
    used: int = 0
    by_key: dict[str, int] = {}


class Server(Struct):
    """A server of a backend. Its name is the task's id with the port, so its address never changes."""

    address: str
    weight: int
    is_enabled: bool = True


class Layout(Struct):
    """`servers` by `BACKEND/NAME`. `certificates` by host; `NOTES_MAP` has the digest of each."""

    maps: dict[str, dict[str, str]] = {}
    servers: dict[str, Server] = {}
    certificates: dict[str, str] = {}


def is_safe(route: HttpRoute) -> bool:
    """Whether no part of a route can be taken for anything but a word."""
    words = (route.service_id, route.service_name, *(route.logins or ()), *(each.task_id for each in route.targets))
    return bool(
        _HOST.fullmatch(route.host)
        and _PATH.fullmatch(route.path)
        and all(map(_WORD.fullmatch, words))
        and all(map(_WHOLE_PATH.fullmatch, route.ignored_paths))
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


def new_slots(route_count: int) -> Slots:
    """Return the slots of a new process, with room for as many routes again."""
    return Slots(count=max(FEWEST_SLOTS, 2 * route_count))


def assigned(slots: Slots, keys: Collection[str]) -> Slots:
    """Return slots with these keys and no others. Keys for which there is no room are left out."""
    by_key = {key: slots.by_key[key] for key in keys if key in slots.by_key}
    fresh = dict(zip((key for key in keys if key not in by_key), range(slots.used, slots.count), strict=False))
    return Slots(count=slots.count, used=slots.used + len(fresh), by_key=by_key | fresh)


def backend_of(slot: int) -> str:
    return f"r{slot}"


def lay_out(state: GatewayState, slots: Slots) -> Layout:
    """Return the layout for those of the routes that have slots. Only safe ones may have got any."""
    maps: dict[str, dict[str, str]] = {name: {} for name in MAPS}
    servers: dict[str, Server] = {}
    shared_hosts = _hosts_shared_with_guards(state.routes.values())
    for route in state.routes.values():
        if (slot := slots.by_key.get(key_of(route))) is None:
            continue
        backend = backend_of(slot)
        flags = "R" * (route.allowed is not None) + "A" * (route.logins is not None) + "L" * route.is_logged
        if route.host in shared_hosts:
            flags += BESIDE_GUARD
            key = f"{route.address}/"
            if _is_guarded(route) or key.lower() not in maps[LOWER_CASE_MAP]:
                maps[LOWER_CASE_MAP][key.lower()] = key
        if route.ignored_paths:
            flags += HAS_IGNORED + "Z" * route.is_asleep
            maps[IGNORED_MAP].update((f"{backend}:{path}", PRESENT) for path in route.ignored_paths)
        value = (backend, flags or "-", str(route.wait_ms), route.service_id, route.service_name)
        maps[ROUTES_MAP][f"{route.address}/"] = ":".join(value)
        for subnet in route.allowed or ():
            maps[CLIENTS_MAP].update((f"{backend}:{prefix}", PRESENT) for prefix in _prefixes(subnet))
        maps[LOGINS_MAP].update((f"{backend}:{login.upper()}", PRESENT) for login in route.logins or ())
        for target in route.targets:
            server = Server(address=f"{target.address}:{target.port}", weight=target.weight)
            name = f"{target.task_id}.{target.port}"
            servers[f"{backend}/{name}"] = servers[f"{backend}{WEBSOCKETS}/{name}"] = server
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


def _is_guarded(route: HttpRoute) -> bool:
    return route.allowed is not None or route.logins is not None


def _hosts_shared_with_guards(routes: Collection[HttpRoute]) -> set[str]:
    """Return the hosts and wildcards at which the path decides between a guarded service and another."""
    by_host: dict[str, list[HttpRoute]] = {}
    for route in routes:
        by_host.setdefault(route.host, []).append(route)
    shared: set[str] = set()
    for host, own in by_host.items():
        has_root = any(not each.path for each in own)
        reachable = own if has_root else own + by_host.get(f"*.{host.partition('.')[2]}", [])
        if any(map(_is_guarded, reachable)) and len({each.service_id for each in reachable}) > 1:
            shared.update(each.host for each in reachable)
    return shared


def is_bundle(text: str) -> bool:
    """Whether a text is nothing but blocks of PEM. An empty line would end a command's payload."""
    return _BUNDLE.fullmatch(text) is not None


def digest_of(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:24]


def certificate_file(host: str) -> str:
    return f"{CERTIFICATE_DIRECTORY}/{digest_of(host)}.pem"


def _prefixes(subnet: str) -> Iterator[str]:
    """Yield what the addresses of a subnet begin with in hexadecimal, after their length.

    A map of subnets can't have a second key for the route, but a map of prefixes can.
    """
    network = ip_network(subnet)
    digits = -(-network.prefixlen // 4)
    for part in network.subnets(new_prefix=4 * digits):
        text = part.network_address.packed.hex().upper()
        yield f"{len(text)}:{text[:digits]}"


def is_for_websockets(server_name: str) -> bool:
    return server_name.partition("/")[0].endswith(WEBSOCKETS)


def server_words(name: str, server: Server) -> str:
    """Return what follows a server's name, both in the configuration and in the command that adds it."""
    return (
        f"{server.address} weight {server.weight} {_WEBSOCKET_OPTIONS if is_for_websockets(name) else _REQUEST_OPTIONS}"
    )


def render_backends(layout: Layout, slots: Slots) -> str:
    """Return the backends of the configuration. Those of routes that have gone are left out."""
    lines: dict[str, list[str]] = {
        backend_of(slot) + suffix: []
        for slot in (*slots.by_key.values(), *range(slots.used, slots.count))
        for suffix in ("", WEBSOCKETS)
    }
    for name, server in layout.servers.items():
        backend, _, own_name = name.partition("/")
        lines[backend].append(f"  server {own_name} {server_words(name, server)}\n")
    return "".join(f"backend {backend} from route\n{''.join(servers)}" for backend, servers in lines.items())


def render_map(entries: Mapping[str, str]) -> str:
    return "".join(f"{key} {value}\n" for key, value in entries.items())


def render_certificate_list(hosts: Collection[str]) -> str:
    """Return the list of certificates. The first is for names that have none."""
    return f"{DEFAULT_CERTIFICATE}\n" + "".join(f"{certificate_file(host)} {host}\n" for host in hosts)
