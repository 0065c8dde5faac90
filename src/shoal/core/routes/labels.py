"""The routes of a service, from its labels (docs/reference/routes.md)."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping
from functools import lru_cache

from shoal.core.routes import traefik
from shoal.core.routes.addresses import Address, items_of, parse_address, parse_subnets
from shoal.core.services.extensions import (
    DEFAULTS,
    HTTPS,
    HTTPS_ALLOW,
    HTTPS_AUTH,
    HTTPS_CANARY_WEIGHT,
    HTTPS_CERTIFICATE,
    HTTPS_LABELS,
    HTTPS_LOG,
    HTTPS_PORT,
    HTTPS_TRAEFIK,
    HTTPS_WAIT,
    is_routed,
    means_no_route,
)
from shoal.errors import InvalidArgument
from shoal.lib.units import SECOND_NS, parse_duration_ns
from shoal.model.base import Struct

AUTOMATIC, ACME, INTERNAL, SECRET = "auto", "acme", "internal", "secret:"
MAX_ADDRESSES = 1000
MAX_WAIT_NS = 600 * SECOND_NS
LABEL_SETS_REMEMBERED = 4096
_SECRET = re.compile(r"secret:[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_PERCENT = re.compile(r"(100|[0-9]{1,2})%?")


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
    return _remembered(tuple(item for item in labels.items() if item[0].lower().startswith((HTTPS, traefik.PREFIX))))


@lru_cache(maxsize=LABEL_SETS_REMEMBERED)
def _remembered(items: tuple[tuple[str, str], ...]) -> Routing | None:
    try:
        return parse_routing(dict(items))
    except InvalidArgument:
        return None


def without_defaults(labels: Mapping[str, str]) -> dict[str, str]:
    """Drop the labels whose value is the word for not setting them, such as `shoal.https.auth=none`."""
    optional = (HTTPS_PORT, HTTPS_CANARY_WEIGHT, HTTPS_ALLOW, HTTPS_AUTH, HTTPS_TRAEFIK)
    return {label: value for label, value in labels.items() if label not in optional or value != DEFAULTS[label]}


def parse_routing(labels: Mapping[str, str]) -> Routing | None:
    """Parse the labels of a service; None if it has no routes. Raises InvalidArgument, which names the label."""
    labels = without_defaults(labels)
    _switch(labels, HTTPS_TRAEFIK)
    if not is_routed(labels):
        stray = next((each for each in HTTPS_LABELS if each in labels and each != HTTPS_TRAEFIK), "")
        # beside Traefik's labels, it can be set before they become routes
        if stray and HTTPS not in labels and not traefik.wants_traefik(labels):
            raise InvalidArgument(f"service label {stray} needs {HTTPS}: set that as well, or remove this one")
        return None
    if HTTPS in labels:
        ports, allowed = dict.fromkeys(_addresses(labels[HTTPS]), 0), None
    else:
        ports, allowed = traefik.read_routers(labels)
    if HTTPS_PORT in labels:
        ports = _with_ports(ports, labels[HTTPS_PORT])
    if HTTPS_ALLOW in labels:
        with _about(HTTPS_ALLOW):
            if allowed is not None:
                raise InvalidArgument("a middleware of Traefik has an allow list, too: remove one of them")
            allowed = parse_subnets(labels[HTTPS_ALLOW])
    return Routing(
        ports=ports,
        certificate=_certificate(labels.get(HTTPS_CERTIFICATE, AUTOMATIC)),
        wait_ns=_wait_ns(labels.get(HTTPS_WAIT, DEFAULTS[HTTPS_WAIT])),
        canary_percent=_percent(labels[HTTPS_CANARY_WEIGHT]) if HTTPS_CANARY_WEIGHT in labels else None,
        allowed=allowed,
        login_secret=_login_secret(labels[HTTPS_AUTH]) if HTTPS_AUTH in labels else "",
        is_logged=_switch(labels, HTTPS_LOG),
    )


@contextlib.contextmanager
def _about(label: str) -> Iterator[None]:
    try:
        yield
    except InvalidArgument as error:
        raise InvalidArgument(f"service label {label}: {error.message}") from None


def _addresses(text: str) -> list[Address]:
    with _about(HTTPS):
        items = items_of(text)
        if len(items) > MAX_ADDRESSES:
            raise InvalidArgument(f"it has {len(items)} names: list at most {MAX_ADDRESSES}")
        return [parse_address(item) for item in items if not means_no_route(item)]


def _with_ports(ports: Mapping[Address, int], text: str) -> dict[Address, int]:
    """Apply a list of `PORT` and `ADDRESS=PORT`."""
    given: dict[Address | None, int] = {}
    with _about(HTTPS_PORT):
        for item in items_of(text):
            name, _, number = item.rpartition("=")
            address = parse_address(name) if name else None
            if address is not None and address not in ports:
                raise InvalidArgument(f"{address} is not a route of this service: add it to {HTTPS}")
            if address in given:
                raise InvalidArgument(f"{text!r} has two ports for one route: write 80,admin.example.com=9000")
            given[address] = traefik.parse_port(number)
    return {address: given.get(address) or given.get(None) or port for address, port in ports.items()}


def _certificate(text: str) -> str:
    if text not in (AUTOMATIC, ACME, INTERNAL) and not _SECRET.fullmatch(text):
        raise InvalidArgument(
            f"service label {HTTPS_CERTIFICATE}: {text!r} is invalid: use acme, internal or secret:NAME"
        )
    return text


def _login_secret(text: str) -> str:
    if not _SECRET.fullmatch(text):
        # the value may be a password, so it isn't repeated
        raise InvalidArgument(
            f"service label {HTTPS_AUTH} is invalid: use secret:NAME, with lines of USER:PASSWORD in it"
        )
    return text.removeprefix(SECRET)


def _wait_ns(text: str) -> int:
    try:
        wait_ns = parse_duration_ns(text)
    except ValueError:
        wait_ns = -1
    if not 0 <= wait_ns <= MAX_WAIT_NS:
        raise InvalidArgument(f"service label {HTTPS_WAIT}: {text!r} is not a duration from 0s to 10m, such as 30s")
    return wait_ns


def _percent(text: str) -> int:
    if not _PERCENT.fullmatch(text):
        raise InvalidArgument(f"service label {HTTPS_CANARY_WEIGHT}: {text!r} is not a percentage from 0% to 100%")
    return int(text.removesuffix("%"))


def _switch(labels: Mapping[str, str], label: str) -> bool:
    if labels.get(label, "false") not in ("true", "false"):
        raise InvalidArgument(f"service label {label}: {labels[label]!r} is invalid: use true or false")
    return labels.get(label) == "true"
