"""Which nodes each route of the node port admits, and the messages for refused nodes."""

from __future__ import annotations

import asyncio
import contextlib
import re
import ssl
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import ClientError, ClientSession, TCPConnector, web

from shoal import __version__
from shoal.ca.root import Subject, create_root, make_request, sign_request
from shoal.daemon.node_port.image_registry import ImageRegistry
from shoal.daemon.node_port.routes import make_node_port
from shoal.errors import Forbidden, NotFound, ShoalError, Unavailable
from shoal.lib.clock import SystemClock
from shoal.lib.ids import Ids
from shoal.manager.manager import Manager
from shoal.model.actions import Create
from shoal.model.messages import OpenSession, OpenStream, SessionOpened
from shoal.model.node_port import Acknowledged, CertificateCall, Identity, JoinTokens, MemberHello
from shoal.model.objects import Cluster, ManagerStatus, Node, NodeDescription, RootCA
from shoal.model.relay import Failed, InspectExec
from shoal.model.specs import NodeSpec
from shoal.model.states import Role
from shoal.raft.driver import DriverSettings, RaftDriver
from shoal.rpc.dialer import Dialer, fetch_root
from shoal.rpc.link import LinkClosed
from shoal.rpc.port import Admits, NodePort, PortRoute
from shoal.rpc.relay import ManagerEnd, NodeEnd
from shoal.rpc.tls import CertificateFiles, client_context, joining_context, server_context
from shoal.rpc.websocket import FrameSocket
from tests.doubles.fake_engine import FakeImages

HOUR_NS = 3_600_000_000_000
ROOT, OTHER_ROOT = create_root(time.time_ns()), create_root(time.time_ns())
CLUSTER = "cluster"


def make_files(
    folder: Path, root: RootCA, node_id: str, role: Role, cluster_id: str = CLUSTER, expiry_ns: int = HOUR_NS
) -> CertificateFiles:
    folder.mkdir(parents=True)
    made = make_request()
    files = CertificateFiles(roots=folder / "roots", certificate=folder / "certificate", key=folder / "key")
    subject = Subject(node_id=node_id, role=role, cluster_id=cluster_id)
    files.roots.write_text(ROOT.certificate)
    files.certificate.write_text(sign_request(root, made.request, subject, time.time_ns(), expiry_ns))
    files.key.write_text(made.key)
    return files


# the caller: root CA of its certificate, node id, role, swarm, validity
CALLERS: dict[str, tuple[RootCA, str, Role, str, int]] = {
    "manager": (ROOT, "m", Role.MANAGER, CLUSTER, HOUR_NS),
    "worker": (ROOT, "w", Role.WORKER, CLUSTER, HOUR_NS),
    "demoted manager": (ROOT, "w", Role.MANAGER, CLUSTER, HOUR_NS),
    "removed node": (ROOT, "gone", Role.WORKER, CLUSTER, HOUR_NS),
    "removed manager": (ROOT, "gone", Role.MANAGER, CLUSTER, HOUR_NS),
    "expired": (ROOT, "m", Role.MANAGER, CLUSTER, -60_000_000_000),
    "another root": (OTHER_ROOT, "m", Role.MANAGER, CLUSTER, HOUR_NS),
    "another swarm": (ROOT, "m", Role.MANAGER, "other", HOUR_NS),
}
NO_HANDSHAKE = "no handshake"
# the response of each route: the status code of a refusal, or 0 if it admits the caller
EVERYBODY = dict.fromkeys((*CALLERS, "nobody"), 0) | {"another root": NO_HANDSHAKE}
KNOWN_NODES = EVERYBODY | {"nobody": 401, "removed node": 403, "removed manager": 403, "another swarm": 403}
NODES = KNOWN_NODES | {"expired": 401}
MANAGERS = NODES | {"worker": 403, "demoted manager": 403}
ROUTES: dict[tuple[str, str], dict[str, int | str]] = {
    ("POST", "/root"): EVERYBODY,
    ("POST", "/certificate"): EVERYBODY,
    ("POST", "/certificate/renew"): KNOWN_NODES,
    ("POST", "/hello"): KNOWN_NODES,
    ("POST", "/attachments"): NODES,
    ("POST", "/attachments/release"): NODES,
    ("POST", "/subnets"): NODES,
    ("POST", "/volumes/needed"): NODES,
    ("POST", "/standby/promise"): NODES,
    ("GET", "/session"): NODES,
    ("GET", "/streams/{id}"): NODES,
    ("GET", "/v2/{name:.+}/manifests/{reference}"): NODES,
    ("GET", "/v2/{image}/blobs/{digest}"): NODES,
    ("GET", "/nodes/{id}/stream"): MANAGERS,
    ("GET", "/tunnel"): NODES,
    ("GET", "/tunnel/exit"): MANAGERS,
    ("POST", "/health"): MANAGERS,
    ("POST", "/raft/join"): MANAGERS,
    ("GET", "/raft"): MANAGERS,
    ("POST", "/raft/key"): MANAGERS,
    ("POST", "/raft/key/new"): MANAGERS,
    ("POST", "/raft/snapshot"): MANAGERS,
    ("GET", "/docker/version"): MANAGERS,
    ("POST", "/docker/v1.50/services/create"): MANAGERS,
}


