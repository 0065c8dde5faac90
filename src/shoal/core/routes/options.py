"""The options of one route, and the syntax that Shoal's labels and Traefik's have in common."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from shoal.core.routes.addresses import parse_port
from shoal.errors import InvalidArgument
from shoal.model.base import Struct
from shoal.model.route_steps import (
    Authentication,
    BodyLimit,
    Cors,
    ForwardAuth,
    Headers,
    Maintenance,
    RateLimit,
    Redirect,
    RewritePath,
    RouteStep,
    Sticky,
    StripPrefix,
)

# these say where a message ends
_FRAMING_HEADERS = ("content-length", "transfer-encoding", "connection", "keep-alive", "upgrade", "te", "trailer")
_AUTH_ADDRESS = re.compile(r"(?:http://)?([A-Za-z0-9][\w.-]{0,127})(?::(\d+))?([/?][!-~]*)?", re.ASCII)
_STEP_NAMES = {
    RateLimit: "rate limit", BodyLimit: "body limit", Maintenance: "maintenance",
    Redirect: "redirect", RewritePath: "rewrite path", StripPrefix: "strip prefix",
    Headers: "headers", Cors: "CORS", Sticky: "sticky",
}  # fmt: skip


class RouteOptions(Struct):
    """See `HttpRoute`. `port` 0: that of the image. `priority`: of Traefik's router; None for Shoal's own labels."""

    port: int = 0
    protocol: str = "http"
    allowed: tuple[str, ...] | None = None
    steps: tuple[RouteStep, ...] = ()
    hsts: str = ""
    compresses: bool = False
    is_text_prefix: bool = False
    priority: int | None = None

    @property
    def restrictions(self) -> frozenset[object]:
        """What decides who gets in; empty for a public route."""
        logins = (step for step in self.steps if isinstance(step, Authentication))
        return frozenset((*logins, self.allowed)) - {None}

    def describe_access(self) -> Iterator[str]:
        if self.allowed is not None:
            yield f"from {' or '.join(self.allowed)}"
        for step in self.steps:
            if isinstance(step, Authentication):
                yield f"approved by {step.service}" if isinstance(step, ForwardAuth) else "with a password"

    def describe(self) -> list[str]:
        """Name the options that aren't about who gets in."""
        others = ("HSTS" * bool(self.hsts), "compress" * self.compresses, self.protocol * (self.protocol != "http"))
        return list(filter(None, dict.fromkeys((*(_STEP_NAMES.get(type(step)) for step in self.steps), *others))))


def header_name(text: str) -> str:
    """Return it in lower case. Raises InvalidArgument."""
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_-]{0,127}", text):
        raise InvalidArgument(f"{text!r} is not the name of a header: use letters, digits and hyphens")
    if text.lower() in _FRAMING_HEADERS:
        raise InvalidArgument(f"the gateway manages the header {text} itself: remove it")
    return text.lower()


def header_lines(values: Mapping[str, str]) -> tuple[str, ...]:
    """Return headers as `Headers` has them. Raises InvalidArgument, without the value, which may be a password."""
    found = {header_name(name): value.strip(" \n") for name, value in values.items()}
    for name, value in found.items():
        if not (value.isascii() and value.isprintable()):
            raise InvalidArgument(f"the value of {name} must be one line of printable ASCII")
    return tuple(f"{name}:{value}" for name, value in found.items())


def parse_forward_auth(text: str) -> ForwardAuth:
    """Raises InvalidArgument."""
    found = _AUTH_ADDRESS.fullmatch(text)
    if found is None or re.fullmatch(r"[\d.]+|localhost", found[1]):
        raise InvalidArgument(
            f"{text!r} is not a service of this swarm that speaks plain HTTP: "
            "use SERVICE:PORT/PATH, such as authelia:9091/api/authz/forward-auth"
        )
    path = "/" + (found[3] or "").removeprefix("/")
    return ForwardAuth(service=found[1].removeprefix("tasks."), port=parse_port(found[2] or "80"), path=path)
