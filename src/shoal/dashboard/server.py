"""The dashboard's web server."""

from __future__ import annotations

import asyncio
import hashlib
import json
import secrets
import shlex
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from importlib import resources
from typing import Any
from urllib.parse import quote

from aiohttp import web

from shoal.client.connection import Client, RemoteError
from shoal.core.effects.keys import ACCEPT_FLAG, ONLY_THESE
from shoal.dashboard.actions import ACTIONS, COMMAND_SECONDS, LAB_ACTIONS, Action, fill
from shoal.dashboard.details import service_details, service_tasks, stack_state, volume_snapshots
from shoal.dashboard.log_stream import LogChoice, last_lines
from shoal.dashboard.security import SECURITY_HEADERS, cookie_name, is_same, refusal
from shoal.dashboard.swarm_feed import SwarmFeed
from shoal.dashboard.tab import serve_tab
from shoal.dashboard.usage import service_usage
from shoal.errors import Conflict, Forbidden, InvalidArgument, ShoalError
from shoal.lib.json_types import Json
from shoal.model.base import Struct

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
KINDS = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
# what the page reads of the API as it is, with the parameters that it may give; `name` goes into the path
PASSED_ON: Mapping[str, tuple[str, tuple[str, ...]]] = {
    "status": ("/shoal/status", ()),
    "applications": ("/shoal/applications", ()),
    "role": ("/shoal/role", ()),
    "history": ("/shoal/history", ()),
    "audit": ("/shoal/audit", ("last",)),
    "routes": ("/shoal/routes", ()),
    "volumes": ("/shoal/volumes", ()),
    "standby": ("/shoal/standby", ()),
    "moves": ("/shoal/moves", ()),
    "targets": ("/shoal/volumes/{name}/targets", ()),
    "drain": ("/shoal/nodes/{name}/drain", ()),
    "deployments": ("/shoal/stacks/{name}/deployments", ()),
    "backups": ("/shoal/backups", ()),
    "links": ("/shoal/nodes/links", ("node",)),
    "top": ("/shoal/top", ("stack",)),
    "usage": ("/shoal/nodes/usage", ("node", "past", "hours")),
}
# each open log, and each request that waits for a node, takes one
MAX_THREADS = 64
_SERVICE = "/data/services/{id:[0-9a-z]+}"


class DashboardSettings(Struct):
    """How the dashboard was started.

    `tls_flags` are the flags with which the `shoal` command reaches the daemon. `in_lab`: faults can be injected.
    """

    port: int
    token: str
    read_only: bool = False
    in_lab: bool = False
    tls_flags: tuple[str, ...] = ()


