"""`/services`, except for logs."""

from __future__ import annotations

from aiohttp import web

from shoal.api.filters import Filters, matches_prefix, matches_swarm_labels, parse_filters
from shoal.api.requests import (
    actor_of,
    deployment_of,
    flag,
    read_body,
    read_object,
    read_view,
    registry_auth,
    require_manager,
    up_to_date_control,
    version_number,
)
from shoal.api.responses import ENCODED_SERVICES, empty_response, json_response, list_response
from shoal.api.routing import Route, Scope
from shoal.api.views.service import service_status, service_view
from shoal.core.data.backups.coverage import ended_backups
from shoal.core.data.volumes.writers import writer_warnings
from shoal.core.scaling.specs import scaling_warnings
from shoal.errors import InvalidArgument
from shoal.lib.json_types import Json
from shoal.manager.control.node_questions import check_volume_changes, record_volumes_of_plugins
from shoal.manager.control.service_plans import ROLLBACK_PREVIOUS, ServiceUpdate, previous_spec
from shoal.manager.control.sightings import look_before_update
from shoal.manager.control.spec_warnings import spec_warnings
from shoal.manager.lookup import find_service
from shoal.model.objects import Node, Service
from shoal.model.specs import ServiceMode, ServiceSpec
from shoal.model.states import NodeState
from shoal.model.tokens import DEPLOY, VIEW
from shoal.store.view import View

FILTERS = frozenset({"id", "name", "label", "mode", "runtime"})
MODES = ("replicated", "global", "replicated-job", "global-job")


async def list_services(request: web.Request) -> web.Response:
    """List services, with `status` including their numbers of running tasks; with `published` only those with ports."""
    filters = parse_filters(request.query.get("filters"), FILTERS)
    for mode in filters.get("mode", ()):
        if mode not in MODES:
            raise InvalidArgument(f"invalid filter 'mode={mode}': must be one of {', '.join(MODES)}")
    with_status, with_defaults = flag(request, "status"), flag(request, "insertDefaults")
    view = await read_view(request)
    down = frozenset(node.id for node in view.find(Node) if node.status.state == NodeState.DOWN)
    candidates = view.all(Service)
    if flag(request, "published"):
        candidates = tuple(each for each in candidates if each.endpoint.ports)
    services = sorted((each for each in candidates if _passes(each, filters)), key=lambda each: each.id)
    if not with_status and not with_defaults:
        cache = request.app[ENCODED_SERVICES]
        cache.forget_removed(view.service)
        return await list_response(
            [cache.encode(service, lambda each: _view(view, each, False)) for service in services]
        )
    views = [
        _view(
            view,
            service,
            with_defaults,
            service_status(service, view.tasks_of_service(service.id), down) if with_status else None,
        )
        for service in services
    ]
    return await list_response(views)


def _passes(service: Service, filters: Filters) -> bool:
    runtimes = filters.get("runtime", ())
    modes = filters.get("mode", ())
    return (
        matches_prefix(service.id, filters.get("id", ()))
        and matches_prefix(service.spec.name, filters.get("name", ()))
        and matches_swarm_labels(service.spec.labels, filters.get("label", ()))
        and (not modes or _mode_word(service.spec.mode) in modes)
        and (not runtimes or "container" in runtimes)
    )


def _mode_word(mode: ServiceMode) -> str:
    if mode.global_ is not None:
        return "global"
    if mode.replicated_job is not None:
        return "replicated-job"
    return "global-job" if mode.global_job is not None else "replicated"


def _view(view: View, service: Service, with_defaults: bool, status: Json | None = None) -> Json:
    return service_view(service, previous_spec(view, service), with_defaults=with_defaults, status=status)


async def create(request: web.Request) -> web.Response:
    """Create a service and return its id."""
    spec = await read_body(request, ServiceSpec)
    manager = require_manager(request)
    await record_volumes_of_plugins(manager.store, manager.remote_containers, spec)
    control, view = manager.control, manager.store.view
    service_id = await control.create_service(spec, registry_auth(request), actor_of(request), deployment_of(request))
    warnings = spec_warnings(view, spec)
    if (service := view.service(service_id)) is not None:
        warnings += scaling_warnings(spec, None, service) + ended_backups(view, None, service)
        warnings += writer_warnings(view, service)
    return json_response({"ID": service_id, "Warnings": warnings or None}, status=201)


async def inspect(request: web.Request) -> web.Response:
    view, service = await read_object(request, find_service)
    return json_response(_view(view, service, flag(request, "insertDefaults")))


async def update(request: web.Request) -> web.Response:
    """Replace a service's spec, or roll back to the previous one."""
    spec = await read_body(request, ServiceSpec)
    change = ServiceUpdate(
        version=version_number(request, "service"),
        spec=spec,
        registry_auth=registry_auth(request),
        registry_auth_from=request.query.get("registryAuthFrom", ""),
        rollback=request.query.get("rollback", ""),
        deployment_id=deployment_of(request),
    )
    control = await up_to_date_control(request)
    manager = require_manager(request)
    warnings = (
        []
        if change.rollback == ROLLBACK_PREVIOUS
        else await check_volume_changes(manager.store.view, manager.remote_containers, spec)
    )
    await record_volumes_of_plugins(manager.store, manager.remote_containers, spec)
    await look_before_update(manager.store, manager.remote_containers, [spec])
    warnings += await control.update_service(request.match_info["id"], change, actor_of(request))
    return json_response({"Warnings": spec_warnings(manager.store.view, spec) + warnings or None})


async def remove(request: web.Request) -> web.Response:
    control = await up_to_date_control(request)
    await control.remove_service(request.match_info["id"], actor_of(request))
    return empty_response()


ROUTES = (
    Route("GET", "/services", list_services, VIEW),
    Route("POST", "/services/create", create, DEPLOY, Scope.LEADER),
    Route("GET", "/services/{id}", inspect, VIEW),
    Route("DELETE", "/services/{id}", remove, DEPLOY, Scope.LEADER),
    Route("POST", "/services/{id}/update", update, DEPLOY, Scope.LEADER),
)
