"""Route definitions, and the API version of a request."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from enum import Enum
from typing import NamedTuple

from aiohttp import web

from shoal.model.tokens import TokenRole

API_VERSION = "1.55"
MIN_API_VERSION = "1.24"

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class Scope(Enum):
    """Which node of a swarm handles a route."""

    LOCAL = "the node that received the request; reads of the swarm's state are still linearizable"
    LEADER = "the leader: only it writes, and nodes have their sessions with it"


class Route(NamedTuple):
    """A method and a path (without the version), with its handler, the least role of a token, and its scope."""

    method: str
    path: str
    handler: Handler
    role: TokenRole
    scope: Scope = Scope.LOCAL


def api_version(request: web.Request) -> tuple[int, int]:
    """Return the API version in the request's path, the newest if there is none."""
    text = request.match_info.get("api_version")
    if text is None:
        text = API_VERSION
    major, _, minor = text.partition(".")
    return (int(major), int(minor or 0))
