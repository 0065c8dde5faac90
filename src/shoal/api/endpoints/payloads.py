"""`/secrets` and `/configs`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic

from aiohttp import web

from shoal.api.filters import Filters, matches_swarm_labels, parse_filters
from shoal.api.requests import (
    actor_of,
    flag,
    read_body,
    read_object,
    read_view,
    require_manager,
    up_to_date_control,
    version_number,
)
from shoal.api.responses import empty_response, json_response, list_response
from shoal.api.routing import Route, Scope
from shoal.api.views.payload import config_view, secret_view
from shoal.core.services.payload_versions import Payload
from shoal.lib.json_types import Json
from shoal.manager.control.payloads import Deployment, kind_of
from shoal.manager.lookup import find_object
from shoal.model.objects import Config, Secret
from shoal.model.specs import ConfigSpec, SecretSpec
from shoal.model.tokens import DEPLOY, VIEW

FILTERS = frozenset({"id", "name", "names", "label"})
# the only command of Docker's client that updates secrets and configs is `docker stack deploy`
DOCKER_CLIENT = "Docker-Client/"


def _passes(value: Secret | Config, filters: Filters) -> bool:
    """Return whether a payload matches any of the name and id filters, and all label filters."""
    named = "name" in filters or "names" in filters or "id" in filters
    name = value.spec.name.lower()
    hit = (
        name.startswith(tuple(each.lower() for each in filters.get("name", ())))
        or name in (each.lower() for each in filters.get("names", ()))
        or value.id.startswith(filters.get("id", ()))
    )
    return (hit or not named) and matches_swarm_labels(value.spec.labels, filters.get("label", ()))


class _PayloadHandlers(Generic[Payload]):
    """The handlers for secrets or for configs, which differ only in their types."""

    def __init__(
        self, type_: type[Payload], spec_type: type[SecretSpec | ConfigSpec], view: Callable[[Payload], Json]
    ) -> None:
        self._type: type[Payload] = type_
        self._spec_type = spec_type
        self._view: Callable[[Payload], Json] = view
        self._kind = kind_of(type_)

    def routes(self) -> tuple[Route, ...]:
        """Return the routes for this type."""
        path = f"/{self._kind}s"
        return (
            Route("GET", path, self.list_all, VIEW),
            Route("POST", f"{path}/create", self.create, DEPLOY, Scope.LEADER),
            Route("GET", f"{path}/{{id}}", self.inspect, VIEW),
            Route("DELETE", f"{path}/{{id}}", self.remove, DEPLOY, Scope.LEADER),
            Route("POST", f"{path}/{{id}}/update", self.update, DEPLOY, Scope.LEADER),
        )

    async def list_all(self, request: web.Request) -> web.Response:
        """List the payloads that match the filters."""
        filters = parse_filters(request.query.get("filters"), FILTERS)
        view = await read_view(request)
        found = sorted((each for each in view.find(self._type) if _passes(each, filters)), key=lambda each: each.id)
        return await list_response(map(self._view, found))

    async def create(self, request: web.Request) -> web.Response:
        """Create a payload and return its id."""
        spec = await read_body(request, self._spec_type)
        payloads = require_manager(request).control.payloads
        return json_response({"ID": await payloads.create(spec, actor_of(request))}, status=201)

    async def inspect(self, request: web.Request) -> web.Response:
        _, payload = await read_object(request, lambda view, id_: find_object(view, self._type, self._kind, id_))
        return json_response(self._view(payload))

    async def update(self, request: web.Request) -> web.Response:
        """Replace a payload's labels and data.

        With `toAll`, services that were rolled back get the data even if the payload has it already.
        """
        spec = await read_body(request, self._spec_type)
        version = version_number(request, self._kind)
        payloads = (await up_to_date_control(request)).payloads
        deployment = Deployment(
            is_of_stack=request.headers.get("User-Agent", "").startswith(DOCKER_CLIENT),
            wants_all_updated=flag(request, "toAll"),
            guards_passwords=flag(request, "guardsPasswords"),
        )
        await payloads.update(self._type, request.match_info["id"], version, spec, actor_of(request), deployment)
        return empty_response()

    async def remove(self, request: web.Request) -> web.Response:
        """Remove an unused payload."""
        payloads = (await up_to_date_control(request)).payloads
        await payloads.remove(self._type, request.match_info["id"], actor_of(request))
        return empty_response(204)


ROUTES = (
    *_PayloadHandlers(Secret, SecretSpec, secret_view).routes(),
    *_PayloadHandlers(Config, ConfigSpec, config_view).routes(),
)
