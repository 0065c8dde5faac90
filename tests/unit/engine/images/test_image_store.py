from __future__ import annotations

import asyncio
import io
import os
import tarfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from shoal.core.images.removal import spare_names, why_not_removed
from shoal.core.pruning.protected import image_spaces
from shoal.engine.events import NodeEvents
from shoal.engine.images.images import LocalImages
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.lib.clock import ManualClock
from shoal.model.base import replace
from shoal.model.containers.container import ImageRecord, ImageUser

pytestmark = pytest.mark.root


def store(root: Path, name: str = "one") -> LocalImages:
    clock = ManualClock()
    return LocalImages(root, name, "x86_64", clock, lambda _image_id: (), NodeEvents(clock))


def archive(*names: str) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name in names:
            info = tarfile.TarInfo(name)
            info.size, info.uid, info.gid = len(name), os.getuid(), os.getgid()
            tar.addfile(info, io.BytesIO(name.encode()))
    return buffer.getvalue()


async def pieces(content: bytes) -> AsyncIterator[bytes]:
    yield content


def on_disk(root: Path) -> set[str]:
    found = {path.relative_to(root).as_posix() for part in ("blobs", "l", "tmp") for path in (root / part).rglob("*")}
    return {name for name in found if name != "blobs/sha256"}


def test_what_a_killed_daemon_left_is_taken_away(tmp_path: Path) -> None:
    async def run() -> None:
        images = store(tmp_path)
        kept = await images.import_root(pieces(archive("a")), "kept")
        whole = on_disk(tmp_path)
        for place in ("tmp/half/layer", "l/9.tmp/file", "l/8/file", f"blobs/sha256/{'0' * 64}"):
            (tmp_path / place).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / place).write_text("half")
        images.close()
        again = store(tmp_path)
        # while another daemon is at work its blobs and its directory are let be
        with again.content.holding_blobs():
            again.start_up()
            assert (tmp_path / "tmp/half").is_dir()
            assert (tmp_path / f"blobs/sha256/{'0' * 64}").exists()
        again.start_up()
        assert on_disk(tmp_path) == whole
        assert again.get("kept").id == kept.id
        again.close()

    asyncio.run(run())


def test_a_failure_leaves_nothing_and_the_rest_whole(tmp_path: Path) -> None:
    async def run() -> None:
        images = store(tmp_path)
        await images.import_root(pieces(archive("a")), "kept")
        whole = on_disk(tmp_path)
        with pytest.raises(InvalidArgument, match="not a complete tar"):
            await images.import_root(pieces(b"rubbish" * 100), "new")
        with pytest.raises(InvalidArgument, match="invalid archive"):
            await images.load(pieces(archive("manifest.json")))
        assert on_disk(tmp_path) == whole
        images.close()

    asyncio.run(run())


def test_layers_are_kept_while_an_image_names_them(tmp_path: Path) -> None:
    async def run() -> None:
        images = store(tmp_path)
        first = await images.import_root(pieces(archive("a")), "first")
        await images.import_root(pieces(archive("a")), "second", ("ENV A=1",))
        assert images.usage().shared_bytes[first.id] == 1
        parts = await images.parts()
        spaces, total_bytes = image_spaces(parts, ()), sum(parts.sizes_bytes.values())
        blob_bytes = sum(path.stat().st_size for path in (images.content.blobs / "sha256").iterdir())
        assert total_bytes == blob_bytes + 1
        removed, freed_bytes = await images.prune(lambda image: image.id == first.id)
        assert [what for what, _ in removed] == ["Untagged", "Deleted"]
        assert freed_bytes == spaces[first.id].size_bytes - spaces[first.id].shared_bytes
        assert (await images.prune(lambda _image: True))[1] == total_bytes - freed_bytes
        assert on_disk(tmp_path) == set()
        with pytest.raises(NotFound):
            images.get("second")
        images.close()

    asyncio.run(run())


