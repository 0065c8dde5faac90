"""Builds through the real relay and endpoint, by a small BuildKit of the tests."""

from __future__ import annotations

import asyncio
import io
import json
import tarfile
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from shoal.builder.builder import Builder
from shoal.builder.classic import build
from shoal.builder.context_archive import save_context
from shoal.builder.grpc import CallFailed, call
from shoal.builder.http2 import Connection
from shoal.builder.relay import GONE, ControlRelay
from shoal.core.build.cache import PruneOptions
from shoal.core.build.classic import BuildRequest, Line, read_request
from shoal.core.build.control import GATEWAY_LABEL, SERVICE, SNAPSHOTTER_LABEL
from shoal.core.build.protobuf import Message
from shoal.engine.events import NodeEvents
from shoal.engine.images.formats import OCI_MANIFEST
from shoal.engine.images.images import LocalImages
from shoal.engine.protocol import RegistryCredentials
from shoal.errors import ShoalError, Unavailable
from shoal.lib.clock import ManualClock
from shoal.lib.supervise import cancel_and_wait
from tests.doubles.buildkit import FakeBuildkit

pytestmark = pytest.mark.root


def archive(files: Mapping[str, str]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, text in files.items():
            info = tarfile.TarInfo(name)
            info.size = len(text)
            tar.addfile(info, io.BytesIO(text.encode()))
    return buffer.getvalue()


async def pieces(content: bytes) -> AsyncIterator[bytes]:
    yield content


class Launcher:
    """Serves the fake one; `refusal` is what a node without a builder says."""

    def __init__(self, path: Path, buildkit: FakeBuildkit) -> None:
        self.path = path
        self.buildkit = buildkit
        self.refusal = ""
        self.starts = 0
        self.has_new_settings = False
        self.stopped = asyncio.Event()
        self._server: asyncio.Server | None = None

    def socket(self) -> Path:
        return self.path

    async def start(self) -> Path:
        if self.refusal:
            raise Unavailable(self.refusal)
        self.starts += 1
        self._server = await self.buildkit.serve(self.path)
        return self.path

    async def root(self) -> Path | None:
        return self.path.parent / "buildkit"

    async def is_outdated(self) -> bool:
        return self.has_new_settings

    async def stop(self) -> None:
        if self._server is not None:
            self._server.close()
            self.path.unlink(missing_ok=True)
            self.stopped.set()
            self._server = None


class Node:
    """A node's images, with one named base, and its builder."""

    def __init__(self, root: Path, idle_seconds: float) -> None:
        clock = ManualClock()
        self.root = root
        self.buildkit = FakeBuildkit()
        self.images = LocalImages(root / "images", "one", "x86_64", clock, lambda _id: (), NodeEvents(clock))
        self.launcher = Launcher(root / "buildkitd.sock", self.buildkit)
        self.builder = Builder(self.images, "x86_64", self.launcher, root / "cache.json", self.announce, idle_seconds)

    async def announce(self) -> None:
        return

    async def build(self, files: Mapping[str, str], request: BuildRequest) -> list[Line]:
        """Build by way of `POST /build`."""
        context = await save_context(pieces(archive(files)), self.root / "context")
        logins = {"registry.example": RegistryCredentials(username="me", password="secret")}
        return [line async for line in build(self.builder, request, context, logins)]

    @asynccontextmanager
    async def client(self) -> AsyncIterator[Connection]:
        """Connect by way of `POST /grpc`."""
        path = self.root / "grpc.sock"

        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await ControlRelay(self.builder.connect, "10.0.0.1").run(reader, writer)

        async with await asyncio.start_unix_server(accept, path):
            connection = Connection(*await asyncio.open_unix_connection(path), is_client=True)
            running = asyncio.create_task(connection.run())
            yield connection
            await cancel_and_wait(running)


def on_node(tmp_path: Path, test: Callable[[Node], Awaitable[None]], idle_seconds: float = 60.0) -> None:
    async def run() -> None:
        node = Node(tmp_path, idle_seconds)
        await node.images.import_root(pieces(archive({"etc/motd": "hi"})), "base")
        try:
            async with asyncio.timeout(20):
                await test(node)
        finally:
            await node.builder.close()
            node.images.close()

    asyncio.run(run())


DOCKERFILE = 'FROM base\nENV A=1\nCOPY a.txt /a.txt\nCMD ["cat", "/a.txt"]\n'


def test_an_archive_becomes_an_image_on_this_node(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        request = read_request({"t": ("app", "other:2"), "labels": ('{"k": "v"}',)})
        lines = await node.build({"Dockerfile": DOCKERFILE, "a.txt": "hello"}, request)
        image = node.images.get("app")
        assert node.images.get("other:2").id == image.id
        assert (image.env, image.command, image.labels) == (("A=1",), ("cat", "/a.txt"), {"k": "v"})
        assert len(image.layers) == 2
        texts = [line["stream"] for line in lines if "stream" in line]
        assert texts[0] == "Step 1/4 : FROM base\n"
        assert texts[-2:] == ["Successfully tagged app:latest\n", "Successfully tagged other:2\n"]
        assert {"aux": {"ID": image.id}} in lines
        # the endpoint's paths end with the build
        assert node.builder.buildkit is not None
        assert node.builder.buildkit.endpoint._builds == {}

    on_node(tmp_path, test)


def test_a_failed_command_is_reported_like_dockers(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        lines = await node.build({"Dockerfile": "FROM base\nRUN exit 7\n"}, read_request({}))
        assert lines[-1]["errorDetail"] == {
            "code": 7,
            "message": "The command '/bin/sh -c exit 7' returned a non-zero code: 7",
        }
        assert len(node.images.list()) == 1

    on_node(tmp_path, test)


def test_the_reason_why_an_image_could_not_be_stored_is_told(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def full(*_: object) -> str:
        raise ShoalError("no space left on this node")

    async def test(node: Node) -> None:
        monkeypatch.setattr(node.images, "add_built", full)
        lines = await node.build({"Dockerfile": "FROM base\n"}, read_request({"t": ("app",)}))
        assert lines[-1]["error"] == "no space left on this node"
        async with node.client() as connection, node.builder.link() as link, link.images.open_build() as context:
            context.context = tmp_path / "context"
            with pytest.raises(CallFailed, match=r"^no space left on this node$"):
                [each async for each in call(connection, f"{SERVICE}Solve", solve(context.context_url))]
        # nothing of it stays
        assert len(list((tmp_path / "images/blobs/sha256").iterdir())) == 3

    on_node(tmp_path, test)


def test_an_unknown_base_is_not_taken_from_here(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        lines = await node.build({"Dockerfile": "FROM missing\n"}, read_request({}))
        assert lines[-1]["error"].endswith("source metadata for docker.io/library/missing:latest")

    on_node(tmp_path, test)


def test_credentials_of_the_request_reach_the_builder(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        for host in ("registry.example", "other.example"):
            node.buildkit.ask_credentials_for = host
            await node.build({"Dockerfile": f"FROM base\nENV HOST={host}\n"}, read_request({}))
        assert node.buildkit.credentials == [("me", "secret"), ("", "")]

    on_node(tmp_path, test)


def solve(context: str, name: str = "app") -> bytes:
    exporter = Message().having(1, "moby").having(2, {"name": name} if name else {})
    options = {"context": context, "filename": "Dockerfile"}
    return Message().having(1, "ref").having(6, "dockerfile.v0").having(7, options).having(13, exporter).encode()


def test_clients_of_buildkit_are_relayed(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        async with node.client() as connection:
            workers = [Message.parse(each) async for each in call(connection, f"{SERVICE}ListWorkers", b"")]
            labels = workers[0].messages(1)[0].mapping(2)
            assert labels == {"other": "kept", GATEWAY_LABEL: "10.0.0.1"}
            assert SNAPSHOTTER_LABEL not in labels
            again = [Message.parse(each) async for each in call(connection, f"{SERVICE}ListWorkers", b"")]
            assert again[0].encode() == workers[0].encode()
            assert node.buildkit.workers_listed == 1
            async with node.builder.link() as link, link.images.open_build() as context:
                context.context = tmp_path / "context"
                await save_context(pieces(archive({"Dockerfile": DOCKERFILE, "a.txt": "x"})), context.context)
                answers = [each async for each in call(connection, f"{SERVICE}Solve", solve(context.context_url))]
                with pytest.raises(CallFailed, match="invalid reference format"):
                    [each async for each in call(connection, f"{SERVICE}Solve", solve("", name="UPPER"))]
            image_id = node.images.get("app").id
            answer = Message.parse(answers[0]).mapping(1)
            assert answer == {
                "containerimage.digest": image_id,
                "containerimage.config.digest": image_id,
                "image.name": "docker.io/library/app:latest",
            }
            # the client gets what it had no reason to ask for refused by the builder, not by the relay
            with pytest.raises(CallFailed, match="unknown method Nothing"):
                [each async for each in call(connection, f"{SERVICE}Nothing", b"")]

    on_node(tmp_path, test)


def test_clients_learn_what_to_do_without_a_builder(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        node.launcher.refusal = "install buildkitd: 100 % needed"
        async with node.client() as connection:
            with pytest.raises(CallFailed, match="install buildkitd: 100 % needed"):
                [each async for each in call(connection, f"{SERVICE}ListWorkers", b"")]
            with pytest.raises(Unavailable, match="install buildkitd"):
                await node.build({"Dockerfile": "FROM base\n"}, read_request({}))

    on_node(tmp_path, test)


def test_a_builder_that_dies_is_reported_and_replaced(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        node.buildkit.dies = True
        async with node.client() as connection:
            with pytest.raises(CallFailed, match=GONE):
                [each async for each in call(connection, f"{SERVICE}Solve", solve("http://x/"))]
        assert (await node.build({"Dockerfile": "FROM base\n"}, read_request({})))[-1]["error"] == GONE
        node.buildkit.dies = False
        assert (await node.build({"Dockerfile": "FROM base\n"}, read_request({})))[-1]["stream"].startswith("Success")

    on_node(tmp_path, test)


def test_an_idle_builder_stops_and_its_cache_is_still_known(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        assert await node.builder.cache() == ()
        assert await node.builder.prune(PruneOptions()) == ()
        assert node.launcher.starts == 0, "a node that never builds needs no builder"
        await node.build({"Dockerfile": "FROM base\n"}, read_request({}))
        await node.launcher.stopped.wait()
        assert [(each.id, each.size_bytes) for each in await node.builder.cache()] == [("layer-1", 1000)]
        assert node.launcher.starts == 1
        assert [each.id for each in await node.builder.prune(PruneOptions(all=True))] == ["layer-1"]
        assert node.launcher.starts == 2
        assert await node.builder.cache() == ()
        node.buildkit.cache = ["layer-2"]
        node.launcher.stopped.clear()
        await node.build({"Dockerfile": "FROM base\n"}, read_request({}))
        await node.launcher.stopped.wait()
        assert len(await node.builder.cache()) == 1
        node.launcher.path = tmp_path / "another.sock"
        assert await node.builder.cache() == (), "that was another builder's"

    on_node(tmp_path, test, idle_seconds=0.1)


def test_wrong_content_is_refused_with_the_reason(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        async with node.builder.link() as link, link.images.open_build() as passing:
            with pytest.raises(ShoalError, match="arrived with the digest"):
                await node.images.add_blob(pieces(b"x"), f"sha256:{'0' * 64}")
            blob = {"digest": f"sha256:{'1' * 64}", "size": 1, "mediaType": "x"}
            manifest = {"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": blob, "layers": [blob]}
            with pytest.raises(ShoalError, match="missing"):
                await node.images.add_built(json.dumps(manifest).encode(), ("app",))
            assert not passing.image_id

    on_node(tmp_path, test)


def test_new_settings_restart_the_builder_once_nobody_uses_it(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        async with node.builder.link():
            node.launcher.has_new_settings = True
            await node.build({"Dockerfile": "FROM base"}, read_request({}))
            assert node.launcher.starts == 1
        await node.build({"Dockerfile": "FROM base\nENV A=1"}, read_request({}))
        assert node.launcher.starts == 2

    on_node(tmp_path, test)