def images_of(manager: Manager) -> ImageRegistry:
    return ImageRegistry(manager.store, FakeImages(), manager.remote_containers, "m")


@contextlib.asynccontextmanager
async def running_port(folder: Path) -> AsyncIterator[tuple[str, Manager]]:
    """Run the node port of a single manager that has a worker in its store."""
    files = make_files(folder / "server", ROOT, "m", Role.MANAGER)
    dialer = Dialer(client_context(files), files.certificate)
    settings = DriverSettings(
        raft_id=1, cluster_id=CLUSTER, folder=folder / "raft", random_int=lambda _most: 0, founds=True
    )

    async def open_raft(store, transport):
        return await RaftDriver.start(settings, store, transport)

    hello = MemberHello(raft_id=1, node_id="m", address="127.0.0.1:1")
    manager = Manager(SystemClock(), Ids(), open_raft, dialer, hello, folder / "promises.json")
    api = web.Application()

    async def answer(_request: web.Request) -> web.Response:
        return web.Response(text="docker")

    api.router.add_route("*", "/{tail:.*}", answer)
    port = make_node_port(manager, CLUSTER, api, images_of(manager))
    await manager.start()
    try:
        await manager.wait_until_leading()
        tokens = JoinTokens(worker="w", manager="m")
        members = (
            Node(
                id="m",
                spec=NodeSpec(role=Role.MANAGER),
                manager_status=ManagerStatus(raft_id=1, address="127.0.0.1:1"),
                number=1,
            ),
            Node(id="w", spec=NodeSpec(role=Role.WORKER), number=2),
        )
        cluster = Cluster(id=CLUSTER, root_ca=ROOT, join_tokens=tokens)
        await manager.store.update(lambda _view: [Create(object=value) for value in (cluster, *members)])
        await port.start("127.0.0.1", 0, server_context(files))
        yield f"127.0.0.1:{port.port}", manager
    finally:
        await manager.stop()
        await port.stop()
        await dialer.close()


async def try_route(address: str, context: ssl.SSLContext, method: str, path: str) -> int | str:
    """Return the status code of a refusal, 0 if the route admits the caller."""
    try:
        async with ClientSession(connector=TCPConnector(force_close=True)) as session:
            url = f"https://{address}{re.sub(r'{[^}]+}', 'some', path)}"
            if method == "GET" and not path.startswith("/docker"):
                async with session.ws_connect(url, ssl=context, server_hostname="swarm-manager"):
                    return 0
            async with session.request(
                method, url, data=b"\x80", ssl=context, server_hostname="swarm-manager"
            ) as response:
                body = await response.read()
                refused = response.status in (401, 403)
                assert not refused or body, "a refusal needs a message"
                return response.status if refused else 0
    except ClientError as error:
        status = getattr(error, "status", 0)
        # 404: the caller was admitted, but no such stream was requested
        return (status if status in (401, 403) else 0) if status else NO_HANDSHAKE


