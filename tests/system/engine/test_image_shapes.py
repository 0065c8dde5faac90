"""Rare indexes and archives, and what a push sends."""

from __future__ import annotations

import asyncio
import bz2
import gzip
import json
import lzma
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec
import pytest

from shoal.engine.images.formats import DOCKER_CONFIG, DOCKER_LAYER, DOCKER_MANIFEST, parse_manifest, sha256
from shoal.engine.images.images import LocalImages
from shoal.errors import NotFound
from tests.doubles.registry import MemoryRegistry, Servers, open_images
from tests.system.registry import layer_tar
from tests.zstd import zstd

pytestmark = [pytest.mark.root, pytest.mark.ci]

LAYER = layer_tar(("big", b"y\n" * 100_000))
Body = Callable[[LocalImages, MemoryRegistry, str], Awaitable[None]]


def run(directory: Path, body: Body) -> None:
    async def whole() -> None:
        registry = MemoryRegistry()
        async with Servers() as servers, open_images(directory / "images") as images:
            await body(images, registry, await servers.serve(registry.answer))

    asyncio.run(whole())


async def stream(content: bytes) -> AsyncIterator[bytes]:
    yield content


async def statuses(steps: AsyncIterator) -> list[str]:
    return [step.status async for step in steps]


def on(architecture: str, descriptor: dict) -> dict:
    return descriptor | {"platform": {"os": "linux", "architecture": architecture}}


def test_the_image_for_this_node_is_found_in_any_index(tmp_path: Path) -> None:
    async def body(images: LocalImages, registry: MemoryRegistry, host: str) -> None:
        names = ("amd64", "386", "arm64", "unknown")
        ours, old, other, note = (registry.image("app", LAYER, architecture=name) for name in names)
        for entries, architecture in (
            ((note, other, ours), "amd64"),
            ((registry.index("app", on("arm64", other)), registry.index("app", on("x86_64", ours))), "amd64"),
            ((on("arm64", other), on("386", old)), "386"),
            ((on("386", old), on("amd64", ours)), "amd64"),
        ):
            registry.index("app", *entries)
            await statuses(images.pull(f"{host}/app"))
            assert images.get(f"{host}/app").architecture == architecture
        for platform, architecture in (("386", "386"), ("", "amd64"), ("linux", "amd64")):
            await statuses(images.pull(f"{host}/app", platform=platform))
            assert images.get(f"{host}/app").architecture == architecture
        # the search ends, however many ways there are
        nested = registry.index("app", other)
        for _ in range(30):
            nested = registry.index("app", nested, nested)
        with pytest.raises(NotFound, match="no matching manifest for linux/amd64"):
            await statuses(images.pull(f"{host}/app"))

    run(tmp_path, body)


@pytest.mark.parametrize("compress", [lzma.compress, bz2.compress, zstd.compress])
def test_archives_may_have_any_compression(tmp_path: Path, compress: Callable[[bytes], bytes]) -> None:
    async def body(images: LocalImages, _registry: MemoryRegistry, _host: str) -> None:
        imported = await images.import_root(stream(compress(LAYER)), "it")
        assert imported.layers == (sha256(LAYER),)
        saved = b"".join([piece async for piece in images.save(("it",))])
        await images.remove("it")
        await images.load(stream(compress(saved)))
        assert images.get("it").id == imported.id

    run(tmp_path, body)


def test_a_push_compresses_layers_and_leaves_the_stored_image_alone(tmp_path: Path) -> None:
    async def body(images: LocalImages, registry: MemoryRegistry, host: str) -> None:
        image = await images.import_root(stream(LAYER), "app")
        shared = images.shared()
        await images.tag("app", f"{host}/app")
        await statuses(images.push(f"{host}/app"))
        manifest = registry.content["app", "latest"]
        (layer,) = parse_manifest(manifest).layers
        assert (layer.media_type[-5:], gzip.decompress(registry.content["app", layer.digest])) == ("+gzip", LAYER)
        assert images.get(f"{host}/app@{sha256(manifest)}").id == image.id
        assert "Layer already exists" in await statuses(images.push(f"{host}/app"))
        # a registry that has lost it gets the same again
        registry.content.clear()
        await statuses(images.push(f"{host}/app"))
        assert registry.content["app", "latest"] == manifest
        await images.tag("app", f"{host}/copy")
        assert "Mounted from app" in await statuses(images.push(f"{host}/copy"))
        await images.remove(f"{host}/copy")
        await statuses(images.pull(f"{host}/copy"))
        assert images.shared()[0].digest == shared[0].digest

    run(tmp_path, body)


@pytest.mark.parametrize(("compress", "family"), [(bytes, "docker"), (zstd.compress, "oci")])
def test_a_push_has_one_family_of_media_types(tmp_path: Path, compress: Callable[[bytes], bytes], family: str) -> None:
    async def body(images: LocalImages, registry: MemoryRegistry, host: str) -> None:
        base = layer_tar(("base", b""))
        manifest = json.loads(registry.content["app", registry.image("app", base, LAYER)["digest"]])
        manifest["config"]["mediaType"] = DOCKER_CONFIG
        manifest["layers"][0] = registry.put("app", gzip.compress(base), DOCKER_LAYER)
        manifest["layers"][1] |= registry.put("app", compress(LAYER), manifest["layers"][1]["mediaType"])
        registry.put("app", json.dumps(manifest | {"mediaType": DOCKER_MANIFEST}).encode(), "", "latest")
        await statuses(images.pull(f"{host}/app"))
        await statuses(images.push(f"{host}/app"))
        sent = parse_manifest(registry.content["app", "latest"])
        assert {each.media_type.split(".")[1] for each in (sent, sent.config, *sent.layers)} == {family}

    run(tmp_path, body)


@pytest.mark.parametrize("created", ["0001-01-01T00:00:00Z", "9999-12-31T23:59:59Z"])
def test_an_image_of_any_date_can_be_shared(tmp_path: Path, created: str) -> None:
    async def body(images: LocalImages, registry: MemoryRegistry, host: str) -> None:
        digest = registry.image("app", LAYER, created=created)["digest"]
        await statuses(images.pull(f"{host}/app"))
        await images.keep("docker.io/library/kept", digest)
        assert len(msgspec.msgpack.decode(msgspec.msgpack.encode(images.shared()))) == 1

    run(tmp_path, body)
