"""Pulls and pushes against registries with the habits of real ones: tokens, redirects, mirrors, proxies."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from aiohttp import web

from shoal.engine.images.images import LocalImages
from shoal.engine.images.registry import certificates, downloads, remote
from shoal.engine.images.registry import client as registry_http
from shoal.engine.images.registry import hosts as registry_hosts
from shoal.engine.protocol import RegistryCredentials
from shoal.errors import ShoalError, Unauthenticated, Unavailable
from tests.doubles.registry import MemoryRegistry, Servers, TokenGate, open_images, refuse
from tests.system.registry import layer_tar
from tests.system.registry_proxy import make_certificate

pytestmark = [pytest.mark.root, pytest.mark.ci]

BOB = RegistryCredentials(username="bob", password="secret")
BOB_BASIC = "Basic Ym9iOnNlY3JldA=="
LAYERS = [layer_tar((name, os.urandom(200_000))) for name in "abc"]


class World:
    """A registry with the image `library/app`, and a node without images."""

    def __init__(self, servers: Servers, images: LocalImages) -> None:
        self.serve, self.seen, self.images = servers.serve, servers.seen, images
        self.registry = MemoryRegistry()
        self.registry.image("library/app", *LAYERS)
        self.gate = TokenGate(self.registry)

    async def pull(self, host: str, credentials: RegistryCredentials | None = None) -> None:
        steps = [step.status async for step in self.images.pull(f"{host}/library/app", credentials)]
        assert "Downloaded newer image" in steps[-1]

    def authorizations(self, host: str) -> set[str]:
        return {request.headers.get("Authorization", "") for request in self.seen[host]}


Run = Callable[[Callable[[World], Awaitable[None]]], None]


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    for module in (registry_http, downloads, remote):
        monkeypatch.setattr(module, "FIRST_DELAY_SECONDS", 0.001)
    monkeypatch.setattr(registry_hosts, "HUB_HOST", "127.0.0.1:1")

    async def whole(body: Callable[[World], Awaitable[None]]) -> None:
        async with Servers() as servers, open_images(tmp_path / "images") as images, asyncio.timeout(60):
            await body(World(servers, images))

    return lambda body: asyncio.run(whole(body))


async def redirect(to: str, request: web.BaseRequest) -> web.Response:
    return web.Response(status=307, headers={"Location": f"{to}{request.path_qs}"})


def test_a_registry_that_redirects_to_another_keeps_its_password_to_itself(run: Run) -> None:
    async def body(world: World) -> None:
        world.gate.challenge = "BEARER Realm={realm}"
        hub = await world.serve(world.gate.answer)

        async def vendor(request: web.BaseRequest) -> web.Response:
            if request.headers.get("Authorization") != BOB_BASIC:
                return web.Response(status=401, headers={"WWW-Authenticate": 'Basic realm="vendor"'})
            return await redirect(f"http://{hub}", request)

        host = await world.serve(vendor)
        await world.pull(host, BOB)
        assert world.authorizations(hub) == {"", "Bearer token0"}
        assert world.authorizations(host) == {"", BOB_BASIC}

    run(body)


@pytest.mark.parametrize("credentials", [BOB, RegistryCredentials(identity_token="secret")])
def test_a_token_service_cannot_pass_credentials_on(run: Run, credentials: RegistryCredentials) -> None:
    async def body(world: World) -> None:
        other = await world.serve(world.gate.issue)
        world.gate.realm = f"http://{await world.serve(functools.partial(redirect, f'http://{other}'))}/token"
        with contextlib.nullcontext() if credentials is BOB else pytest.raises(ShoalError, match="must not get"):
            await world.pull(await world.serve(world.gate.answer), credentials)
        assert world.authorizations(other) == ({""} if credentials is BOB else set())

    run(body)


def test_a_push_names_its_scopes_and_mounts_every_layer(run: Run) -> None:
    async def body(world: World) -> None:
        world.gate.password = BOB_BASIC
        host = await world.serve(world.gate.answer)
        await world.pull(host, BOB)
        await world.images.tag(f"{host}/library/app", f"{host}/copy")
        steps = [step.status async for step in world.images.push(f"{host}/copy", BOB)]
        assert steps.count("Mounted from library/app") == len(LAYERS)
        assert len(world.gate.granted) == 3

        world.seen[host].clear()
        world.gate.password = "changed"
        with pytest.raises(Unauthenticated, match="the account is locked"):
            _ = [step async for step in world.images.push(f"{host}/copy", BOB)]
        # once for the repository, once at most for mounts
        assert sum(request.path == "/token" for request in world.seen[host]) <= 2
        with pytest.raises(Unauthenticated, match=r"login attempt .* the account is locked"):
            await world.images.check_login(host, BOB)

    run(body)


def test_an_expired_token_is_renewed_although_only_basic_is_offered(run: Run) -> None:
    async def body(world: World) -> None:
        async def harbor(request: web.BaseRequest) -> web.StreamResponse:
            if "/blobs/" in request.path and request.headers["Authorization"] == "Bearer token0":
                return web.Response(status=401, headers={"WWW-Authenticate": 'Basic realm="harbor"'})
            return await world.gate.answer(request)

        await world.pull(await world.serve(harbor))
        assert len(world.gate.granted) == 2

    run(body)


@pytest.mark.parametrize(
    ("status", "content", "is_storage"),
    [
        (401, '{"errors":[{"code":"UNAUTHORIZED","message":"the reason"}]}', False),
        (403, '{"errors":[{"code":"DENIED","message":"no","detail":"the reason"}]}', False),
        (403, "<html><p>the\nreason</p></html>", False),
        (404, '{"errors":[{"code":"MANIFEST_UNKNOWN","message":"the reason"}]}', False),
        (404, '{"errors":[{"code":"NAME_UNKNOWN","message":"no"},{"message":"the reason"}]}', False),
        (402, '{"message":"the reason"}', False),
        (503, "the reason", False),
        (403, "<Error><Code>Expired</Code><Message>the reason</Message><Key>secret</Key></Error>", True),
    ],
)
def test_the_reason_of_a_refusal_is_passed_on(run: Run, status: int, content: str, is_storage: bool) -> None:
    async def body(world: World) -> None:
        async def refusing(_: web.BaseRequest) -> web.Response:
            return web.Response(status=status, text=content)

        host = await world.serve(refusing)
        if is_storage:
            host = await world.serve(functools.partial(redirect, f"http://{host}"))
        with pytest.raises(ShoalError, match="the reason") as raised:
            await world.pull(host, BOB)
        assert "secret" not in raised.value.message

    run(body)


def test_the_certificates_of_a_registry_count_for_its_token_service_and_storage(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tls, certificate = make_certificate(tmp_path)
    monkeypatch.setattr(certificates, "ROOTS", (tmp_path / "certs.d",))
    monkeypatch.setattr(remote, "is_insecure", lambda *_: False)

    async def body(world: World) -> None:
        async def registry(request: web.BaseRequest) -> web.StreamResponse:
            is_blob = "/blobs/" in request.path
            return await (redirect(f"https://{storage}", request) if is_blob else world.gate.answer(request))

        storage, tokens = await world.serve(world.registry.answer, tls), await world.serve(world.gate.issue, tls)
        world.gate.realm = f"https://{tokens}/token"
        host = await world.serve(registry, tls)
        with pytest.raises(Unavailable, match=f"certs.d/{host}/ca.crt"):
            await world.pull(host)
        (tmp_path / "certs.d" / host).mkdir(parents=True)
        (tmp_path / "certs.d" / host / "ca.crt").write_bytes(certificate.read_bytes())
        (tmp_path / "other").mkdir()
        stranger = await world.serve(world.gate.issue, make_certificate(tmp_path / "other")[0])
        world.gate.realm = f"https://{stranger}/token"
        with pytest.raises(Unavailable, match=f'Get "https://{stranger}/.*certs.d/{host}/ca.crt'):
            await world.pull(host)
        world.gate.realm = f"https://{tokens}/token"
        await world.pull(host)

    run(body)


async def hiccup(kind: str, request: web.BaseRequest, whole: web.StreamResponse) -> web.StreamResponse:
    if kind == "slow":
        # longer than a mirror's first answer may take
        await asyncio.sleep(2 * registry_http.MIRROR_SECONDS)
        return whole
    if kind == "broken":
        assert isinstance(whole, web.Response)
        assert isinstance(whole.body, bytes)
        assert request.transport is not None
        part = web.StreamResponse(headers={"Content-Length": str(len(whole.body))})
        await part.prepare(request)
        await part.write(whole.body[: len(whole.body) // 2])
        request.transport.close()
        return part
    return refuse(503, "UNAVAILABLE", "warming up") if kind == "busy" else web.Response(body=b"x" * int(kind))


async def mirror_with(world: World, kind: str, where: str, times: int = 1) -> str:
    async def mirror(request: web.BaseRequest) -> web.StreamResponse:
        whole = await world.registry.answer(request)
        count = sum(each.path == request.path for each in world.seen[host])
        return await hiccup(kind, request, whole) if where in request.path and count <= times else whole

    host = await world.serve(mirror)
    return f"http://{host}"


def use_mirrors(world: World, *mirrors: str) -> None:
    world.images.set_registries((), mirrors, registry_hosts.TransferLimits())


@pytest.mark.parametrize("kind", ["slow", "broken", "busy"])
@pytest.mark.parametrize("where", ["manifests", "blobs"])
def test_a_mirror_that_is_the_only_way_may_stumble(run: Run, monkeypatch, kind: str, where: str) -> None:
    monkeypatch.setattr(registry_http, "MIRROR_SECONDS", 0.1)

    async def body(world: World) -> None:
        use_mirrors(world, await mirror_with(world, kind, where))
        await world.pull("docker.io")

    run(body)


@pytest.mark.parametrize("kind", ["broken", "busy", str(len(LAYERS[0])), "999999"])
@pytest.mark.parametrize("where", ["manifests", "blobs"])
def test_a_mirror_that_keeps_failing_is_named_and_replaced(run: Run, kind: str, where: str) -> None:
    async def body(world: World) -> None:
        bad = await mirror_with(world, kind, where, times=1000)
        use_mirrors(world, bad)
        with pytest.raises(Unavailable, match=f"cannot reach registry docker.io: .*; mirror {bad} failed: "):
            await world.pull("docker.io")
        use_mirrors(world, bad, await mirror_with(world, "", "nowhere"))
        await world.pull("docker.io")

    run(body)


async def socks_proxy(asked: list[bytes], reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Demands a password, and connects every name with loopback."""

    async def counted() -> bytes:
        return await reader.readexactly((await reader.readexactly(1))[0])

    async def copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        with contextlib.closing(target), contextlib.suppress(OSError):
            while data := await source.read(1 << 16):
                target.write(data)

    with contextlib.closing(writer):
        _ = await reader.readexactly(1), await counted()
        writer.write(b"\5\2")
        _, user, password = await reader.readexactly(1), await counted(), await counted()
        if (user, password) != (b"me", b"p@ss"):
            writer.write(b"\1\1")
            return
        writer.write(b"\1\0")
        _, name, port = await reader.readexactly(4), await counted(), int.from_bytes(await reader.readexactly(2))
        asked.append(name)
        other_reader, other_writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"\5\0\0\1" + bytes(6))
        await asyncio.gather(copy(reader, other_writer), copy(other_reader, writer))


