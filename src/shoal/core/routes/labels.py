"""The routes of a service, from its labels (docs/reference/routes.md)."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Any

from shoal.core.routes import traefik
from shoal.core.routes.addresses import Address, parse_address
from shoal.core.settings.service import (
    HTTPS,
    HTTPS_ALLOW,
    HTTPS_AUTH,
    HTTPS_CANARY_WEIGHT,
    HTTPS_CERTIFICATE,
    HTTPS_LOG,
    HTTPS_PORT,
    HTTPS_TRAEFIK,
    HTTPS_WAIT,
    SERVICE,
    is_routed,
)
from shoal.core.settings.setting import Setting
from shoal.errors import InvalidArgument
from shoal.model.base import Struct

AUTOMATIC, ACME, INTERNAL, SECRET = "auto", "acme", "internal", "secret:"
_PREFIXES = (HTTPS.label, traefik.PREFIX)
MAX_ADDRESSES = 1000
LABEL_SETS_REMEMBERED = 4096


class Routing(Struct):
    """`ports`: those of the tasks, by address; 0: their image's. `certificate`: as in the label.

    `canary_percent`: None: canaries get as much as other tasks. `allowed`: subnets of clients; None: all.
    `login_secret`: the name of the secret with users and passwords; empty: anyone may come in.
    """

    ports: dict[Address, int]
    certificate: str
    wait_ns: int
    canary_percent: int | None
    allowed: tuple[str, ...] | None
    login_secret: str
    is_logged: bool

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(each.host for each in self.ports))

    @property
    def certificate_secret(self) -> str:
        return self.certificate.removeprefix(SECRET) if self.certificate.startswith(SECRET) else ""


def routing_of(labels: Mapping[str, str]) -> Routing | None:
    """Return the routes of stored labels; None if there are none, or only a later release understands them."""
    if not is_routed(labels):
        return None
    return _remembered(tuple(item for item in labels.items() if item[0].lower().startswith(_PREFIXES)))


@lru_cache(maxsize=LABEL_SETS_REMEMBERED)
def _remembered(items: tuple[tuple[str, str], ...]) -> Routing | None:
    try:
        return parse_routing(dict(items))
    except InvalidArgument:
        return None


def parse_routing(labels: Mapping[str, str]) -> Routing | None:
    """Parse the labels of a service; None if it has no routes. Raises InvalidArgument, which names the label."""
    HTTPS_TRAEFIK.parse(labels)
    if not is_routed(labels):
        own = (each for each in SERVICE.given(labels) if each.label.startswith(HTTPS.label))
        stray = next((each for each in own if each is not HTTPS_TRAEFIK and not each.is_default(labels)), None)
        # beside Traefik's labels, it can be set before they become routes
        if stray and not HTTPS.is_set(labels) and not traefik.wants_traefik(labels):
            raise InvalidArgument(f"service label {stray} needs {HTTPS}: set that as well, or remove this one")
        return None
    if HTTPS.is_set(labels):
        ports, allowed = dict.fromkeys(_addresses(HTTPS.of(labels)), 0), None
    else:
        ports, allowed = traefik.read_routers(labels)
    if HTTPS_ALLOW.is_set(labels) and allowed is not None:
        raise HTTPS_ALLOW.refusal("a middleware of Traefik has an allow list, too: remove one of them")
    return Routing(
        ports=_with_ports(ports, HTTPS_PORT.of(labels)),
        certificate=HTTPS_CERTIFICATE.parse(labels),
        wait_ns=HTTPS_WAIT.parse(labels),
        canary_percent=HTTPS_CANARY_WEIGHT.parse(labels),
        allowed=allowed or HTTPS_ALLOW.parse(labels),
        login_secret=HTTPS_AUTH.parse(labels).removeprefix(SECRET),
        is_logged=HTTPS_LOG.parse(labels),
    )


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
            given[address] = traefik.parse_port(number)
    return {address: given.get(address) or given.get(None) or port for address, port in ports.items()}
