"""A manager's two parts in tunnels (`rpc/tunnel.py`): as the intermediary, and as the target."""

from __future__ import annotations

import contextlib
import ipaddress
from collections import Counter
from collections.abc import Callable, Iterator

from aiohttp import web

from shoal.errors import Forbidden, InvalidArgument, NotFound, Unavailable
from shoal.lib.addresses import without_mapping
from shoal.manager.manager import Manager
from shoal.model.node_port import Identity
from shoal.rpc.tunnel import MAX_TUNNEL_FRAME_BYTES, TUNNEL_EXIT_PATH, TunnelEnd, pass_on, tunnel_of
from shoal.rpc.websocket import FrameSocket

MAX_TUNNELS = 1024
MAX_TUNNELS_OF_NODE = 128


def client_host(request: web.Request) -> str:
    """Return the caller's address as other nodes write it, also if the request has come through a tunnel."""
    tunnel = _tunnel_under(request)
    return tunnel.origin if tunnel is not None else without_mapping(request.remote or "")


def _tunnel_under(request: web.Request) -> TunnelEnd | None:
    if request.get_extra_info("peername") is None:
        # the end of a tunnel would pass for a caller on loopback
        raise Unavailable("the connection was closed")
    return tunnel_of(request.get_extra_info)


class Tunnels:
    """`serve_connection` hands the connection in a tunnel to the node port."""

    def __init__(self, manager: Manager, serve_connection: Callable[[TunnelEnd], None]) -> None:
        self._manager = manager
        self._serve_connection = serve_connection
        self._counts = Counter[str]()

    async def pass_on(self, request: web.Request, identity: Identity | None) -> web.StreamResponse:
        """Pass a node's connection on to the node port of a manager, and nowhere else."""
        assert identity is not None, "the route admits only nodes"
        if _tunnel_under(request) is not None:
            raise Forbidden("a tunnel can't be opened through a tunnel")
        target = request.query.get("target", "")
        statuses = (node.manager_status for node in self._manager.store.view.managers())
        if not any(status is not None and status.address == target for status in statuses):
            raise NotFound(f'target: no manager of this swarm has the address "{target}"')
        with self._counted(identity.node_id):
            query = {"origin": client_host(request)}
            onward = await self._manager.dialer.open_hop(target, TUNNEL_EXIT_PATH, query, _may_stall(request))
            with contextlib.closing(onward):
                web_socket, hop = await _accept_hop(request)
                with contextlib.closing(hop):
                    await pass_on(hop, onward)
            await hop.wait_closed()
            await onward.wait_closed()
        return web_socket

    async def serve_exit(self, request: web.Request, _identity: Identity | None) -> web.StreamResponse:
        """Serve a connection that another manager passes on. Its node still has to show its own certificate."""
        origin = request.query.get("origin", "")
        try:
            ipaddress.ip_address(origin)
        except ValueError:
            raise InvalidArgument(f'origin: "{origin}" is no IP address') from None
        web_socket, hop = await _accept_hop(request)
        try:
            end = TunnelEnd(hop, origin=origin)
            self._serve_connection(end)
            await end.carry()
        finally:
            await hop.wait_closed()
        return web_socket

    @contextlib.contextmanager
    def _counted(self, node_id: str) -> Iterator[None]:
        if self._counts.total() >= MAX_TUNNELS or self._counts[node_id] >= MAX_TUNNELS_OF_NODE:
            raise Unavailable("this manager passes on too many connections: repair the direct path")
        self._counts[node_id] += 1
        try:
            yield
        finally:
            self._counts -= Counter([node_id])


def _may_stall(request: web.Request) -> bool:
    return request.query.get("may-stall") == "1"


async def _accept_hop(request: web.Request) -> tuple[web.WebSocketResponse, FrameSocket]:
    web_socket = web.WebSocketResponse(max_msg_size=MAX_TUNNEL_FRAME_BYTES, compress=False)
    await web_socket.prepare(request)
    return web_socket, FrameSocket(web_socket, may_stall=_may_stall(request))