def test_spare_names_of_a_used_image() -> None:
    tags = ("b:a", "b:latest", "b:z")
    assert spare_names(tags, ["b"]) == ("b:a", "b:z")
    assert spare_names(tags, ["sha256:" + "0" * 64]) == ("b:a", "b:latest")
    assert spare_names((), ["b"]) == ()


def test_reasons_to_keep_an_image() -> None:
    record = ImageRecord(id="sha256:" + "1" * 64, tags=("a:1", "b:1"))
    running = ImageUser(container_id="c" * 64, is_running=True)
    stopped = replace(running, is_running=False)

    def why(*users: ImageUser, by_name: bool = False, force: bool = False) -> str:
        return why_not_removed(record, users, by_name=by_name, force=force)

    assert "(cannot be forced) - image is being used by running container cccccccccccc" in why(running, force=True)
    assert "(must be forced) - image is referenced in multiple repositories" in why(stopped)
    assert "(must force) - container cccccccccccc is using" in why(stopped, by_name=True)
    assert why(force=True) == ""
    assert why(stopped, force=True) == ""


def test_a_removed_image_lasts_as_long_as_its_containers(tmp_path: Path) -> None:
    async def run() -> None:
        users = [ImageUser(container_id="c" * 64, is_running=False, image="used")]
        clock = ManualClock()
        images = LocalImages(tmp_path, "one", "x86_64", clock, lambda _image_id: tuple(users), NodeEvents(clock))
        image = await images.import_root(pieces(archive("a")), "used")
        whole = on_disk(tmp_path)
        with pytest.raises(Conflict, match="must force"):
            await images.remove("used")
        assert await images.remove("used", force=True) == (("Untagged", "used:latest"), ("Deleted", image.id))
        for reference in ("used", image.id):
            with pytest.raises(NotFound):
                images.get(reference)
        assert images.list() == ()
        await images.delete_retired()
        assert images.of_container(image.id).layers == image.layers
        assert on_disk(tmp_path) == whole
        # the same image again
        await images.import_root(pieces(archive("a")), "used")
        assert images.get("used").id == image.id
        await images.remove(image.id, force=True)
        users.clear()
        await images.delete_retired()
        assert on_disk(tmp_path) == set()
        images.close()

    asyncio.run(run())


def test_only_what_releases_have_left_behind_may_be_removed_unasked(tmp_path: Path) -> None:
    async def run() -> None:
        images = store(tmp_path)
        index = images.content.index
        with images.tagging_for_deployment(["app:1", "app:2", "app:3"]):
            unused, first, last = [await images.import_root(pieces(archive(name)), f"app:{name}") for name in "123"]
        copy = await images.import_root(pieces(archive("4")), "")
        for age, (name, image) in enumerate((("1", unused), ("2", first), ("3", last))):
            with images.tagging_for_deployment([f"app:{name}"]):
                index.set_tag(f"docker.io/library/app:{name}", image.id, age)
        for image in (first, last, copy):
            await images.keep("docker.io/library/app", index.manifest_digest(image.id))
        index.mark_copy(copy.id)
        assert images.superseded().keys() == {first.id, copy.id}
        await images.tag(copy.id, "mine")
        await images.tag(first.id, "mine:too")
        assert not images.superseded()
        images.close()

    asyncio.run(run())


def test_an_image_is_removed_while_another_daemon_gives_up_its_lease(tmp_path: Path, monkeypatch) -> None:
    async def run() -> None:
        images, other = store(tmp_path), store(tmp_path, "other")
        image = await images.import_root(pieces(archive("a")), "shared")
        other.write_lease(frozenset({image.id}))
        with pytest.raises(Conflict, match="another daemon"):
            await images.remove("shared")
        read_bytes = Path.read_bytes

        def read_after_the_lease_is_gone(path: Path) -> bytes:
            if path.parent.name == "leases":
                other.write_lease(frozenset())
            return read_bytes(path)

        monkeypatch.setattr(Path, "read_bytes", read_after_the_lease_is_gone)
        await images.remove("shared")
        assert images.list() == ()
        images.close()
        other.close()

    asyncio.run(run())