def test_which_nodes_each_route_admits(tmp_path):
    contexts = {
        name: client_context(make_files(tmp_path / name, root, node_id, role, cluster_id, life_ns))
        for name, (root, node_id, role, cluster_id, life_ns) in CALLERS.items()
    }
    contexts["nobody"] = joining_context(ROOT.certificate)

    async def scenario() -> None:
        async with running_port(tmp_path) as (address, _manager):
            for (method, path), wanted in ROUTES.items():
                for caller, expected in wanted.items():
                    found = await try_route(address, contexts[caller], method, path)
                    assert found == expected, f"{method} {path} to {caller}: {found}"

    asyncio.run(scenario())


def test_the_table_contains_every_route(tmp_path):
    async def scenario() -> None:
        async with running_port(tmp_path) as (_address, manager):
            port = make_node_port(manager, CLUSTER, web.Application(), images_of(manager))
            served = {(method, path) for method, path in port.routes if method != "HEAD"}
            assert served == {key for key in ROUTES if not key[1].startswith("/docker")}

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("caller", "words"),
    [
        ("expired", "the certificate of node m is expired or not yet valid: renew it"),
        ("removed manager", "no longer part of this swarm"),
        ("another swarm", "belongs to another swarm"),
        ("worker", "is a worker: only managers may do this"),
    ],
)
def test_refusals_explain_the_reason(tmp_path, caller, words):
    root, node_id, role, cluster_id, life_ns = CALLERS[caller]
    files = make_files(tmp_path / "caller", root, node_id, role, cluster_id, life_ns)

    async def scenario() -> None:
        async with running_port(tmp_path) as (address, _manager):
            dialer = Dialer(client_context(files), files.certificate)
            try:
                with pytest.raises(ShoalError, match=words):
                    await dialer.call(address, "/health", Acknowledged(), Acknowledged)
            finally:
                await dialer.close()

    asyncio.run(scenario())


def test_a_manager_of_another_swarm_is_not_trusted(tmp_path):
    files = make_files(tmp_path / "caller", OTHER_ROOT, "x", Role.WORKER)
    files.roots.write_text(OTHER_ROOT.certificate)

    async def scenario() -> None:
        async with running_port(tmp_path) as (address, _manager):
            assert await fetch_root(address) == ROOT.certificate
            dialer = Dialer(client_context(files), files.certificate)
            try:
                with pytest.raises(Unavailable, match=r"a certificate that this node does not trust .* join again"):
                    await dialer.call(address, "/certificate/renew", CertificateCall(request=""), Acknowledged)
            finally:
                await dialer.close()
        with pytest.raises(Unavailable, match="cannot reach the manager"):
            await fetch_root(address)

    asyncio.run(scenario())


def test_only_the_requested_node_can_open_a_stream(tmp_path):
    async def scenario() -> None:
        async with running_port(tmp_path) as (address, manager), asyncio.timeout(20):
            dialers = []
            for node_id, role in (("w", Role.WORKER), ("m", Role.MANAGER)):
                files = make_files(tmp_path / f"dials as {node_id}", ROOT, node_id, role)
                dialers.append(Dialer(client_context(files), files.certificate))
            worker, other = dialers
            try:
                links = {dialer: await dialer.open_link(address, "/session") for dialer in dialers}
                for dialer, node_id in ((worker, "w"), (other, "m")):
                    opening = OpenSession(node_id=node_id, description=NodeDescription(shoal_version=__version__))
                    await links[dialer].send(opening)
                    assert isinstance(await links[dialer].receive(), SessionOpened)
                for ask in (manager.open_stream("w"), other.open_frames(address, "/nodes/w/stream", may_stall=True)):
                    asking = asyncio.ensure_future(ask)
                    while not isinstance(asked := await links[worker].receive(), OpenStream):
                        pass
                    path = f"/streams/{asked.stream_id}"
                    with pytest.raises(NotFound, match="no request is pending for this stream"):
                        await other.open_frames(address, path)
                    frames = await worker.open_frames(address, path, may_stall=True)
                    end = await asking
                    if isinstance(end, FrameSocket):
                        end = ManagerEnd(end, "w")
                    await end.send(InspectExec(exec_id="x"))
                    assert await NodeEnd(frames).receive() == InspectExec(exec_id="x")
                    await NodeEnd(frames).send(Failed(status=404, message="No such exec instance: x"))
                    with pytest.raises(NotFound, match="No such exec instance: x"):
                        await end.receive()
                    # a stream can be opened only once
                    with pytest.raises(NotFound):
                        await worker.open_frames(address, path)
                    end.close()
                    with pytest.raises(LinkClosed):
                        await NodeEnd(frames).receive()
                    await frames.wait_closed()
                with pytest.raises(Unavailable, match="node nobody is no longer part of the swarm"):
                    await manager.open_stream("nobody")
                for link in links.values():
                    await link.wait_closed()
            finally:
                for dialer in dialers:
                    await dialer.close()

    asyncio.run(scenario())


