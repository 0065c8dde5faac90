"""What `shoal migrate` asks of the leader and of single nodes. Not in Docker's API."""

from __future__ import annotations

import re

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import actor_of, read_body, read_object, registry_auth, require_manager
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.core.migrate.adoption import preparation_of
from shoal.core.migrate.readiness import report_on_adopted
from shoal.errors import InvalidArgument
from shoal.manager.lookup import find_node, find_service
from shoal.model import migrate
from shoal.model.base import Call
from shoal.model.migrate import Adoption
from shoal.model.tokens import ADMIN
from shoal.network.ingress.gates import check_gates
from shoal.rpc.relay import A


async def _call_node(request: web.Request, call: Call[A]) -> A:
    from shoal.manager.volumes.nodes import request_of_node

    _, node = await read_object(request, find_node)
    return await request_of_node(require_manager(request).leader.data_work, node.id, call)


async def set_gates(request: web.Request) -> web.Response:
    """Withhold, hold or share published ports on a node, and open all others; returns once that is in effect."""
    gates = await read_body(request, migrate.PortGates)
    check_gates(gates)
    await _call_node(request, migrate.SetGates(gates=gates))
    return empty_response()


async def survey(request: web.Request) -> web.Response:
    """Return which services and volumes each of the two engines has on a node."""
    found = await _call_node(request, migrate.SurveyEngines())
    return json_response(
        {
            "Docker": {
                "Services": found.docker_services,
                "Unstarted": found.docker_unstarted,
                "Volumes": found.docker_volumes,
            },
            "Shoal": {"Services": found.shoal_services, "Volumes": found.shoal_volumes},
        }
    )


async def discard_unstarted(request: web.Request) -> web.Response:
    """Remove containers that a node's Docker Engine has created for services, but never started."""
    await _call_node(request, await read_body(request, migrate.DiscardUnstarted))
    return empty_response()


async def take_volume(request: web.Request) -> web.Response:
    """Adopt a volume of the Docker Engine on a node."""
    await _call_node(request, migrate.TakeVolume(name=request.match_info["name"]))
    return empty_response()


async def return_volume(request: web.Request) -> web.Response:
    """Hand a volume to the Docker Engine on a node."""
    await _call_node(request, migrate.ReturnVolume(name=request.match_info["name"]))
    return empty_response()


async def adopt_service(request: web.Request) -> web.Response:
    """Create a service that continues one of another swarm, and return its id."""
    adoption = await read_body(request, Adoption)
    control = require_manager(request).control
    service_id = await control.adopt_service(adoption, registry_auth(request), actor_of(request))
    return json_response({"ID": service_id}, status=201)


async def show_preparation(request: web.Request) -> web.Response:
    """Return how far the tasks of an adopted service are prepared."""
    view, service = await read_object(request, find_service)
    found = preparation_of(view.tasks_of_service(service.id))
    counts = {"Preparing": found.preparing, "Prepared": found.prepared}
    return json_response({**counts, "Errors": found.errors, "AwaitsStart": service.awaits_start})


async def show_verdict(request: web.Request) -> web.Response:
    """Return whether `tasks` of an adopted service work, as a deployment would judge them."""
    text = request.query.get("tasks", "")
    if not re.fullmatch("[0-9]{1,9}", text):
        raise InvalidArgument(f'invalid value for "tasks": "{text}": give the number of tasks that must work')
    view, service = await read_object(request, find_service)
    report = report_on_adopted(view, service, int(text), require_manager(request).store.clock.now_ns())
    return json_response({"Condition": report.condition, "Text": report.text})


async def start_service(request: web.Request) -> web.Response:
    """Let the tasks of an adopted service start."""
    await require_manager(request).control.start_service(request.match_info["id"], actor_of(request))
    return empty_response()


async def record_digest(request: web.Request) -> web.Response:
    """Give an image of this node the digest that it had in a registry."""
    context = request.app[CONTEXT]
    await context.engine.images.record_digest(request.match_info["id"], request.query.get("reference", ""))
    await context.swarm.announce_images()
    return empty_response(201)


ROUTES = (
    Route("POST", "/shoal/images/{id}/digest", record_digest, ADMIN),
    Route("POST", "/shoal/services/adopt", adopt_service, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/services/{id}/preparation", show_preparation, ADMIN),
    Route("GET", "/shoal/services/{id}/verdict", show_verdict, ADMIN),
    Route("POST", "/shoal/services/{id}/start", start_service, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/nodes/{id}/ports", set_gates, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/nodes/{id}/engines", survey, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/nodes/{id}/engines/discard", discard_unstarted, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/nodes/{id}/volumes/{name}/take", take_volume, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/nodes/{id}/volumes/{name}/return", return_volume, ADMIN, Scope.LEADER),
)
