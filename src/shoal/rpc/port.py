"""The node port: the API of managers for other nodes, over mutual TLS.

Each route declares which nodes may use it. That is checked here, by the verified certificate, before a handler runs.
This module knows nothing about the handlers.
"""

from __future__ import annotations

import os
import socket
import ssl
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from enum import Enum
from typing import Any, NamedTuple, TypeVar
from urllib.parse import quote

import msgspec
import structlog
from aiohttp import web
from aiohttp.typedefs import Middleware

from shoal.errors import Forbidden, InvalidArgument, NotLeader, ShoalError, Unauthenticated
from shoal.lib.addresses import join_address
from shoal.model.base import Struct
from shoal.model.node_port import Identity, RefusedCall
from shoal.model.states import Role
from shoal.rpc.begun_response import break_off_if_begun
from shoal.rpc.listener import Listener
from shoal.rpc.tls import has_expired, identity_of
from shoal.rpc.tunnel import TunnelEnd
from shoal.rpc.unexpected_errors import unexpected_error_text

_log = structlog.get_logger(__name__)

MAX_BODY_BYTES = 8 << 20
# without a certificate; a request to join has about a kilobyte
MAX_STRANGER_BODY_BYTES = 32 << 10
# forwarded requests carry the tokens of registries
_HEADER_LIMITS = {"max_line_size": 64 << 10, "max_field_size": 64 << 10}
SHUTDOWN_TIMEOUT_SECONDS = 1.0
# Connections that wait to be accepted; net.core.somaxconn may allow fewer. Others are retried at growing intervals.
BACKLOG = 65_535
# each name is the only one that some version knows
REFUSAL_HEADERS = ("X-Shoal-Refusal", "X-Shoal-RefusedCall")
MAX_REFUSAL_CHARACTERS = 500
MEDIA_TYPE = "application/msgpack"

S = TypeVar("S", bound=Struct)
_encoder = msgspec.msgpack.Encoder()


class Admits(Enum):
    """Who may use a route."""

    ANYONE = "anyone, even without a certificate"
    KNOWN_NODES = "nodes of this swarm, even with an expired certificate"
    NODES = "nodes of this swarm"
    MANAGERS = "managers of this swarm"


Handler = Callable[[web.Request, Identity | None], Awaitable[web.StreamResponse]]
# Raises Forbidden if the node was removed, or its role has changed since the certificate was issued.
CheckMember = Callable[[Identity, Admits], Awaitable[None]]


class PortRoute(NamedTuple):
    """A route: method, path, who may use it, and its handler."""

    method: str
    path: str
    admits: Admits
    handler: Handler


class NodePort:
    """The server of the node port.

    Args:
        routes: the routes to serve.
        cluster_id: of this swarm; certificates of other swarms are refused.
        check_member: checks a verified identity against the store.
        node_count: returns how many nodes the swarm has.
    """

    def __init__(
        self,
        routes: Iterable[PortRoute],
        cluster_id: str,
        check_member: CheckMember,
        node_count: Callable[[], int] = lambda: 0,
    ) -> None:
        self._node_count = node_count
        self._cluster_id = cluster_id
        self._check_member = check_member
        self._application = application = web.Application(
            client_max_size=MAX_BODY_BYTES,
            middlewares=[_close_for_strangers, _return_errors],
            handler_args=_HEADER_LIMITS,
        )
        routes = tuple(routes)
        self._routes = tuple((route.method, route.path) for route in routes)
        for route in routes:
            application.router.add_route(route.method, route.path, self._guard(route))
        self._runner = web.AppRunner(
            application, handle_signals=False, access_log=None, shutdown_timeout=SHUTDOWN_TIMEOUT_SECONDS
        )
        self._host = ""
        # by the number that was asked for; two while the manager moves to another port
        self._listeners: dict[int, Listener] = {}

    def mount(self, prefix: str, application: web.Application, admits: Admits) -> None:
        """Serve another application below `prefix`."""
        application.middlewares.insert(0, self._guard_all(admits))
        self._application.add_subapp(prefix, application)

    def _guard_all(self, admits: Admits) -> Middleware:
        @web.middleware
        async def guarded(
            request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
        ) -> web.StreamResponse:
            await self._admit(request, admits)
            return await handler(request)

        return guarded

    async def start(self, host: str, port: int, context: ssl.SSLContext) -> None:
        """Start listening. Raises InvalidArgument if the address can't be used."""
        await self._runner.setup()
        self._host = host
        self.open(port, context)

    def open(self, port: int, context: ssl.SSLContext) -> None:
        """Listen on this port, too. Raises InvalidArgument if it can't be used."""
        assert self._runner.server is not None, "the runner is set up"
        if port not in self._listeners:
            listener = Listener(self._runner.server, self._node_count)
            self._listen(listener, port, context)
            self._listeners[port] = listener

    def serve_tunnel(self, tunnel: TunnelEnd) -> None:
        """Serve the connection in a tunnel like any other, unless the port has stopped."""
        if self._listeners:
            next(iter(self._listeners.values())).serve_tunnel(tunnel)
        else:
            tunnel.close()

    async def close(self, port: int) -> None:
        """Stop listening on one of the ports. Connections of nodes stay open."""
        if (listener := self._listeners.pop(port, None)) is not None:
            await listener.stop()

    async def renew(self, context: ssl.SSLContext) -> None:
        """Use new certificates. Open connections stay open."""
        for port, listener in self._listeners.items():
            self._listen(listener, port, context)

    async def move(self, host: str, context: ssl.SSLContext) -> None:
        """Listen on another address of the host. Raises InvalidArgument if it can't be used."""
        before, self._host = self._host, host
        if host == before:
            return
        try:
            await self.renew(context)
        except InvalidArgument:
            # so that the next call retries
            self._host = before
            raise

    def _listen(self, listener: Listener, port: int, context: ssl.SSLContext) -> None:
        listener.close()
        try:
            listener.open(_open_port(self._host, port), context)
        except OSError as error:
            raise _cannot_listen(self._host, port, error) from error

    @property
    def port(self) -> int:
        """The port number."""
        assert self._listeners, "the port has been started"
        return next(iter(self._listeners.values())).port

    @property
    def routes(self) -> tuple[tuple[str, str], ...]:
        """Method and path of every route, except those of mounted applications."""
        return self._routes

    async def stop(self) -> None:
        """Stop listening and close all connections."""
        for port in list(self._listeners):
            await self.close(port)
        await self._runner.cleanup()

    def _guard(self, route: PortRoute) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
        async def guarded(request: web.Request) -> web.StreamResponse:
            if route.admits is not Admits.ANYONE:
                await self._admit(request, route.admits)
            elif not _certificate_of(request):
                _check_stranger_body(request)
            return await route.handler(request, identity_of(_certificate_of(request)))

        return guarded

    async def _admit(self, request: web.Request, admits: Admits) -> None:
        certificate = _certificate_of(request)
        identity = identity_of(certificate)
        if identity is None:
            raise Unauthenticated("this requires a node certificate of the swarm: join it first")
        if identity.cluster_id != self._cluster_id:
            raise Forbidden(f"node {identity.node_id} belongs to another swarm ({identity.cluster_id})")
        if admits is not Admits.KNOWN_NODES and has_expired(certificate, time.time()):
            raise Unauthenticated(
                f"the certificate of node {identity.node_id} is expired or not yet valid: renew it, "
                "and check that the clocks of both hosts agree"
            )
        if admits is Admits.MANAGERS and identity.role != Role.MANAGER:
            raise Forbidden(f"node {identity.node_id} is a {identity.role.value}: only managers may do this")
        await self._check_member(identity, admits)


