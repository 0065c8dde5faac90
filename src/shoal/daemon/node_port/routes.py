"""The routes of a manager's node port: certificates, sessions, streams, images, Raft, and forwarded API requests."""

from __future__ import annotations

from functools import partial

from aiohttp import web

from shoal.core.data.volumes.kept_from_pruning import needed_volumes
from shoal.core.dispatch.session_pace import check_period_seconds
from shoal.daemon.node_port.image_registry import BLOB_PATH, MANIFEST_PATH, ImageRegistry
from shoal.daemon.node_port.tunnels import Tunnels, client_host
from shoal.errors import Conflict, Forbidden, Unauthenticated, Unavailable
from shoal.manager.group.former_address import HELLO_PATH
from shoal.manager.group.raft_transport import RAFT_PATH, SNAPSHOT_PATH
from shoal.manager.manager import HEALTH_PATH, RELAY_PATH, Manager
from shoal.manager.sessions.session import max_silence_seconds
from shoal.model.node_port import (
    Acknowledged,
    AttachCall,
    CertificateCall,
    DataKeyResponse,
    Identity,
    JoinGroupCall,
    NeededVolumes,
    NewDataKeyCall,
    ReleaseCall,
    RootResponse,
    Subnets,
)
from shoal.model.objects import Node
from shoal.model.states import Role
from shoal.rpc.dialer import ROOT_PATH
from shoal.rpc.port import Admits, NodePort, PortRoute, read_call, reply
from shoal.rpc.relay import splice
from shoal.rpc.tunnel import TUNNEL_EXIT_PATH, TUNNEL_PATH, TunnelEnd
from shoal.rpc.websocket import MAX_FRAME_BYTES, FrameSocket, WebSocketLink

CERTIFICATE_PATH = "/certificate"
RENEW_PATH = "/certificate/renew"
SESSION_PATH = "/session"
STREAM_PATH = "/streams/{id}"
API_PREFIX = "/docker"
JOIN_PATH = "/raft/join"
DATA_KEY_PATH = "/raft/key"
NEW_DATA_KEY_PATH = "/raft/key/new"
OTHER_STORE = (
    "the managers of this swarm keep its state {here}, and this one was started to keep it {there}: "
    "restart shoald {remedy}"
)
ATTACH_PATH = "/attachments"
RELEASE_PATH = "/attachments/release"
SUBNETS_PATH = "/subnets"
NEEDED_VOLUMES_PATH = "/volumes/needed"
PROMISE_PATH = "/standby/promise"


def make_node_port(manager: Manager, cluster_id: str, api: web.Application, images: ImageRegistry) -> NodePort:
    """Return a manager's node port. The table below defines which callers each route admits.

    `api` is Docker's API for requests forwarded by other managers; `images` serves the swarm's own images.
    """
    handlers = _Handlers(manager, images)

    def serve_tunnel(tunnel: TunnelEnd) -> None:
        port.serve_tunnel(tunnel)

    tunnels = Tunnels(manager, serve_tunnel)
    routes = (
        PortRoute("POST", ROOT_PATH, Admits.ANYONE, handlers.root),
        PortRoute("POST", CERTIFICATE_PATH, Admits.ANYONE, handlers.certificate),
        PortRoute("POST", RENEW_PATH, Admits.KNOWN_NODES, handlers.renew),
        PortRoute("POST", HELLO_PATH, Admits.KNOWN_NODES, handlers.hello),
        PortRoute("POST", ATTACH_PATH, Admits.NODES, handlers.attach),
        PortRoute("POST", RELEASE_PATH, Admits.NODES, handlers.release),
        PortRoute("POST", SUBNETS_PATH, Admits.NODES, handlers.subnets),
        PortRoute("POST", NEEDED_VOLUMES_PATH, Admits.NODES, handlers.needed_volumes),
        PortRoute("POST", PROMISE_PATH, Admits.NODES, handlers.promise),
        PortRoute("GET", SESSION_PATH, Admits.NODES, handlers.session),
        PortRoute("GET", STREAM_PATH, Admits.NODES, handlers.stream),
        PortRoute("GET", MANIFEST_PATH, Admits.NODES, handlers.image_manifest),
        PortRoute("GET", BLOB_PATH, Admits.NODES, handlers.image_blob),
        PortRoute("GET", TUNNEL_PATH, Admits.NODES, tunnels.pass_on),
        PortRoute("GET", TUNNEL_EXIT_PATH, Admits.MANAGERS, tunnels.serve_exit),
        PortRoute("GET", RELAY_PATH, Admits.MANAGERS, handlers.relay),
        PortRoute("POST", HEALTH_PATH, Admits.MANAGERS, handlers.health),
        PortRoute("POST", JOIN_PATH, Admits.MANAGERS, handlers.join),
        PortRoute("POST", DATA_KEY_PATH, Admits.MANAGERS, handlers.data_key),
        PortRoute("POST", NEW_DATA_KEY_PATH, Admits.MANAGERS, handlers.new_data_key),
        PortRoute("GET", RAFT_PATH, Admits.MANAGERS, handlers.raft),
        PortRoute("POST", SNAPSHOT_PATH, Admits.MANAGERS, handlers.snapshot),
    )
    port = NodePort(routes, cluster_id, partial(check_member, manager), lambda: manager.store.view.count(Node))
    port.mount(API_PREFIX, api, Admits.MANAGERS)
    return port


