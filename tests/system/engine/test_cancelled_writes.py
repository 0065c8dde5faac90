"""A thread that writes keeps its descriptor or lock until it ends, even if its caller is cancelled.

The number of a closed descriptor soon stands for another file, and the thread would write to that.
"""

from __future__ import annotations

import io
import os
import tarfile
from pathlib import Path

import pytest
from aiohttp import ClientSession, web
from aiohttp.test_utils import TestServer as Server

from shoal.engine.engine import RuncEngine
from shoal.engine.files import copying
from shoal.engine.images.content import Content
from shoal.engine.images.formats import Blob, sha256
from shoal.engine.images.registry import downloads
from shoal.engine.volumes import node_volumes
from shoal.engine.volumes.image_files import FilledVolume
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.spec import Mount
from tests.doubles.held_call import cancel_during
from tests.system.engine.conftest import Ground, stream
from tests.unit.event_loop import on_uvloop

pytestmark = [pytest.mark.root, pytest.mark.ci]

LAYER = b"a layer"
MOUNT = Mount(type="volume", source="files", target="/data")
CONFIG = ContainerConfig(name="cut", image="busybox:test", command=("sleep", "1000"), mounts=(MOUNT,))


@on_uvloop
async def test_a_download_writes_only_to_its_own_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def serve(_request: web.Request) -> web.Response:
        return web.Response(body=LAYER)

    class Registry:
        async def get(self, path: str, headers: dict[str, str]):
            return "endpoint", await session.get(server.make_url(path), headers=headers)

    application = web.Application()
    application.router.add_get("/{path:.*}", serve)
    content, blob = Content(tmp_path), Blob(digest=sha256(LAYER), size=len(LAYER))
    async with Server(application) as server, ClientSession() as session:
        download = downloads.download(Registry(), "app", blob, content, lambda _size: None)
        seen = await cancel_during(download, downloads, "_write", lambda number, *_: os.fstat(number), monkeypatch)
    content.index.close()
    assert os.path.samestat(seen, content.download_path(blob.digest).stat())
    assert content.download_path(blob.digest).read_bytes() == LAYER


@pytest.mark.parametrize("is_running", [True, False])
def test_a_copy_reaches_only_its_container(ground: Ground, monkeypatch: pytest.MonkeyPatch, is_running: bool) -> None:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.addfile(tarfile.TarInfo("copied"))

    async def work(engine: RuncEngine) -> None:
        await engine.create(CONFIG)
        if is_running:
            await engine.start("cut")
        copy = engine.files.write_archive("cut", "/tmp", stream(packed.getvalue()), keeps_kinds=False)
        seed = await cancel_during(copy, copying, "put", lambda root, *_: (root / "data/seed").read_text(), monkeypatch)
        assert seed == "from the image\n"
        assert (await engine.files.stat_path("cut", "/tmp/copied")).name == "copied"

    ground.run(work)


@pytest.mark.parametrize("step", ["claim", "is_up_to_date"])
def test_a_volume_stays_locked_while_it_gets_files(ground: Ground, monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    async def work(engine: RuncEngine) -> None:
        await engine.create(CONFIG)
        files, container, lock = engine.files, engine.get("cut"), engine.volumes._locks[MOUNT.source]
        change = (
            files.claim_volume(MOUNT, "web", [container]) if step == "claim" else files.follow_image(MOUNT, container)
        )
        assert await cancel_during(change, FilledVolume, step, lambda *_: lock.locked(), monkeypatch)

    ground.run(work)


def test_a_volume_stays_locked_while_it_takes_over_files(ground: Ground, monkeypatch: pytest.MonkeyPatch) -> None:
    async def work(engine: RuncEngine) -> None:
        await engine.create(CONFIG)
        await engine.create(replace(CONFIG, name="next", mounts=(replace(MOUNT, source="new", target="/new"),)))
        lock, taking = engine.volumes._locks["new"], engine.volumes.take_over(MOUNT.source, "new", {})
        assert await cancel_during(taking, node_volumes, "move_files", lambda *_: lock.locked(), monkeypatch)

    ground.run(work)
