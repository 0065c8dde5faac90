"""`/containers/{id}/exec` and `/exec`: commands run in containers."""

from __future__ import annotations

from aiohttp import web

from shoal.api.container_lookup import open_container, open_exec
from shoal.api.detach_keys import parse_detach_keys
from shoal.api.hijack import HijackedResponse, finishing, hijack, relay
from shoal.api.requests import read_body, terminal_size
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route
from shoal.api.streams import cancelled_at_shutdown
from shoal.api.views.exec import exec_view
from shoal.errors import Conflict, InvalidArgument
from shoal.model.base import Spec
from shoal.model.containers.container import RunStatus
from shoal.model.containers.streams import ExecConfig
from shoal.model.requests import ExecRequest
from shoal.model.tokens import DEPLOY


class ExecStartRequest(Spec):
    """Request body for starting an exec. Without `tty`, output is sent in frames."""

    detach: bool = False
    tty: bool = False
    console_size: tuple[int, ...] = ()


async def create(request: web.Request) -> web.Response:
    """Create an exec without starting it."""
    body = await read_body(request, ExecRequest)
    parse_detach_keys(body.detach_keys, "escape")
    config = ExecConfig(
        arguments=body.cmd,
        env=body.env,
        user=body.user,
        working_dir=body.working_dir,
        privileged=body.privileged,
        tty=body.tty,
        attach_stdin=body.attach_stdin,
        attach_stdout=body.attach_stdout,
        attach_stderr=body.attach_stderr,
        detach_keys=body.detach_keys,
        console_size=_size(body.console_size),
    )
    async with open_container(request, or_service=True, needs_state=False) as found:
        record = await found.exec_create(config)
    return json_response({"Id": record.id}, 201)


def _size(numbers: tuple[int, ...]) -> tuple[int, int] | None:
    if not numbers or numbers == (0, 0):
        return None
    if len(numbers) != 2 or not all(0 <= number < 1 << 16 for number in numbers):
        raise InvalidArgument("ConsoleSize: give the terminal's height and width, each between 0 and 65535")
    return numbers[0], numbers[1]


async def start(request: web.Request) -> web.StreamResponse:
    """Start an exec, detached or attached to the client's connection."""
    body = await read_body(request, ExecStartRequest) if request.can_read_body else ExecStartRequest()
    size = _size(body.console_size)
    async with open_exec(request) as found:
        if found.container.state.status != RunStatus.RUNNING:
            raise Conflict(f"container {found.container.id} is not running")
        if body.detach:
            await found.start(detach=True, console_size=size)
            return empty_response(200)
        config = found.record.config
        keys = parse_detach_keys(config.detach_keys) if config.tty else None
        multiplexed = not body.tty
        connection = hijack(request, multiplexed=multiplexed)
        async with finishing(connection, multiplexed=multiplexed):
            stream = await found.start(console_size=size)
            if stream is not None:
                with cancelled_at_shutdown(request.app):
                    await relay(connection, stream, multiplexed=multiplexed, detach_keys=keys)
    return HijackedResponse()


async def resize(request: web.Request) -> web.Response:
    """Resize an exec's terminal."""
    height, width = terminal_size(request)
    async with open_exec(request) as found:
        if found.container.state.status != RunStatus.RUNNING:
            raise Conflict(f"container {found.container.id} is not running")
        await found.resize(height, width)
    return empty_response(200)


async def inspect(request: web.Request) -> web.Response:
    async with open_exec(request) as found:
        return json_response(exec_view(found.record))


ROUTES = (
    Route("POST", "/containers/{id}/exec", create, DEPLOY),
    Route("POST", "/exec/{id}/start", start, DEPLOY),
    Route("POST", "/exec/{id}/resize", resize, DEPLOY),
    Route("GET", "/exec/{id}/json", inspect, DEPLOY),
)
