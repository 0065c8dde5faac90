"""`/containers`: containers of this node; some routes also reach the swarm's tasks on other nodes."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from contextlib import aclosing

from aiohttp import web

from shoal.api.api_versions import create_request, inspect_reply, update_request
from shoal.api.container_filters import FILTERS, filtered_containers
from shoal.api.container_images import shown_image
from shoal.api.container_lookup import open_container
from shoal.api.context import CONTEXT, ApiContext
from shoal.api.endpoints.unsupported import refuse_checkpoint
from shoal.api.filters import parse_filters, parse_until, passes_labels
from shoal.api.requests import flag, read_body
from shoal.api.responses import empty_response, encode, json_response, list_response
from shoal.api.routing import Route, api_version
from shoal.api.streams import format_line, format_lines, read_log_request, run_until_gone, stream_response, warning_line
from shoal.api.views.container import (
    container_summary_view,
    container_view,
    is_shown_running,
    size_view,
)
from shoal.api.views.task import TaskViews
from shoal.core.containers.runtimes import find_runtime
from shoal.core.pruning.protected import is_released
from shoal.core.standalone.links import link_names
from shoal.core.standalone.request import request_warnings, requested_config, updated_config
from shoal.engine.handles import LocalContainer
from shoal.engine.protocol import Engine
from shoal.engine.runtime.log_options import keeps_log, log_details
from shoal.errors import Conflict, InvalidArgument, NotFound, Unavailable, Unimplemented
from shoal.language.golang_json import parse_json
from shoal.language.platform import Platform, parse_platform
from shoal.lib.json_types import Json
from shoal.model.base import replace
from shoal.model.containers.container import TASK_ID_LABEL, Container, ContainerSize, ImageRecord, WaitCondition
from shoal.model.containers.requests import ContainerRequest, HostConfig
from shoal.model.objects import Task
from shoal.model.tokens import ADMIN, READ

PRUNE_FILTERS = frozenset({"label", "label!", "until"})
WAIT_CONDITIONS = {
    "": WaitCondition.NOT_RUNNING,
    "not-running": WaitCondition.NOT_RUNNING,
    "next-exit": WaitCondition.NEXT_EXIT,
    "removed": WaitCondition.REMOVED,
}
UNKNOWN_EXIT_CODE = 255
LISTS_HEALTH_SINCE = (1, 52)
WARNS_OF_EMPTY_BINDINGS_SINCE = (1, 52)


def _engine(request: web.Request) -> Engine:
    return request.app[CONTEXT].engine


async def list_containers(request: web.Request) -> web.Response:
    """List containers; without `all` or a filter by status only running ones."""
    filters = parse_filters(request.query.get("filters"), FILTERS)
    show_all = flag(request, "all") or "status" in filters or "exited" in filters
    limit = _integer(request, "limit", 0)
    found = filtered_containers(_engine(request), filters)
    if not show_all and limit <= 0:
        found = [container for container in found if is_shown_running(container.state)]
    shown = found[:limit] if limit > 0 else found
    views = await container_summaries(request.app[CONTEXT], shown, flag(request, "size"))
    if api_version(request) < LISTS_HEALTH_SINCE:
        for view in views:
            del view["Health"]
    return await list_response(views)


async def container_summaries(
    context: ApiContext, containers: Sequence[Container], with_sizes: bool, with_logs: bool = False
) -> list[Json]:
    """Return list entries for containers of this node, skipping any that are removed meanwhile.

    `with_logs`: their logs count as written.
    """
    now_ns, data_root = context.clock.now_ns(), context.report.host().data_root
    views = []
    images: dict[tuple[str, str], str] = {}
    for container in containers:
        with contextlib.suppress(NotFound):
            size = await context.engine.files.size(container.id) if with_sizes else None
            if size is not None and with_logs:
                size = ContainerSize(
                    written_bytes=size.written_bytes + size.log_bytes, root_bytes=size.root_bytes + size.log_bytes
                )
            view = container_summary_view(container, now_ns, data_root, size)
            key = container.config.image, container.image_id
            if key not in images:
                images[key] = shown_image(context.engine.images, *key)
            views.append(view | {"Image": images[key]})
    names = link_names(context.engine.list())
    for view in views:
        view["Names"] += names.get(view["Id"], ())
    return views


def _integer(request: web.Request, name: str, default: int) -> int:
    text = request.query.get(name, "")
    if not text:
        return default
    if not text.removeprefix("-").isdecimal() or len(text) > 18:
        raise InvalidArgument(f'invalid value for "{name}": "{text}" is not a number')
    return int(text)


async def inspect(request: web.Request) -> web.Response:
    """Return a container; if requested by task id, the task's fields are included."""
    async with open_container(request) as found:
        view = container_view(found.container, request.app[CONTEXT].report.host().data_root)
        if flag(request, "size"):
            view |= size_view(await found.size())
        view["ExecIDs"] = list(found.exec_ids) or None
    return json_response(await _with_task(request, found.container, inspect_reply(view, api_version(request))))


