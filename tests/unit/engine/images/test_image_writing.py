"""How blobs and layers reach the disk."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from shoal.engine.images.content import Content
from shoal.engine.images.flushing import MAX_FLUSHED_ALONE, flush_tree
from shoal.engine.images.formats import make_config, make_manifest, sha256
from shoal.engine.images.receiving import WRITTEN_AT_ONCE_BYTES, receive
from shoal.lib.disk import syscalls
from tests.unit.builder.test_builds import archive

PIECES = [bytes([number]) * (WRITTEN_AT_ONCE_BYTES // 3 + 1) for number in range(8)]


async def stream() -> AsyncIterator[bytes]:
    for piece in PIECES:
        yield piece


def test_a_stream_of_several_parts_is_saved_in_order(tmp_path: Path) -> None:
    assert asyncio.run(receive(stream(), tmp_path / "file")) == sha256(b"".join(PIECES))
    assert (tmp_path / "file").read_bytes() == b"".join(PIECES)


def test_a_failed_write_is_reported() -> None:
    with pytest.raises(OSError, match="No space left"):
        asyncio.run(receive(stream(), Path("/dev/full")))


@pytest.fixture
def flushed(monkeypatch: pytest.MonkeyPatch) -> list[int | str]:
    """The inodes that were flushed; "all" for a whole filesystem."""
    found: list[int | str] = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: found.append(os.fstat(descriptor).st_ino))
    monkeypatch.setattr(syscalls, "syncfs", lambda _: found.append("all"))
    return found


@pytest.mark.root
def test_all_parts_of_a_small_image_are_flushed_and_nothing_else(tmp_path: Path, flushed: list[int | str]) -> None:
    content, layer = Content(tmp_path), archive({"implied/directory/file": "text"})
    config = make_config(sha256(layer), 0, "amd64", "", {})
    for blob in (layer, config):
        content.blob_path(sha256(blob)).write_bytes(blob)
    content.add_image(make_manifest(config, (content.layer_blob(content.blob_path(sha256(layer)), sha256(layer)),)))
    content.index.close()
    parts = (content.layers, *content.layers.rglob("*"), *content.blobs.rglob("*"))
    assert [path for path in parts if path.stat().st_ino not in flushed] == []
    assert "all" not in flushed


def make_link(directory: Path) -> None:
    (directory / "link").symlink_to("/etc/passwd")


def make_many(directory: Path) -> None:
    for number in range(MAX_FLUSHED_ALONE + 1):
        (directory / str(number)).touch()


@pytest.mark.parametrize("fill", [make_link, make_many, lambda directory: os.mkfifo(directory / "fifo")])
def test_other_layers_are_flushed_with_their_filesystem(
    tmp_path: Path, flushed: list[int | str], fill: Callable[[Path], None]
) -> None:
    fill(tmp_path)
    flush_tree(tmp_path)
    assert flushed == ["all"]
