"""Docker's routes that Shoal does not support; they return 501 with an explanation."""

from __future__ import annotations

import re

from aiohttp import web

from shoal.api.routing import Handler, Route
from shoal.errors import InvalidArgument, Unimplemented
from shoal.model.tokens import ADMIN

CHECKPOINTS = "checkpoints are not supported: stop the container, or pause it"


def _refuse(text: str) -> Handler:
    async def handler(_request: web.Request) -> web.StreamResponse:
        raise Unimplemented(text)

    return handler


def _routes(text: str, *lines: str) -> tuple[Route, ...]:
    handler = _refuse(text)
    return tuple(Route(method, path, handler, ADMIN) for method, path in (line.split() for line in lines))


def refuse_checkpoint(name: str) -> None:
    """Refuse to start a container from a checkpoint, if one is given. Raises InvalidArgument, Unimplemented."""
    if name and not re.fullmatch(r"[a-zA-Z0-9][a-zA-Z0-9_.-]+", name):
        raise InvalidArgument(f'invalid checkpoint ID "{name}", only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed')
    if name:
        raise Unimplemented(CHECKPOINTS)


ROUTES = _routes(
    CHECKPOINTS,
    "GET /containers/{id}/checkpoints",
    "POST /containers/{id}/checkpoints",
    "DELETE /containers/{id}/checkpoints/{checkpoint}",
)