async def inspect_linked(request: web.Request) -> web.Response:
    """Return the container that another one knows by an alias (`docker inspect CONTAINER/ALIAS`)."""
    engine, alias = _engine(request), request.match_info["alias"]
    standalone = engine.get(request.match_info["id"]).config.standalone
    linked = next((link.container_id for link in standalone.links if link.alias == alias), "")
    if not linked:
        raise NotFound(f"No such container: {request.match_info['id']}/{alias}")
    view = container_view(engine.get(linked), request.app[CONTEXT].report.host().data_root)
    return json_response(inspect_reply(view, api_version(request)))


async def _with_task(request: web.Request, container: Container, view: Json) -> Json:
    """Add the task's fields if its id was requested: `docker inspect ID` looks for containers before tasks."""
    task_id = container.config.labels.get(TASK_ID_LABEL, "")
    manager = request.app[CONTEXT].manager()
    task = manager.store.view.get(Task, task_id) if manager is not None else None
    if manager is None or task is None or not task_id.startswith(request.match_info["id"]):
        return view
    return view | TaskViews(manager.store.view).of(task)


async def logs(request: web.Request) -> web.StreamResponse:
    """Stream a container's output."""
    wanted = read_log_request(request, takes_any_tail=True)
    async with open_container(request) as found:
        container = found.container
        if not keeps_log(container.config):
            raise Unimplemented("configured logging driver does not support reading")
        multiplexed = not container.config.tty
        response = stream_response(api_version(request), multiplexed=multiplexed)
        await response.prepare(request)

        async def send() -> None:
            details = log_details(container.config)
            try:
                async with aclosing(found.log_batches(wanted.options)) as batches:
                    async for lines in batches:
                        await response.write(format_lines(lines, wanted, details, multiplexed=multiplexed))
            except Unavailable as error:
                warning = warning_line(error.message, request.app[CONTEXT].clock.now_ns())
                await response.write(format_line(warning, wanted, details, multiplexed=multiplexed))

        await run_until_gone(request, send())
        return response


async def create(request: web.Request) -> web.Response:
    """Create a standalone container and return its id."""
    if not await request.read():
        raise InvalidArgument("invalid JSON: EOF")
    has_cgroup_v1 = request.app[CONTEXT].report.host().cgroup_version == "1"
    body = create_request(await read_body(request, ContainerRequest), api_version(request), has_cgroup_v1)
    raw = parse_json(await request.read())
    if not raw or not {key.lower() for key in raw} - {"hostconfig", "networkingconfig"}:
        raise InvalidArgument("config cannot be empty in order to create a container")
    config = requested_config(body, request.query.get("name", ""))
    standalone = replace(config.standalone, host_config=_host_config_as_sent(raw))
    config = replace(config, standalone_config=standalone)
    find_runtime(request.app[CONTEXT].report.host().runtimes, config.runtime)
    _check_platform(_engine(request).images.get(body.image), body.image, request.query.get("platform", ""))
    container = await request.app[CONTEXT].containers.create(config)
    host = request.app[CONTEXT].report.host()
    empty = sorted(port for port, bindings in body.host_config.port_bindings.items() if not bindings)
    warnings = [
        *request_warnings(body, host.limits_memory, host.limits_swap, host.weighs_disks),
        *_engine(request).volumes.warnings(container.config),
    ]
    if empty and api_version(request) >= WARNS_OF_EMPTY_BINDINGS_SINCE:
        warnings.append(
            f"Following container port(s) have an empty list of port-bindings: {', '.join(empty)}. "
            "Such bindings will be discarded in a future version."
        )
    return json_response({"Id": container.id, "Warnings": warnings}, status=201)


def _host_config_as_sent(body: Json) -> Json:
    """Return the HostConfig of a valid request as the client wrote it."""
    return next((value or {} for key, value in body.items() if key.lower() == "hostconfig"), {})


def _check_platform(image: ImageRecord, name: str, text: str) -> None:
    """Reject an image for a platform other than the requested one. Raises NotFound, on which clients pull the image."""
    if not text:
        return
    wanted, found = parse_platform(text), Platform(architecture=image.architecture, os=image.os, variant=image.variant)
    if not wanted.fits(found):
        raise NotFound(
            f"image with reference {name} was found but its platform ({found.text}) does not match the specified "
            f"platform ({wanted.text})"
        )


async def start(request: web.Request) -> web.Response:
    """Start a container; 304 if it is running already."""
    refuse_checkpoint(request.query.get("checkpoint", ""))
    started = await request.app[CONTEXT].containers.start(request.match_info["id"])
    return empty_response(204 if started else 304)


async def stop(request: web.Request) -> web.Response:
    """Stop a container; 304 if it is not running."""
    signal = request.query.get("signal") or None
    stopped = await request.app[CONTEXT].containers.stop(request.match_info["id"], _timeout(request), signal)
    return empty_response(204 if stopped else 304)


def _timeout(request: web.Request) -> float | None:
    return None if not request.query.get("t") else float(_integer(request, "t", 0))


async def restart(request: web.Request) -> web.Response:
    """Restart a container, or start it if it is not running."""
    signal = request.query.get("signal") or None
    await request.app[CONTEXT].containers.restart(request.match_info["id"], _timeout(request), signal)
    return empty_response(204)


