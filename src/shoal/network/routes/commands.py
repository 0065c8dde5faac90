"""Builds the socket commands that turn one layout into another, and parses HAProxy's replies. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.model.base import Struct, replace
from shoal.network.routes.configuration import CERTIFICATE_LIST
from shoal.network.routes.layout import (
    GUARDING_MAPS,
    ROUTES_MAP,
    Layout,
    Server,
    certificate_file,
    is_for_websockets,
    server_arguments,
)

# of `show servers state`
_BACKEND, _NAME, _ADDRESS, _ADMINISTRATIVE_STATE, _WEIGHT, _PORT = 1, 3, 4, 6, 7, 18
_OPERATIONAL_STATE, _CHECK_STATUS = 5, 10
_NOT_CHECKED = ("0", "1")


class Command(Struct):
    """The socket has no status codes: a command has succeeded if the reply contains `success`, or both are empty."""

    text: str
    success: str = ""
    payload: str = ""

    def has_succeeded(self, reply: str) -> bool:
        return self.success in reply if self.success else not reply


def commands_between(actual: Layout, wanted: Layout) -> Iterator[Command]:
    """Yield the commands for servers and routes, in an order that loses no request and lets nobody in by mistake.

    Old servers are disabled before new ones are enabled: requests wait in between, so none goes to an old release
    after one has gone to the new.
    """
    for name in GUARDING_MAPS:
        yield from set_entries(name, actual.maps[name], wanted.maps[name])
    # Longer routes come first and go last, or a shorter one would get their requests without their guards.
    routes, present = wanted.maps[ROUTES_MAP], actual.maps[ROUTES_MAP]
    added = {key: routes[key] for key in sorted(routes.keys() - present.keys(), reverse=True)}
    yield from set_entries(ROUTES_MAP, present, added)
    yield from remove_entries(ROUTES_MAP, dict(sorted(present.items())), routes)
    changed = {name: server for name, server in wanted.servers.items() if actual.servers.get(name) != server}
    for name, server in changed.items():
        if name not in actual.servers:
            yield from _addition(name, server)
    # Requests for websockets wait while the other backend has no server. So their own gets servers first, and loses
    # them last.
    gone = [name for name, server in actual.servers.items() if server.is_enabled and name not in wanted.servers]
    for name in sorted(gone, key=is_for_websockets):
        yield Command(text=f"disable server {name}")
    for name in sorted(changed, key=is_for_websockets, reverse=True):
        if name in actual.servers and not actual.servers[name].is_enabled:
            yield Command(text=f"enable server {name}")
        yield Command(text=f"set server {name} weight {changed[name].weight}")
    yield from set_entries(ROUTES_MAP, present | added, routes)
    for name in GUARDING_MAPS:
        yield from remove_entries(name, actual.maps[name], wanted.maps[name])


def _addition(name: str, server: Server) -> Iterator[Command]:
    """Yield the commands that add a server with weight 0, marked as down until it accepts a connection."""
    yield Command(text=f"add server {name} {server_arguments(name, replace(server, weight=0))}", success="New server")
    yield Command(text=f"enable server {name}")
    if not is_for_websockets(name):
        yield Command(text=f"set server {name} health down")
        yield Command(text=f"enable health {name}")


def set_entries(name: str, actual: Mapping[str, str], wanted: Mapping[str, str]) -> Iterator[Command]:
    for key, value in wanted.items():
        if actual.get(key) != value:
            yield Command(text=f"{'set' if key in actual else 'add'} map {name} {key} {value}")


def remove_entries(name: str, actual: Mapping[str, str], wanted: Mapping[str, str]) -> Iterator[Command]:
    return (Command(text=f"del map {name} {key}") for key in actual if key not in wanted)


def deletion_of(server_name: str) -> Command:
    """Return the command that deletes a disabled server. It is refused while that has connections."""
    return Command(text=f"del server {server_name}", success="deleted")


def certificate_commands(host: str, bundle: str, *, is_listed: bool) -> Iterator[Command]:
    """Yield the commands that add or replace the certificate of a host."""
    file = certificate_file(host)
    if not is_listed:
        # it may exist, if a daemon died before it could list it
        yield Command(text=f"new ssl cert {file}", success=file)
    yield Command(text=f"set ssl cert {file}", success="Transaction", payload=bundle)
    yield Command(text=f"commit ssl cert {file}", success="Success")
    if not is_listed:
        yield Command(text=f"add ssl crt-list {CERTIFICATE_LIST}", success="Success", payload=f"{file} {host}\n")


def certificate_removal(host: str) -> Iterator[Command]:
    file = certificate_file(host)
    yield Command(text=f"del ssl crt-list {CERTIFICATE_LIST} {file}", success="deleted")
    yield Command(text=f"del ssl cert {file}", success="deleted")


def parse_map(reply: str) -> dict[str, str]:
    """Parse the reply to `show map`."""
    return {words[1]: words[2] for words in map(str.split, reply.splitlines())}


def parse_servers(reply: str) -> dict[str, Server]:
    """Parse the reply to `show servers state`."""
    return {
        f"{words[_BACKEND]}/{words[_NAME]}": Server(
            address=f"{words[_ADDRESS]}:{words[_PORT]}",
            weight=int(words[_WEIGHT]),
            is_enabled=words[_ADMINISTRATIVE_STATE] == "0",
        )
        for words in map(str.split, reply.splitlines()[2:])
    }


def parse_unchecked(reply: str) -> list[str]:
    """Return the enabled servers that are down without ever having been checked, from `show servers state`."""
    return [
        f"{words[_BACKEND]}/{words[_NAME]}"
        for words in map(str.split, reply.splitlines()[2:])
        if words[_OPERATIONAL_STATE] == words[_ADMINISTRATIVE_STATE] == "0" and words[_CHECK_STATUS] in _NOT_CHECKED
    ]


def parse_listed_hosts(reply: str) -> set[str]:
    """Parse the reply to `show ssl crt-list`."""
    return {words[1] for words in map(str.split, reply.splitlines()[1:]) if len(words) > 1}