class Dashboard:
    """Serves the page and its data.

    Args:
        settings: how it was started.
        client, connect: see `SwarmFeed`.
    """

    def __init__(self, settings: DashboardSettings, client: Client, connect: Callable[[], Client]) -> None:
        self._settings = settings
        self._session = secrets.token_urlsafe(32)
        self.feed = SwarmFeed(client, connect)
        self._actions = ACTIONS | (LAB_ACTIONS if settings.in_lab else {})

    def application(self) -> web.Application:
        """Return the application; it follows the swarm while it runs."""
        application = web.Application(middlewares=[self._guard])
        application.add_routes(
            [
                web.get("/", self._page),
                web.get("/page/{name}", self._asset),
                web.get("/data/swarm", self._swarm),
                web.get("/data/stream", self._stream),
                web.get("/data/snapshots", self._snapshots),
                web.get("/data/{name}", self._passed_on),
                web.get(_SERVICE, self._service),
                web.get(f"{_SERVICE}/tasks", self._tasks),
                web.get(f"{_SERVICE}/runs", self._runs),
                web.get(f"{_SERVICE}/usage", self._usage),
                web.get(f"{_SERVICE}/last-lines", self._last_lines),
                web.post("/plans/{action}", self._plan),
                web.post("/commands/{action}", self._command),
            ]
        )
        application.cleanup_ctx.append(self._following)
        return application

    async def _following(self, application: web.Application) -> AsyncIterator[None]:
        del application
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(MAX_THREADS))
        task = asyncio.create_task(self.feed.run(), name="swarm feed")
        yield
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    @web.middleware
    async def _guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        response: web.StreamResponse
        name = cookie_name(self._settings.port)
        if reason := refusal(request.headers, self._settings.port):
            response = web.Response(status=HTTPStatus.FORBIDDEN, text=reason)
        elif request.path == "/" and is_same(request.query.get("token"), self._settings.token):
            response = web.Response(status=HTTPStatus.SEE_OTHER, headers={"Location": "/"})
            response.set_cookie(name, self._session, httponly=True, samesite="Strict", path="/")
        elif not is_same(request.cookies.get(name), self._session):
            text = "Open the address that `shoal dashboard` has printed."
            response = web.Response(status=HTTPStatus.UNAUTHORIZED, text=text)
        else:
            try:
                response = await handler(request)
            except ShoalError as error:
                status = error.status
                response = web.json_response({"error": error.message}, status=status)
            except web.HTTPException as error:
                response = web.Response(status=error.status, text=error.reason)
        if not response.prepared:
            response.headers.update(SECURITY_HEADERS)
        return response

    # -- pages

    async def _page(self, request: web.Request) -> web.Response:
        del request
        return _file("index.html")

    async def _asset(self, request: web.Request) -> web.Response:
        return _file(request.match_info["name"])

    # -- data

    async def _swarm(self, request: web.Request) -> web.Response:
        del request
        actions = {name: _action_view(action) for name, action in self._actions.items()}
        state = self.feed.snapshot() | {
            "actions": {} if self._settings.read_only else actions,
            "readOnly": self._settings.read_only,
            "inLab": self._settings.in_lab,
        }
        response = web.json_response(state, dumps=_compact)
        response.enable_compression()
        return response

    async def _stream(self, request: web.Request) -> web.StreamResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await serve_tab(self.feed, socket)
        return socket

    async def _passed_on(self, request: web.Request) -> web.Response:
        if request.match_info["name"] not in PASSED_ON:
            raise web.HTTPNotFound
        path, names = PASSED_ON[request.match_info["name"]]
        path = path.format(name=quote(request.query.get("name", ""), safe=""))
        query = {name: tuple(request.query.getall(name)) for name in names if name in request.query}
        return await self._respond(lambda client: client.get(path, query))

    async def _snapshots(self, request: web.Request) -> web.Response:
        return await self._respond(lambda client: volume_snapshots(client, request.query.get("volume", "")))

    async def _service(self, request: web.Request) -> web.Response:
        service_id, hides_values = request.match_info["id"], "values" not in request.query
        return await self._respond(lambda client: service_details(client, service_id, hides_values=hides_values))

    async def _tasks(self, request: web.Request) -> web.Response:
        return await self._respond(lambda client: service_tasks(client, request.match_info["id"]))

    async def _runs(self, request: web.Request) -> web.Response:
        return await self._respond(lambda client: client.get(f"/shoal/services/{request.match_info['id']}/runs"))

    async def _usage(self, request: web.Request) -> web.Response:
        service_id = request.match_info["id"]
        running = [key for key, row in self.feed.tasks.items() if row[0] == service_id and row[3] == "running"]
        usage = await service_usage(self.feed, service_id, running, request.query.get("hours"))
        return web.json_response(usage, dumps=_compact)

    async def _last_lines(self, request: web.Request) -> web.Response:
        choice = LogChoice(service=request.match_info["id"], task=request.query.get("task", ""))
        return await self._respond(lambda client: last_lines(client, choice))

    async def _respond(self, read: Callable[[Client], object]) -> web.Response:
        """Respond with what a blocking function reads from the manager."""
        try:
            return web.json_response(await self.feed.ask(read), dumps=_compact)
        except RemoteError as error:
            return web.json_response({"error": error.message}, status=error.http_status)

    # -- commands

    async def _read_action(self, request: web.Request) -> tuple[Action, dict[str, str], list[str]]:
        """Return the requested action, its fields, and the words of its command. Raises Forbidden, InvalidArgument."""
        if self._settings.read_only:
            raise Forbidden("the dashboard is read-only")
        action = self._actions.get(request.match_info["action"])
        if action is None:
            raise InvalidArgument(f"unknown action {request.match_info['action']}")
        try:
            values = await request.json()
        except (ValueError, LookupError, RecursionError):  # LookupError: an unknown charset
            values = None
        if not isinstance(values, dict) or not all(isinstance(value, str) for value in values.values()):
            raise InvalidArgument("send the fields of the action as a JSON object of texts")
        return action, values, fill(action, values)

    async def _plan(self, request: web.Request) -> web.Response:
        action, values, words = await self._read_action(request)
        if not action.asks:
            raise InvalidArgument(f"action {request.match_info['action']} has no dry run")
        basis = await self._basis(values)
        return web.json_response(await self._dry_run(action, words) | {"basis": basis})

    async def _basis(self, values: Mapping[str, str]) -> str:
        """Return a digest of the service or the stack that a question is about, if any. Raises ShoalError.

        The dry run's text can't stand for it: a rollback and its reverse may read the same.
        """
        if "service" in values:
            found = await self.feed.ask(lambda client: client.get(f"/services/{quote(values['service'], safe='')}"))
            state = [found["ID"], found["Spec"]]
        elif "stack" in values:
            state = await self.feed.ask(lambda client: stack_state(client, values["stack"]))
        else:
            return ""
        return hashlib.sha256(json.dumps(state, sort_keys=True).encode()).hexdigest()

    async def _dry_run(self, action: Action, words: Sequence[str]) -> Json:
        """Return what a command says that it would do. With the flag, it warns of each loss instead of refusing."""
        code, output = await self._run([*words, "--dry-run", *["--accept-losses"] * action.needs_consent])
        lines = [line for line in output.splitlines() if not line.startswith(ONLY_THESE)]
        flags = (line.removeprefix(ONLY_THESE) for line in output.splitlines() if line.startswith(ONLY_THESE))
        keys = [word for line in flags for word in line.split() if word != ACCEPT_FLAG]
        losses = [line for line in lines if line.startswith("warning: ")] if action.needs_consent else []
        return {"lines": lines, "losses": losses, "keys": keys, "failed": code != 0}

    async def _command(self, request: web.Request) -> web.Response:
        action, values, words = await self._read_action(request)
        program = action.program
        if values.get("basis") and values["basis"] != await self._basis(values):
            name = values.get("service") or values.get("stack")
            raise Conflict(f"{name} has changed since the question, so nothing was run: ask again")
        # the command refuses any other losses than those that the page has shown
        if action.needs_consent and (keys := values.get("accepted", "").split()):
            program, words = "shoal", [*words, *(f"{ACCEPT_FLAG}={key}" for key in keys)]
        code, output = await self._run(words)
        shown = shlex.join([program, *words])
        status = HTTPStatus.OK if code == 0 else HTTPStatus.CONFLICT
        return web.json_response({"command": shown, "output": output, "failed": code != 0}, status=status)

    async def _run(self, words: Sequence[str]) -> tuple[int, str]:
        return await run_command(["--host", self.feed.client.host, *self._settings.tls_flags, *words], COMMAND_SECONDS)


async def run_command(words: Sequence[str], limit_seconds: float) -> tuple[int, str]:
    """Run the `shoal` command; return its exit code and output."""
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        "shoal.cli",
        *words,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        async with asyncio.timeout(limit_seconds):
            output, _ = await process.communicate()
    except TimeoutError:
        process.kill()
        await process.wait()
        return 1, f"no result within {limit_seconds:.0f} s, but the swarm may have got the request"
    return process.returncode or 0, output.decode(errors="replace").strip()


def _action_view(action: Action) -> dict[str, Any]:
    return {
        "words": [action.program, *action.words],
        "role": action.role,
        "asks": action.asks,
        "onlyStarts": action.only_starts,
        "isDestructive": action.is_destructive,
    }


def _compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def _file(name: str) -> web.Response:
    folder = resources.files("shoal.dashboard").joinpath("page")
    found = {each.name: each for each in folder.iterdir()}.get(name)
    kind = KINDS.get(name[name.rfind(".") :]) if "." in name else None
    if found is None or kind is None:
        raise web.HTTPNotFound
    return web.Response(body=found.read_bytes(), content_type=kind, charset="utf-8")