async def check_member(manager: Manager, identity: Identity, admits: Admits) -> None:
    """Reject removed nodes, and on routes for managers also demoted ones, which may still renew their certificates.

    This manager's store may be outdated. Without contact to a leader, it may even lack members of the Raft group that
    it needs for an election, so it admits everyone with a valid certificate. Otherwise it catches up before it rejects
    a node, because a node that is told it was removed stops all its tasks. The leader never waits for that: it brings
    what the store lacks.

    Raises:
        Forbidden: the node was removed or demoted.
        Unavailable: the store could not catch up.
    """
    manager.note_call(identity.node_id)
    if not manager.is_current or not _why_refused(manager, identity, admits):
        return
    if identity.node_id == manager.leader_node_id:
        return
    await manager.store.barrier()
    if reason := _why_refused(manager, identity, admits):
        raise Forbidden(reason)


def _why_refused(manager: Manager, identity: Identity, admits: Admits) -> str:
    node = manager.store.view.get(Node, identity.node_id)
    if node is None:
        return f"node {identity.node_id} is no longer part of this swarm"
    demoted = node.spec.role == Role.WORKER and node.manager_status is None
    if admits is Admits.MANAGERS and demoted:
        return f"node {identity.node_id} is no longer a manager: it must renew its certificate"
    return ""


def required(identity: Identity | None) -> Identity:
    """Return the caller's identity on routes that admit only nodes."""
    if identity is None:
        raise Unauthenticated("this request requires the certificate of a node of the swarm")
    return identity


async def find_needed_volumes(manager: Manager, node_id: str) -> NeededVolumes:
    """Return what a node must keep as of now. Raises Unavailable without a leader."""
    await manager.store.barrier()
    return NeededVolumes(names=needed_volumes(manager.store.view, node_id))


