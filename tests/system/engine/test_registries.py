"""Pulls from registries that are slow, break off, refuse, limit and lead elsewhere."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from shoal.engine.events import NodeEvents
from shoal.engine.images.images import LocalImages
from shoal.engine.images.registry import certificates, downloads, remote
from shoal.engine.images.registry import client as registry_http
from shoal.engine.images.registry import hosts as registry_hosts
from shoal.engine.images.registry.user_agent import CLIENT
from shoal.engine.protocol import RegistryCredentials
from shoal.errors import InvalidArgument, NotFound, ShoalError, Unauthenticated, Unavailable
from shoal.lib.clock import ManualClock
from tests.system.registry import ImageDirectory, layer_tar, registry
from tests.system.registry_proxy import RegistryProxy, make_certificate

pytestmark = pytest.mark.root

LAYER_BYTES = 1_000_000


class Place:
    """A registry with an image `it` of two layers, and image stores of daemons."""

    def __init__(self, directory: Path, address: str) -> None:
        self.directory = directory
        self.address = address
        image = ImageDirectory(directory / "image")
        self.layers = [(layer_tar((name, os.urandom(LAYER_BYTES))), "") for name in ("first", "second")]
        self.image = image
        self.descriptor = image.image(self.layers)
        image.push(self.descriptor, f"{address}/it:1")
        manifest = json.loads(self.blob(self.descriptor["digest"]).read_bytes())
        self.first, self.second = (layer["digest"] for layer in manifest["layers"])

    def blob(self, digest: str) -> Path:
        return self.image.directory / "blobs" / "sha256" / digest.removeprefix("sha256:")

    @asynccontextmanager
    async def images(
        self, name: str = "images", mirrors: tuple[str, ...] = (), insecure: tuple[str, ...] = ()
    ) -> AsyncIterator[LocalImages]:
        """Open a store as a daemon does that starts."""
        clock = ManualClock()
        store = LocalImages(
            self.directory / name, "one", "x86_64", clock, lambda _: (), NodeEvents(clock), insecure, mirrors
        )
        store.start_up()
        try:
            yield store
        finally:
            store.close()

    def left(self, name: str = "images") -> list[Path]:
        return [path for part in ("downloads", "tmp") for path in (self.directory / name / part).iterdir()]


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Place]:
    for module in (registry_http, downloads, remote):
        monkeypatch.setattr(module, "FIRST_DELAY_SECONDS", 0.001)
    with registry(tmp_path) as address:
        yield Place(tmp_path, address)


async def pull(images: LocalImages, name: str, *more: Any) -> str:
    """Pull; return what was said last."""
    return [step.status async for step in images.pull(name, *more)][-1]


def run(body: Callable[[RegistryProxy], Awaitable[None]], place: Place) -> None:
    async def whole() -> None:
        async with RegistryProxy(place.address) as proxy, asyncio.timeout(60):
            await body(proxy)

    asyncio.run(whole())


def of_blob(request: web.Request, digest: str) -> bool:
    return request.method == "GET" and request.path.endswith(digest)


def test_a_layer_goes_on_where_the_connection_broke(place: Place) -> None:
    async def body(proxy: RegistryProxy) -> None:
        async def fault(request: web.Request) -> web.StreamResponse | None:
            # more often than a registry that sends nothing would be asked
            return await proxy.break_off(request, LAYER_BYTES // 8) if of_blob(request, place.first) else None

        proxy.fault = fault
        async with place.images() as images:
            assert "Downloaded newer image" in await pull(images, f"{proxy.address}/it:1")
        ranges = proxy.blobs_asked(place.first)
        assert len(ranges) > registry_http.ATTEMPTS
        assert ranges[0] == ""
        assert all(asked.startswith("bytes=") for asked in ranges[1:])
        assert place.left() == []

    run(body, place)


def test_a_download_that_stalls_is_begun_anew(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry_http, "STALL_SECONDS", 3.0)

    async def body(proxy: RegistryProxy) -> None:
        stalled = asyncio.Event()

        async def fault(request: web.Request) -> web.StreamResponse | None:
            if of_blob(request, place.first) and not stalled.is_set():
                stalled.set()
                await proxy.send_part(request, LAYER_BYTES // 2)
                await asyncio.Event().wait()
            return None

        proxy.fault = fault
        async with place.images() as images:
            assert "Downloaded newer image" in await pull(images, f"{proxy.address}/it:1")
        assert proxy.blobs_asked(place.first) == ["", f"bytes={LAYER_BYTES // 2}-"]

    run(body, place)


def test_a_failed_pull_leaves_its_layers_to_the_next(place: Place) -> None:
    async def body(proxy: RegistryProxy) -> None:
        first_is_sent = asyncio.Event()

        async def fault(request: web.Request) -> web.StreamResponse | None:
            if of_blob(request, place.second):
                await first_is_sent.wait()
                return await proxy.break_off(request, 0 if "Range" in request.headers else LAYER_BYTES // 2)
            return None

        proxy.fault = fault
        name = f"{proxy.address}/it:1"
        async with place.images() as images:
            with pytest.raises(Unavailable, match="cannot reach registry"):
                async for step in images.pull(name):
                    if step.status == "Download complete" and step.id == place.first[7:19]:
                        first_is_sent.set()
            assert images.list() == ()
        proxy.fault = None
        proxy.requests.clear()
        # a daemon that was killed and starts again finds them, too
        async with place.images() as images:
            assert "Downloaded newer image" in await pull(images, name)
        assert proxy.blobs_asked(place.first) == []
        (asked,) = proxy.blobs_asked(place.second)
        assert asked.startswith("bytes=")
        assert place.left() == []

    run(body, place)


def test_what_nobody_goes_on_with_is_removed(place: Place) -> None:
    async def body(_: RegistryProxy) -> None:
        async with place.images() as images:
            paths = [images.content.download_path(digest) for digest in (place.first, place.second)]
        for path, days in zip(paths, (2, 0), strict=True):
            path.write_bytes(b"half")
            os.utime(path, times=(time.time() - days * 86400,) * 2)
        async with place.images() as images:
            assert place.left() == [paths[1]]
            _, freed_bytes = await images.prune(lambda _: True)
            assert freed_bytes == 4
            assert place.left() == []

    run(body, place)


def test_a_download_that_was_spoilt_on_the_disk_is_fetched_anew(place: Place) -> None:
    async def body(proxy: RegistryProxy) -> None:
        async with place.images() as images:
            images.content.download_path(place.first).write_bytes(b"other" * 1000)
            assert "Downloaded newer image" in await pull(images, f"{proxy.address}/it:1")
        assert proxy.blobs_asked(place.first) == ["bytes=5000-", ""]

    run(body, place)


@pytest.mark.parametrize("more_bytes", [0, 1])
def test_a_registry_that_sends_something_else_is_refused(place: Place, more_bytes: int) -> None:
    async def body(proxy: RegistryProxy) -> None:
        size = place.blob(place.first).stat().st_size + more_bytes

        async def fault(request: web.Request) -> web.StreamResponse | None:
            return web.Response(body=b"x" * size) if of_blob(request, place.first) else None

        proxy.fault = fault
        async with place.images() as images:
            with pytest.raises(ShoalError, match="filesystem layer verification failed for digest"):
                await pull(images, f"{proxy.address}/it:1")
            assert images.list() == ()

    run(body, place)


def test_pulls_that_share_layers_fetch_them_once(place: Place) -> None:
    more = (layer_tar(("third", b"3")), "")
    place.image.push(place.image.image([*place.layers, more]), f"{place.address}/other:1")

    async def body(proxy: RegistryProxy) -> None:
        names = [f"{proxy.address}/{name}:1" for name in ("it", "other")]
        async with place.images() as images:
            assert all("newer" in said for said in await asyncio.gather(*(pull(images, name) for name in names)))
            assert len(images.list()) == 2
        assert proxy.blobs_asked(place.first) == proxy.blobs_asked(place.second) == [""]

    run(body, place)


def test_what_fails_for_a_while_is_asked_again(place: Place) -> None:
    async def body(proxy: RegistryProxy) -> None:
        limited = web.Response(status=429, headers={"Retry-After": "0"})
        answers: list[web.Response | None] = [web.Response(status=503), None, limited]

        async def fault(request: web.Request) -> web.StreamResponse | None:
            if not answers:
                return None
            answer = answers.pop()
            return answer if answer is not None else await proxy.break_off(request, 0)

        proxy.fault = fault
        async with place.images() as images:
            assert "newer" in await pull(images, f"{proxy.address}/it:1")
            # as long as the registry likes to wait nobody else does
            answers = [web.Response(status=429, headers={"Retry-After": "3600"}, body=b'{"errors":[]}')]
            with pytest.raises(Unavailable, match="toomanyrequests"):
                await pull(images, f"{proxy.address}/it:2")
            assert proxy.asked.count("GET /v2/it/manifests/2") == 1

    run(body, place)


class TokenService:
    """Wants tokens, each good for two requests, of who is bob; sends blobs from another place."""

    def __init__(self, proxy: RegistryProxy, storage: RegistryProxy) -> None:
        self.proxy = proxy
        self.storage = storage
        self.uses: dict[str, int] = {}

    async def answer(self, request: web.Request) -> web.StreamResponse | None:
        sent = request.headers.get("Authorization", "")
        if request.path == "/token":
            if sent and sent != "Basic Ym9iOnNlY3JldA==":
                return web.json_response({"details": "incorrect username or password"}, status=401)
            token = f"t{len(self.uses)}{'' if sent else 'nobody'}"
            self.uses[token] = 2
            return web.json_response({"token": token})
        token = sent.removeprefix("Bearer ")
        if not self.uses.get(token) or "nobody" in token:
            challenge = f'Bearer realm="http://{self.proxy.address}/token",service="s",scope="repository:it:pull"'
            return web.Response(status=401, headers={"WWW-Authenticate": challenge})
        self.uses[token] -= 1
        if "/blobs/" in request.path:
            return web.Response(status=307, headers={"Location": f"http://{self.storage.address}{request.path}"})
        return None


def test_tokens_expire_and_are_not_sent_elsewhere(place: Place) -> None:
    async def body(proxy: RegistryProxy) -> None:
        async with RegistryProxy(place.address) as storage, place.images() as images:
            tokens = TokenService(proxy, storage)
            proxy.fault = tokens.answer
            name = f"{proxy.address}/it:1"
            with pytest.raises(NotFound, match=r"pull access denied for .*or may require 'docker login'"):
                await pull(images, name)
            with pytest.raises(Unauthenticated, match="unauthorized: incorrect username or password"):
                await pull(images, name, RegistryCredentials(username="bob", password="wrong"))
            tokens.uses.clear()
            assert "newer" in await pull(images, name, RegistryCredentials(username="bob", password="secret"))
            assert len(tokens.uses) > 1
            assert len(storage.requests) == 3
            assert all("Authorization" not in request.headers for request in storage.requests)

    run(body, place)


def test_a_refusal_by_a_proxy_is_shown_in_its_own_words(place: Place) -> None:
    async def body(proxy: RegistryProxy) -> None:
        async def answer(request: web.Request) -> web.StreamResponse | None:
            if request.path == "/token":
                return web.Response(status=403, text="<p>Blocked by\npolicy</p>")
            return await TokenService(proxy, proxy).answer(request)

        proxy.fault = answer
        CLIENT.set("Docker-Client/29 (linux)")
        async with place.images() as images:
            with pytest.raises(ShoalError, match="Blocked by policy"):
                await pull(images, f"{proxy.address}/it:1")
        agent = proxy.requests[0].headers["User-Agent"]
        assert agent.startswith("docker/")
        assert agent.endswith(r" UpstreamClient(Docker-Client/29 \(linux\))")

    run(body, place)


def test_mirrors_of_docker_hub_never_fail_a_pull(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    place.image.push(place.descriptor, f"{place.address}/library/it:1")
    tls, certificate = make_certificate(place.directory)
    monkeypatch.setattr(certificates, "ROOTS", (place.directory / "certs.d",))

    async def body(proxy: RegistryProxy) -> None:
        async with RegistryProxy(place.address, tls) as hub:
            monkeypatch.setattr(registry_hosts, "HUB_HOST", hub.address)
            credentials = RegistryCredentials(username="bob", password="secret")
            mirrors = ("http://127.0.0.1:1", f"http://{proxy.address}/")
            async with place.images("mirrored", mirrors) as images:
                assert "newer" in await pull(images, "it:1", credentials)
                assert images.get("it:1").digests == (f"it@{place.descriptor['digest']}",)
            assert hub.asked == []

            async def rubbish(request: web.Request) -> web.StreamResponse | None:
                return web.Response(body=b"<html>welcome</html>")

            proxy.fault = rubbish
            async with place.images("welcomed", mirrors) as images:
                with pytest.raises(Unavailable, match="x509: certificate signed by unknown authority"):
                    await pull(images, "it:1")

            async def fault(request: web.Request) -> web.StreamResponse | None:
                return await proxy.break_off(request, 10) if of_blob(request, place.first) else None

            proxy.fault = fault
            async with place.images("direct", mirrors) as images:
                with pytest.raises(Unavailable, match="x509: certificate signed by unknown authority"):
                    await pull(images, "it:1", credentials)
                known = place.directory / "certs.d" / hub.address / "ca.crt"
                known.parent.mkdir(parents=True)
                known.write_bytes(certificate.read_bytes())
                assert "newer" in await pull(images, "it:1", credentials)
                known.write_text("rubbish")
                with pytest.raises(InvalidArgument, match=r"ca\.crt: unusable certificate"):
                    await pull(images, "it:2", credentials)
            assert len(hub.blobs_asked(place.first)) == 1
            assert all("Authorization" not in request.headers for request in proxy.requests)

    run(body, place)


def test_an_insecure_registry_may_show_any_certificate(place: Place) -> None:
    tls, _ = make_certificate(place.directory)

    async def body(_: RegistryProxy) -> None:
        async with RegistryProxy(place.address, tls) as proxy, place.images() as images:
            assert "newer" in await pull(images, f"{proxy.address}/it:1")
            await images.tag(f"{proxy.address}/it:1", f"{proxy.address}/sent:1")
            assert "digest: " in [step.status async for step in images.push(f"{proxy.address}/sent:1")][-1]
            assert await images.remote_tags(f"{proxy.address}/sent") == ("1",)

    run(body, place)


def test_a_full_disk_is_told_and_rid_of_what_was_fetched(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    def write(descriptor: int, piece: bytes, offset: int, running: downloads._RunningDigest) -> None:
        if offset + len(piece) > LAYER_BYTES // 2:
            raise OSError(errno.ENOSPC, "No space left on device")
        write_whole(descriptor, piece, offset, running)

    write_whole = downloads._write
    monkeypatch.setattr(downloads, "_write", write)

    async def body(proxy: RegistryProxy) -> None:
        async with place.images() as images:
            with pytest.raises(ShoalError, match="no space left on device: free some space on that filesystem"):
                await pull(images, f"{proxy.address}/it:1")
            assert place.left() == []

    run(body, place)


def test_plain_http_needs_an_insecure_registry(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote, "is_insecure", lambda *_: False)

    async def body(proxy: RegistryProxy) -> None:
        async with place.images() as images:
            with pytest.raises(Unavailable, match=r"server gave HTTP response to HTTPS client: add .* to insecure"):
                await pull(images, f"{proxy.address}/it:1")
        assert proxy.asked == []

    run(body, place)


def test_a_registry_that_wants_a_certificate_gets_the_one_in_certs_d(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    tls, certificate = make_certificate(place.directory)
    tls.load_verify_locations(certificate)
    tls.verify_mode = ssl.CERT_REQUIRED
    monkeypatch.setattr(certificates, "ROOTS", (place.directory / "none", place.directory / "certs.d"))

    async def body(_: RegistryProxy) -> None:
        async with RegistryProxy(place.address, tls) as proxy, place.images() as images:
            own = place.directory / "certs.d" / proxy.address
            own.mkdir(parents=True)
            (own / "client.cert").write_bytes(certificate.read_bytes())
            with pytest.raises(InvalidArgument, match=r"missing key .*client\.key for client certificate"):
                await pull(images, f"{proxy.address}/it:1")
            (own / "client.key").write_bytes(certificate.with_suffix(".key").read_bytes())
            assert "newer" in await pull(images, f"{proxy.address}/it:1")

    run(body, place)


def test_an_image_that_is_up_to_date_counts_for_no_pull(place: Place) -> None:
    """Docker Hub counts the GETs of manifests."""

    async def body(proxy: RegistryProxy) -> None:
        async with place.images() as images:
            await pull(images, f"{proxy.address}/it:1")
            proxy.asked.clear()
            assert "up to date" in await pull(images, f"{proxy.address}/it:1")
            assert proxy.asked == ["HEAD /v2/it/manifests/1"]
            answers = [web.Response(status=503)]

            async def fault(request: web.Request) -> web.StreamResponse | None:
                return answers.pop() if answers else None

            proxy.fault = fault
            assert "up to date" in await pull(images, f"{proxy.address}/it:1")
            newer = place.image.image([*place.layers, (layer_tar(("third", b"3")), "")])
            await asyncio.to_thread(place.image.push, newer, f"{place.address}/it:1")
            assert "newer" in await pull(images, f"{proxy.address}/it:1")

    run(body, place)


def test_digests_are_recorded_as_docker_does(place: Place) -> None:
    theirs = place.image.image([(layer_tar(("theirs", b"y")), "")], architecture="arm64")
    ours = place.descriptor | {"platform": {"architecture": "amd64", "os": "linux"}}
    index = place.image.index(theirs | {"platform": {"architecture": "arm64", "os": "linux"}}, ours)
    place.image.push(index, f"{place.address}/many:1")

    async def body(_: RegistryProxy) -> None:
        many, one = f"{place.address}/many", f"{place.address}/it"
        of_index, of_manifest = index["digest"], place.descriptor["digest"]
        async with place.images() as images:
            await pull(images, f"{many}:1")
            assert images.get(f"{many}:1").digests == (f"{many}@{of_index}",)
            # a service's tasks name both tag and digest; the tag says nothing then
            steps = [step async for step in images.pull(f"{many}:2@{of_index}")]
            assert (steps[0].id, steps[-1].status) == (of_index, f"Status: Image is up to date for {many}@{of_index}")
            assert images.get(f"{many}:2@{of_index}").tags == (f"{many}:1",)
            assert "newer" in await pull(images, f"{many}@{of_manifest}")
            await pull(images, f"{one}:1")
            (image,) = images.list()
            assert set(image.digests) == {f"{many}@{of_index}", f"{many}@{of_manifest}", f"{one}@{of_manifest}"}
            # the digests of a repository go with its last tag, and the image with its last name
            removed = await images.remove(f"{many}:1")
            assert {name for _, name in removed} == {f"{many}:1", f"{many}@{of_index}", f"{many}@{of_manifest}"}
            assert images.get(f"{one}:1").digests == (f"{one}@{of_manifest}",)
            await pull(images, f"{many}@{of_manifest}")
            await images.remove(f"{one}:1")
            assert images.get(image.id).digests == (f"{many}@{of_manifest}",)
            assert ("Deleted", image.id) in await images.remove(f"{many}@{of_manifest}")

    run(body, place)


def test_what_is_no_registry_is_told_from_a_wrong_password(place: Place) -> None:
    async def body(proxy: RegistryProxy) -> None:
        async def fault(request: web.Request) -> web.StreamResponse | None:
            return web.Response(status=404)

        async with place.images() as images:
            someone = RegistryCredentials(username="bob", password="secret")
            await images.check_login(proxy.address, someone)
            proxy.fault = fault
            with pytest.raises(ShoalError, match="is not a registry"):
                await images.check_login(proxy.address, someone)

    run(body, place)


def test_the_way_to_a_registry_may_lead_through_a_proxy(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    async def no_address(_: str) -> tuple[str, ...]:
        return ()

    monkeypatch.setattr(remote, "_addresses_of", no_address)

    async def body(proxy: RegistryProxy) -> None:
        for name in ("HTTP_PROXY", "HTTPS_PROXY"):
            monkeypatch.setenv(name, f"http://user:word@{proxy.address}")
        monkeypatch.delenv("NO_PROXY", raising=False)
        monkeypatch.delenv("no_proxy", raising=False)
        async with place.images(insecure=("registry.test:5000",)) as images:
            assert "newer" in await pull(images, "registry.test:5000/it:1")
        assert {request.headers["Host"] for request in proxy.requests} == {"registry.test:5000"}
        assert {request.headers["Proxy-Authorization"] for request in proxy.requests} == {"Basic dXNlcjp3b3Jk"}

    run(body, place)


def test_an_upload_that_broke_off_is_begun_anew(place: Place) -> None:
    async def body(proxy: RegistryProxy) -> None:
        broken: list[str] = []

        async def fault(request: web.Request) -> web.StreamResponse | None:
            if request.method == "PUT" and "/blobs/" in request.path and not broken:
                broken.append(request.path)
                # the registry keeps a part of it
                await proxy.send_on(request, (await request.read())[:100])
                return web.Response(status=502)
            return None

        async with place.images() as images:
            await pull(images, f"{place.address}/it:1")
            await images.tag(f"{place.address}/it:1", f"{proxy.address}/sent:1")
            proxy.fault = fault
            steps = [step async for step in images.push(f"{proxy.address}/sent:1")]
            assert steps[-1].status.startswith(f"1: digest: {place.descriptor['digest']}")
            assert {step.status for step in steps if step.id} == {"Preparing", "Pushing", "Pushed"}
            assert sum(asked == f"PUT {broken[0]}" for asked in proxy.asked) == 1
            again = [step.status async for step in images.push(f"{proxy.address}/sent:1")]
            assert again.count("Layer already exists") == 2

    run(body, place)


def test_pushes_at_the_same_time_send_each_layer_once(place: Place) -> None:
    async def body(proxy: RegistryProxy) -> None:
        async with place.images() as images:
            await pull(images, f"{place.address}/it:1")

            async def push(tag: str) -> list[str]:
                await images.tag(f"{place.address}/it:1", f"{proxy.address}/together:{tag}")
                return [step.status async for step in images.push(f"{proxy.address}/together:{tag}")]

            statuses = [status for steps in await asyncio.gather(*map(push, "abc")) for status in steps]
        assert (statuses.count("Pushed"), statuses.count("Layer already exists")) == (2, 4)

    run(body, place)


@pytest.mark.parametrize("may_read", [True, False])
def test_layers_are_taken_from_another_repository_of_the_registry(place: Place, may_read: bool) -> None:
    async def body(proxy: RegistryProxy) -> None:
        async def fault(request: web.Request) -> web.StreamResponse | None:
            is_refused = not may_read and "mount=" in request.query_string
            return web.json_response({"errors": [{"code": "DENIED"}]}, status=403) if is_refused else None

        proxy.fault = fault
        async with place.images() as images:
            await pull(images, f"{proxy.address}/it:1")
            await images.tag(f"{proxy.address}/it:1", f"{proxy.address}/team/copy:1")
            steps = [step async for step in images.push(f"{proxy.address}/team/copy:1")]
        ends = {step.id: step.status for step in steps if step.status.startswith(("Mounted", "Pushed"))}
        status = "Mounted from it" if may_read else "Pushed"
        assert ends == {place.first[7:19]: status, place.second[7:19]: status}

    run(body, place)