def test_the_listener_can_move_to_another_address(tmp_path: Path) -> None:
    async def answer(_request: web.Request, _identity: Identity | None) -> web.Response:
        return web.Response()

    async def check(_identity: Identity, _admits: Admits) -> None:
        return

    async def body() -> None:
        context = server_context(make_files(tmp_path / "server", ROOT, "m", Role.MANAGER))
        port = NodePort((PortRoute("POST", "/x", Admits.ANYONE, answer),), CLUSTER, check)
        await port.start("127.0.0.1", 0, context)
        try:
            await port.move("127.0.0.2", context)
            here = f"127.0.0.2:{port.port}"
            client = client_context(make_files(tmp_path / "client", ROOT, "w", Role.WORKER))
            assert await try_route(here, client, "POST", "/x") == 0
            assert await try_route(f"127.0.0.1:{port.port}", client, "POST", "/x") == NO_HANDSHAKE
            number = port.port
            await port.move("127.0.0.2", context)
            assert port.port == number, "moving to the current address changes nothing"
        finally:
            await port.stop()

    asyncio.run(body())


@pytest.mark.parametrize("header", ["X-Shoal-Refusal", "X-Shoal-RefusedCall"])
@pytest.mark.parametrize("older_side", ["port", "dialer"])
def test_a_removed_node_learns_it_from_either_release(tmp_path, monkeypatch, header, older_side):
    monkeypatch.setattr(f"shoal.rpc.{older_side}.REFUSAL_HEADERS", (header,))
    files = make_files(tmp_path / "caller", *CALLERS["removed node"])

    async def scenario() -> None:
        async with running_port(tmp_path) as (address, _manager):
            dialer = Dialer(client_context(files), files.certificate)
            try:
                with pytest.raises(Forbidden, match="no longer part of this swarm"):
                    await dialer.open_link(address, "/session")
            finally:
                await dialer.close()

    asyncio.run(scenario())


@pytest.mark.parametrize(("curve", "expected"), [("prime256v1", 0), ("secp384r1", NO_HANDSHAKE)])
def test_a_node_offers_only_the_curve_of_its_setting(tmp_path: Path, curve: str, expected: int | str) -> None:
    async def answer(_request: web.Request, _identity: Identity | None) -> web.Response:
        return web.Response()

    async def body() -> None:
        context = server_context(make_files(tmp_path / "server", ROOT, "m", Role.MANAGER))
        context.set_ecdh_curve("prime256v1")
        port = NodePort((PortRoute("POST", "/x", Admits.ANYONE, answer),), CLUSTER, None)
        await port.start("127.0.0.1", 0, context)
        try:
            client = client_context(make_files(tmp_path / "client", ROOT, "w", Role.WORKER), curve=curve)
            assert await try_route(f"127.0.0.1:{port.port}", client, "POST", "/x") == expected
        finally:
            await port.stop()

    asyncio.run(body())
