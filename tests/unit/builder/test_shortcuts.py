"""What spares a build work: repeats that BuildKit never sees, and blobs that are linked instead of copied."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from shoal.builder.grpc import CallFailed, call
from shoal.core.build.cache import PruneOptions
from shoal.core.build.classic import read_request
from shoal.core.build.control import SERVICE
from shoal.engine.images.content import Content
from shoal.engine.images.formats import sha256
from tests.unit.builder.test_builds import DOCKERFILE, Node, archive, on_node, pieces, solve

pytestmark = pytest.mark.root

FILES = {"Dockerfile": DOCKERFILE, "a.txt": "hello"}
APP = read_request({"t": ("app",)})


def test_a_repeated_build_gives_its_names_to_the_same_image(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        await node.build(FILES, read_request({"t": ("app",), "q": ("1",)}))
        lines = await node.build(FILES, read_request({"t": ("other",)}))
        image_id = node.images.get("app").id
        assert len(node.buildkit.solves) == 1
        assert node.images.get("other").id == image_id
        assert "".join(line.get("stream", "") for line in lines).splitlines() == [
            "Step 1/4 : FROM base",
            "Step 2/4 : ENV A=1",
            "Step 3/4 : COPY a.txt /a.txt",
            " ---> Using cache",
            'Step 4/4 : CMD ["cat", "/a.txt"]',
            f"Successfully built {image_id[7:19]}",
            "Successfully tagged other:latest",
        ]
        await node.build(FILES | {"a.txt": "hallo"}, APP)
        await node.build(FILES, read_request({"buildargs": ('{"A": "2"}',)}))
        assert len(node.buildkit.solves) == 3

    on_node(tmp_path, test)


async def change_base(node: Node) -> None:
    await node.images.import_root(pieces(archive({"etc/motd": "new"})), "base")


async def remove_image(node: Node) -> None:
    await node.images.remove("app")


async def prune(node: Node) -> None:
    await node.builder.prune(PruneOptions())


async def build_without_cache(node: Node) -> None:
    await node.build({"Dockerfile": "FROM base"}, read_request({"nocache": ("1",)}))


async def use_buildx(node: Node) -> None:
    async with node.client() as connection:
        with pytest.raises(CallFailed):
            [each async for each in call(connection, f"{SERVICE}Solve", solve("", name="UPPER"))]


@pytest.mark.parametrize("change", [change_base, remove_image, prune, build_without_cache, use_buildx])
def test_buildkit_is_asked_again_after_a_change(tmp_path: Path, change: Callable[[Node], Awaitable[None]]) -> None:
    async def test(node: Node) -> None:
        await node.build(FILES, APP)
        await change(node)
        before = len(node.buildkit.solves)
        assert (await node.build(FILES, APP))[-1] == {"stream": "Successfully tagged app:latest\n"}
        assert len(node.buildkit.solves) == before + 1

    on_node(tmp_path, test)


def test_a_layer_is_linked_from_the_builders_store(tmp_path: Path) -> None:
    async def test(node: Node) -> None:
        blobs = node.buildkit.blobs = tmp_path / "buildkit/runc-overlayfs/content/blobs/sha256"
        blobs.mkdir(parents=True)
        await node.build(FILES, APP)
        (theirs,) = blobs.iterdir()
        assert node.images.content.blob_path(f"sha256:{theirs.name}").samefile(theirs)

    on_node(tmp_path, test)


def test_only_a_file_with_the_digest_that_others_cannot_change_is_linked(tmp_path: Path) -> None:
    content, file, digest = Content(tmp_path / "images"), tmp_path / "file", sha256(b"right")
    assert not content.link_blob(file, digest)
    file.write_bytes(b"wrong")
    file.chmod(0o444)
    assert not content.link_blob(file, digest)
    file.write_bytes(b"right")
    (tmp_path / "link").symlink_to(file)
    assert not content.link_blob(tmp_path / "link", digest)
    file.chmod(0o464)
    assert not content.link_blob(file, digest)
    file.chmod(0o444)
    os.chown(file, 1000, 0)
    assert not content.link_blob(file, digest)
    assert not content.blob_path(digest).exists()
    os.chown(file, 0, 0)
    assert content.link_blob(file, digest)
    assert content.read_blob(digest) == b"right"
    assert not list(content.temporary.iterdir())
    content.index.close()