class _Handlers:
    def __init__(self, manager: Manager, images: ImageRegistry) -> None:
        self._manager = manager
        self._images = images

    async def root(self, _request: web.Request, _identity: Identity | None) -> web.Response:
        return reply(RootResponse(root=self._manager.authority.root()))

    async def certificate(self, request: web.Request, _identity: Identity | None) -> web.Response:
        call = await read_call(request, CertificateCall)
        self._manager.require_leader("signs certificates")
        if self._manager.authority.role_of(call.token) is Role.MANAGER:
            self._check_store(call.uses_etcd)
        return reply(await self._manager.authority.admit(call))

    async def renew(self, request: web.Request, identity: Identity | None) -> web.Response:
        call = await read_call(request, CertificateCall)
        self._manager.require_leader("signs certificates")
        return reply(await self._manager.authority.renew(call, required(identity)))

    async def attach(self, request: web.Request, identity: Identity | None) -> web.Response:
        call = await read_call(request, AttachCall)
        self._manager.require_leader("attaches containers")
        return reply(await self._manager.attachments.attach(call, required(identity).node_id))

    async def release(self, request: web.Request, identity: Identity | None) -> web.Response:
        call = await read_call(request, ReleaseCall)
        self._manager.require_leader("attaches containers")
        return reply(await self._manager.attachments.release(call.task_ids, required(identity).node_id))

    async def subnets(self, request: web.Request, identity: Identity | None) -> web.Response:
        call = await read_call(request, Subnets)
        self._manager.require_leader("chooses subnets")
        return reply(await self._manager.control.networks.settle_claim(call, required(identity).node_id))

    async def needed_volumes(self, _request: web.Request, identity: Identity | None) -> web.Response:
        return reply(await find_needed_volumes(self._manager, required(identity).node_id))

    async def promise(self, _request: web.Request, identity: Identity | None) -> web.Response:
        store = self._manager.store
        await self._manager.promises.give(store.view, required(identity).node_id, store.clock.now_ns())
        return reply(Acknowledged())

    async def hello(self, _request: web.Request, _identity: Identity | None) -> web.Response:
        return reply(self._manager.transport.hello)

    async def health(self, _request: web.Request, _identity: Identity | None) -> web.Response:
        return reply(Acknowledged())

    async def join(self, request: web.Request, identity: Identity | None) -> web.Response:
        call = await read_call(request, JoinGroupCall)
        self._check_store(call.uses_etcd)
        members = self._manager.member_control
        if members is None:
            self._manager.require_leader("adds managers")
            raise Unavailable("this manager has just been elected: try again")
        return reply(await members.join(call, required(identity), client_host(request)))

    async def data_key(self, _request: web.Request, _identity: Identity | None) -> web.Response:
        """Give a new manager the key of the state in etcd."""
        self._check_store(uses_etcd=True)
        first, *others = self._manager.raft.key_file.keys
        cluster = self._manager.store.view.cluster()
        unlock_key = cluster.unlock_key if cluster is not None else ""
        return reply(DataKeyResponse(data_key=first, other_keys=tuple(others), unlock_key=unlock_key))

    async def new_data_key(self, request: web.Request, _identity: Identity | None) -> web.Response:
        from shoal.etcd.driver import EtcdDriver

        call = await read_call(request, NewDataKeyCall)
        driver = self._manager.raft
        if not isinstance(driver, EtcdDriver):
            raise Conflict("this manager doesn't keep the swarm's state in etcd")
        await driver.add_data_key(call.data_key, call.encrypts)
        return reply(Acknowledged())

    def _check_store(self, uses_etcd: bool) -> None:
        """Raise Conflict if a new manager was configured for another store than this one."""
        if uses_etcd == self._manager.uses_etcd:
            return
        stores = ("in etcd", "themselves") if self._manager.uses_etcd else ("themselves", "in etcd")
        remedy = "with the same --store as the others" if self._manager.uses_etcd else "without --store"
        raise Conflict(OTHER_STORE.format(here=stores[0], there=stores[1], remedy=remedy))

    async def session(self, request: web.Request, identity: Identity | None) -> web.StreamResponse:
        web_socket = await _accept(request)
        store = self._manager.store
        link = WebSocketLink(
            web_socket,
            silence_timeout=lambda: max_silence_seconds(store.view),
            min_check_interval=lambda: check_period_seconds(store.view.count(Node)),
        )
        try:
            await self._manager.serve_session(link, required(identity), client_host(request))
        finally:
            await link.wait_closed()
        return web_socket

    async def stream(self, request: web.Request, identity: Identity | None) -> web.StreamResponse:
        """Accept a stream that this manager has requested from the node."""
        stream_id = request.match_info["id"]
        streams = self._manager.streams_of(required(identity).node_id)
        streams.check_expected(stream_id)
        web_socket = await _accept(request)
        frames = FrameSocket(web_socket, may_stall=True)
        try:
            await streams.take(stream_id, frames).wait_closed()
        finally:
            await frames.wait_closed()
        return web_socket

    async def image_manifest(self, request: web.Request, identity: Identity | None) -> web.StreamResponse:
        return await self._images.manifest(request, required(identity))

    async def image_blob(self, request: web.Request, identity: Identity | None) -> web.StreamResponse:
        return await self._images.blob(request, required(identity))

    async def relay(self, request: web.Request, _identity: Identity | None) -> web.StreamResponse:
        """Open a stream to a node for another manager, and copy frames in both directions."""
        to_node = await self._manager.streams_of(request.match_info["id"]).open()
        try:
            web_socket = await _accept(request)
            frames = FrameSocket(web_socket, may_stall=True)
            try:
                await splice(frames, to_node)
            finally:
                await frames.wait_closed()
        finally:
            to_node.close()
        return web_socket

    async def raft(self, request: web.Request, identity: Identity | None) -> web.StreamResponse:
        web_socket = await _accept(request)
        frames = FrameSocket(web_socket)
        try:
            await self._manager.transport.serve(frames, required(identity))
        finally:
            await frames.wait_closed()
        return web_socket

    async def snapshot(self, request: web.Request, _identity: Identity | None) -> web.Response:
        await self._manager.transport.serve_snapshot(request.content.iter_any())
        return reply(Acknowledged())


async def _accept(request: web.Request) -> web.WebSocketResponse:
    web_socket = web.WebSocketResponse(max_msg_size=MAX_FRAME_BYTES, compress=False)
    await web_socket.prepare(request)
    return web_socket
