"""Parses `WWW-Authenticate`, with which a registry says how to authenticate (RFC 9110, section 11). Pure functions."""

from __future__ import annotations

import re
from collections.abc import Iterable

from shoal.model.base import Struct

BEARER, BASIC = "bearer", "basic"
# A scheme, or a parameter. Unquoted values are often URLs or scopes, which the grammar doesn't allow; they end at a
# comma unless another action follows.
_ITEM = re.compile(
    r'(?P<name>[^\s,="]+)(?:\s*=\s*(?:"(?P<quoted>(?:[^"\\]|\\.)*)"|(?P<bare>[^\s,]*(?:,(?:pull|push)(?![^\s,]))*)))?'
)
_ESCAPE = re.compile(r"\\(.)")


class Challenge(Struct):
    """A way to authenticate. `realm` is the URL of the token service, `reason` why a token was not enough."""

    scheme: str
    realm: str = ""
    service: str = ""
    scopes: tuple[str, ...] = ()
    reason: str = ""


def parse_challenges(headers: Iterable[str]) -> tuple[Challenge, ...]:
    """Return the challenges in the headers of a response, with their schemes in lower case."""
    found: list[tuple[str, dict[str, str]]] = []
    for header in headers:
        for item in _ITEM.finditer(header):
            value = item["bare"] if item["quoted"] is None else _ESCAPE.sub(r"\1", item["quoted"])
            if value is None:
                found.append((item["name"].lower(), {}))
            elif found:
                found[-1][1][item["name"].lower()] = value
    return tuple(
        Challenge(
            scheme=scheme,
            realm=parameters.get("realm", ""),
            service=parameters.get("service", ""),
            scopes=tuple(parameters.get("scope", "").split()),
            reason=parameters.get("error_description", ""),
        )
        for scheme, parameters in found
    )


def challenge_of(scheme: str, challenges: Iterable[Challenge]) -> Challenge | None:
    """Return the first challenge of a scheme."""
    return next((challenge for challenge in challenges if challenge.scheme == scheme), None)
