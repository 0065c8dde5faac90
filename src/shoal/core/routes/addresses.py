"""The syntax of host names, paths and subnets. They become commands to a proxy, so it is strict."""

from __future__ import annotations

import re
from collections.abc import Collection

from shoal.errors import InvalidArgument
from shoal.model.base import Struct

MAX_HOST_LENGTH = 253
MAX_PATH_LENGTH = 200
WILDCARD = "*."
# no public authority issues certificates below these
PRIVATE_SUFFIXES = ("test", "localhost", "local", "internal", "lan", "home", "corp", "example", "invalid", "arpa")
_PART = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_SEGMENT = re.compile(r"[A-Za-z0-9._~-]+")


class Address(Struct):
    """A host name in lower case, and a path that is empty or has no slash at its end."""

    host: str
    path: str = ""

    def __str__(self) -> str:
        return self.host + self.path


def parse_address(text: str) -> Address:
    """Parse `HOST[/PATH]`. Raises InvalidArgument."""
    if "://" in text:
        raise InvalidArgument(f"{text!r} is a URL: leave out the scheme, as in shop.example.com")
    host, slash, path = text.partition("/")
    return Address(host=parse_host(host), path=parse_path(slash + path))


def parse_host(text: str) -> str:
    """Return a host name in lower case. Raises InvalidArgument."""
    if not text.isascii():
        raise InvalidArgument(f"{text!r} has letters outside ASCII: write it in Punycode (xn--…)")
    if ":" in text:
        raise InvalidArgument(
            f"{text!r} has a port: routes are on port 443, and shoal.https.port names that of the tasks"
        )
    host = text.lower().removesuffix(".")
    parts = host.removeprefix(WILDCARD).split(".")
    if len(host) > MAX_HOST_LENGTH or not all(map(_PART.fullmatch, parts)):
        raise InvalidArgument(
            f"{text!r} is not a host name: use letters, digits, hyphens and dots, as in shop.example.com"
        )
    if parts[-1].isdecimal():
        raise InvalidArgument(f"{text!r} is an address: use a host name that points to it")
    return host


def parse_path(text: str) -> str:
    """Return a path without a slash at its end. Raises InvalidArgument."""
    path = text.removesuffix("/")
    first, *segments = path.split("/")
    if (
        first
        or len(path) > MAX_PATH_LENGTH
        or not all(_SEGMENT.fullmatch(each) and each.strip(".") for each in segments)
    ):
        raise InvalidArgument(
            f"{text!r} is not a valid path: use up to {MAX_PATH_LENGTH} letters, digits and . _ ~ - "
            "between slashes, as in /api/v1"
        )
    return path


def parse_port(text: str) -> int:
    if not re.fullmatch("[0-9]{1,5}", text) or not 0 < int(text) < 1 << 16:
        raise InvalidArgument(f"{text!r} is not a port from 1 to 65535")
    return int(text)


def covers(wider: Address, is_text_prefix: bool, address: Address) -> bool:
    """Whether a route matches the requests of another one."""
    prefix = wider.path if is_text_prefix else f"{wider.path}/"
    return wider == address or (wider.host == address.host and address.path.startswith(prefix))


def route_for(address: Address, routes: Collection[Address]) -> Address | None:
    """Return the route that gets the requests for an address."""
    for host in (address.host, WILDCARD + address.host.partition(".")[2]):
        if matching := [each for each in routes if covers(each, False, Address(host=host, path=address.path))]:
            return max(matching, key=lambda each: len(each.path))
    return None


def is_private(host: str) -> bool:
    return "." not in host or host.rpartition(".")[2] in PRIVATE_SUFFIXES


def is_covered(host: str, names: tuple[str, ...]) -> bool:
    """Whether a certificate for these names is valid for a host."""
    return host in names or WILDCARD + host.partition(".")[2] in names