def _check_stranger_body(request: web.Request) -> None:
    if (request.content_length or 0) > MAX_STRANGER_BODY_BYTES or "Content-Encoding" in request.headers:
        raise InvalidArgument(f"without a certificate, send at most {MAX_STRANGER_BODY_BYTES} bytes, uncompressed")


def _open_port(host: str, port: int) -> socket.socket:
    """Return a listening socket. On `::` it is for IPv4, too, as everywhere else."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, port), family=family, backlog=BACKLOG, dualstack_ipv6=host == "::")


def check_can_listen(host: str, port: int) -> None:
    """Raise InvalidArgument if this host can't listen on the address, to check it before making changes."""
    try:
        _open_port(host, port).close()
    except OSError as error:
        raise _cannot_listen(host, port, error) from error


def _cannot_listen(host: str, port: int, error: OSError) -> InvalidArgument:
    # in Docker's words: the exception's own also repeat the address
    reason = os.strerror(error.errno).lower() if error.errno else str(error)
    return InvalidArgument(f"cannot listen on {join_address(host, port)}: {reason}; choose another --listen-addr")


def _certificate_of(request: web.Request) -> Mapping[str, Any] | None:
    transport = request.transport
    return transport.get_extra_info("peercert") if transport is not None else None


@web.middleware
async def _close_for_strangers(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Give each request without a certificate a connection of its own, and so all of a connection's limits."""
    response = await handler(request)
    if not _certificate_of(request):
        response.force_close()
    return response


@web.middleware
async def _return_errors(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    try:
        return await handler(request)
    except ShoalError as error:
        break_off_if_begun(request, error.message)
        address = error.leader_address if isinstance(error, NotLeader) else ""
        return _refuse(error.message, error.status, address)
    except web.HTTPException as error:
        return _refuse(error.reason, error.status)
    except ConnectionResetError:
        if request.transport is not None and not request.transport.is_closing():
            raise
        # aiohttp would log a traceback for each caller that leaves or is dropped
        return _refuse("the connection was closed", 400)
    except Exception as error:
        _log.exception("a node's request failed", method=request.method, path=request.path)
        break_off_if_begun(request, str(error))
        return _refuse(unexpected_error_text(error), 500)


def _refuse(message: str, status: int, leader_address: str = "") -> web.Response:
    response = reply(RefusedCall(message=message, leader_address=leader_address), status)
    # a client that opens a WebSocket doesn't see the body of a refusal
    for header in REFUSAL_HEADERS:
        response.headers[header] = quote(message[:MAX_REFUSAL_CHARACTERS], safe=" ")
    return response


def reply(body: Struct, status: int = 200) -> web.Response:
    """Return a response whose body is `body` in msgpack."""
    return web.Response(body=_encoder.encode(body), status=status, content_type=MEDIA_TYPE)


async def read_call(request: web.Request, kind: type[S]) -> S:
    """Read the body of a request. Raises InvalidArgument."""
    try:
        return msgspec.msgpack.decode(await request.read(), type=kind)
    except msgspec.DecodeError as error:
        raise InvalidArgument(f"the body is not a valid {kind.__name__}: {error}") from error