async def update(request: web.Request) -> web.Response:
    """Change a standalone container's resource limits or restart policy."""
    body = update_request(await read_body(request, HostConfig), api_version(request))
    limits_swap = request.app[CONTEXT].report.host().limits_swap
    await request.app[CONTEXT].containers.update(
        request.match_info["id"], lambda config: updated_config(config, body, limits_swap)
    )
    return json_response({"Warnings": None})


async def kill(request: web.Request) -> web.Response:
    """Send a signal to a container."""
    signal = request.query.get("signal") or "SIGKILL"
    async with open_container(request) as found:
        if isinstance(found, LocalContainer):
            await request.app[CONTEXT].containers.kill(found.container.id, signal)
        else:
            await found.kill(signal)
    return empty_response(204)


async def remove(request: web.Request) -> web.Response:
    if flag(request, "link"):
        raise InvalidArgument("link: name the link as docker ps shows it (CONTAINER/ALIAS)")
    containers, keeps_volumes = request.app[CONTEXT].containers, not flag(request, "v")
    await containers.remove(request.match_info["id"], flag(request, "force"), keeps_volumes)
    return empty_response(204)


async def remove_link(request: web.Request) -> web.Response:
    """Remove a link of a container (`docker rm --link CONTAINER/ALIAS`)."""
    container, alias = request.match_info["id"], request.match_info["alias"]
    if not flag(request, "link"):
        raise NotFound(f"No such container: {container}/{alias}")
    await request.app[CONTEXT].containers.remove_link(container, alias)
    return empty_response(204)


async def prune(request: web.Request) -> web.Response:
    """Remove stopped containers, also those of tasks that have ended."""
    filters = parse_filters(request.query.get("filters"), PRUNE_FILTERS)
    context = request.app[CONTEXT]
    until_ns = parse_until(filters.get("until", ()), context.clock.now_ns())
    removed: list[str] = []
    freed_bytes = 0
    tasks = context.node_tasks()
    for container in context.engine.list():
        if is_shown_running(container.state) or not is_released(container, tasks):
            continue
        if passes_labels(container.config.labels, filters) and (
            until_ns is None or container.created_at_ns <= until_ns
        ):
            with contextlib.suppress(NotFound, Conflict):
                size = await context.engine.files.size(container.id)
                await context.containers.remove(container.id, keeps_volumes=True)
                removed.append(container.id)
                freed_bytes += size.written_bytes + size.log_bytes
    return json_response({"ContainersDeleted": removed or None, "SpaceReclaimed": freed_bytes})


async def pause(request: web.Request) -> web.Response:
    await _engine(request).changes.pause(request.match_info["id"])
    return empty_response(204)


async def unpause(request: web.Request) -> web.Response:
    """Resume a paused container."""
    await _engine(request).changes.unpause(request.match_info["id"])
    return empty_response(204)


async def rename(request: web.Request) -> web.Response:
    await _engine(request).changes.rename(request.match_info["id"], request.query.get("name", ""))
    return empty_response(204)


async def wait(request: web.Request) -> web.StreamResponse:
    """Return the exit code when a container stops; the headers are sent at once because clients wait for them."""
    condition = request.query.get("condition", "")
    if condition not in WAIT_CONDITIONS:
        raise InvalidArgument(f'invalid condition: "{condition}"')
    async with open_container(request) as found:
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        await response.prepare(request)

        async def send() -> None:
            answer: Json
            try:
                status = await found.wait(WAIT_CONDITIONS[condition])
                answer = {"StatusCode": status.code if status.code is not None else UNKNOWN_EXIT_CODE}
            except Unavailable as error:
                answer = {"StatusCode": UNKNOWN_EXIT_CODE, "Error": {"Message": error.message}}
            await response.write(encode(answer) + b"\n")

        await run_until_gone(request, send())
        return response


ROUTES = (
    Route("POST", "/containers/create", create, ADMIN),
    Route("POST", "/containers/prune", prune, ADMIN),
    Route("GET", "/containers/json", list_containers, ADMIN),
    Route("GET", "/containers/{id}/json", inspect, READ),
    Route("GET", "/containers/{id}/{alias}/json", inspect_linked, ADMIN),
    Route("GET", "/containers/{id}/logs", logs, READ),
    Route("POST", "/containers/{id}/start", start, ADMIN),
    Route("POST", "/containers/{id}/stop", stop, ADMIN),
    Route("POST", "/containers/{id}/restart", restart, ADMIN),
    Route("POST", "/containers/{id}/kill", kill, ADMIN),
    Route("POST", "/containers/{id}/update", update, ADMIN),
    Route("POST", "/containers/{id}/pause", pause, ADMIN),
    Route("POST", "/containers/{id}/unpause", unpause, ADMIN),
    Route("POST", "/containers/{id}/rename", rename, ADMIN),
    Route("POST", "/containers/{id}/wait", wait, ADMIN),
    Route("DELETE", "/containers/{id}", remove, ADMIN),
    Route("DELETE", "/containers/{id}/{alias}", remove_link, ADMIN),
)