def test_proxies_of_every_kind_keep_their_passwords(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def no_address(_: str) -> tuple[str, ...]:
        return ()

    monkeypatch.setattr(remote, "_addresses_of", no_address)
    monkeypatch.setenv("NO_PROXY", "nothing.test")

    async def body(world: World) -> None:
        async def demanding(_: web.BaseRequest) -> web.Response:
            return web.Response(status=407)

        asked: list[bytes] = []
        port = (await world.serve(world.registry.answer, make_certificate(tmp_path)[0])).partition(":")[2]
        async with await asyncio.start_server(functools.partial(socks_proxy, asked), "127.0.0.1", 0) as server:
            socks = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            for proxy, words in (
                (f"http://me:hunter2@{await world.serve(demanding)}", "answered 407 .* check the user and password"),
                ("http://me:hunter2@127.0.0.1:1", "proxy .*127.0.0.1:1: cannot connect"),
                ("http://me:1/hunter2@127.0.0.1:1", "percent-encode"),
                ("socks4://me:hunter2@127.0.0.1:1", "socks4:// is not supported"),
                (f"socks5://me:hunter2@{socks}", "authentication failure"),
                (f"socks5h://me:p%40ss@{socks}", "x509: "),
            ):
                monkeypatch.setenv("HTTPS_PROXY", proxy)
                with pytest.raises(Unavailable, match=words) as raised:
                    await world.pull(f"registry.test:{port}")
                assert "hunter2" not in raised.value.message
            world.images.set_registries(("registry.test",), (), registry_hosts.TransferLimits())
            await world.pull(f"registry.test:{port}")
        assert set(asked) == {b"registry.test"}

    run(body)
