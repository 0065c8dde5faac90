"""Layers that are rare but that containerd takes, and the limits that hold for them."""

from __future__ import annotations

import bz2
import contextlib
import gzip
import json
import lzma
import stat
import struct
import tarfile
import zlib
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.engine.images.content import Content
from shoal.engine.images.formats import Blob, make_manifest, sha256
from shoal.engine.images.layers.compression import compression_of
from shoal.engine.images.layers.unpack import unpack
from shoal.errors import InvalidArgument
from tests.system.registry import layer_tar
from tests.zstd import zstd

pytestmark = pytest.mark.root

PLAIN = layer_tar(("file", b"yes" * 100_000))
SKIPPABLE = struct.pack("<II", 0x184D2A5A, 3) + b"toc"
PACKERS = {"gzip": gzip.compress, "zstd": zstd.compress, "xz": lzma.compress, "bzip2": bz2.compress}


def entry(name: str, link: str = "", mode: int = 0o755, uid: int = 0) -> tarfile.TarInfo:
    """Return a directory, or a symbolic link."""
    info = tarfile.TarInfo(name)
    info.type, info.linkname, info.mode, info.uid = tarfile.SYMTYPE if link else tarfile.DIRTYPE, link, mode, uid
    return info


def unpacked(directory: Path, content: bytes, plain: bytes | None = None, is_verified: bool = False) -> Path:
    (directory / "archive").write_bytes(content)
    (directory / "root").mkdir()
    found = unpack(directory / "archive", directory / "root", sha256(content) if is_verified else "")
    assert found.diff_id == sha256(content if plain is None else plain)
    return directory / "root"


def with_window(exponent: int) -> bytes:
    packer = zstd.ZstdCompressor(options={zstd.CompressionParameter.window_log: exponent})
    return packer.compress(PLAIN) + packer.flush()


@pytest.mark.parametrize("name", PACKERS)
def test_every_compression_may_have_several_streams(tmp_path: Path, name: str) -> None:
    content = b"".join(map(PACKERS[name], (PLAIN[:700], b"", PLAIN[700:]))) + bytes(8)
    assert (unpacked(tmp_path, content, PLAIN) / "file").stat().st_size == 300_000
    assert compression_of(tmp_path / "archive") == name


@pytest.mark.parametrize("name", PACKERS)
@pytest.mark.parametrize("is_cut", [True, False])
def test_damaged_archives_are_refused(tmp_path: Path, name: str, is_cut: bool) -> None:
    content = PACKERS[name](PLAIN)
    with pytest.raises(InvalidArgument):
        unpacked(tmp_path, content[:-3] if is_cut else content + b"rubbish" * 9, PLAIN)


@pytest.mark.parametrize(
    "content", [SKIPPABLE + zstd.compress(PLAIN) + SKIPPABLE, with_window(28)], ids=["skip", "long"]
)
def test_rare_forms_of_zstd(tmp_path: Path, content: bytes) -> None:
    assert (unpacked(tmp_path, content, PLAIN) / "file").exists()


def test_a_name_is_not_taken_for_bzip2(tmp_path: Path) -> None:
    assert (unpacked(tmp_path, layer_tar(("BZh9", b""))) / "BZh9").exists()


@pytest.mark.parametrize("name", ["zstd", "xz"])
def test_an_archive_cannot_ask_for_any_amount_of_memory(tmp_path: Path, name: str) -> None:
    content = bytearray(with_window(20) if name == "zstd" else lzma.compress(PLAIN, preset=0))
    if name == "zstd":
        content[5] = (30 - 10) << 3
    else:
        # the size of the dictionary in the first block's header, and that header's checksum
        content[16] = 38
        content[20:24] = struct.pack("<I", zlib.crc32(content[12:20]))
    with pytest.raises(InvalidArgument, match="window of more than 512 MiB"):
        unpacked(tmp_path, bytes(content))


@pytest.mark.parametrize("is_verified", [True, False])
@pytest.mark.parametrize(("length", "names"), [(0, []), (515, ["a"]), (600, ["a"]), (514, None), (300, None)])
def test_an_archive_may_end_after_any_entry_but_not_inside_one(
    tmp_path: Path, length: int, names: list[str] | None, is_verified: bool
) -> None:
    content = layer_tar(("a", b"yes"))[:length]
    if names is None:
        with pytest.raises(InvalidArgument, match="not a complete tar"):
            unpacked(tmp_path, content, is_verified=is_verified)
    else:
        assert [path.name for path in unpacked(tmp_path, content, is_verified=is_verified).iterdir()] == names


@pytest.mark.parametrize(
    ("members", "path"),
    [
        ([entry("opt/v1"), entry("opt/now", "v1"), ("opt/now/f", b"yes")], "opt/v1/f"),
        ([entry("a/lib", "/usr/lib"), ("a/lib/f", b"yes")], "usr/lib/f"),
        ([entry("a/up", "../../../b"), ("a/up/f", b"yes")], "b/f"),
        ([entry("a", "b"), entry("b", "c/d"), entry("e", "a/.."), ("e/f", b"yes")], "c/f"),
        ([entry("a", "."), entry("a/a", "b"), ("a/f", b"yes")], "b/f"),
        ([entry("r"), entry("r/deep"), ("r/deep/f", b""), ("r", b"yes")], "r"),
        ([("x/../y", b"yes")], "y"),
        ([("/../y", b"yes")], "y"),
    ],
)
def test_paths_are_resolved_inside_the_layer(tmp_path: Path, members: list, path: str) -> None:
    root = unpacked(tmp_path, layer_tar(*members))
    assert [file for file in root.rglob("*") if file.is_file()] == [root / path]
    assert (root / path).read_bytes() == b"yes"


NAMES = st.lists(st.sampled_from(["a", "b", "..", "outside"]), min_size=1, max_size=3).map("/".join)


@given(
    members=st.lists(st.tuples(NAMES, st.sampled_from(["file", "", "..", "../outside", "OUTSIDE", "a/.."])), max_size=5)
)
def test_no_chain_of_links_leads_outside(tmp_path_factory: pytest.TempPathFactory, members: list) -> None:
    directory = tmp_path_factory.mktemp("layer")
    outside = directory / "outside"
    outside.mkdir()
    before = outside.stat().st_ctime_ns
    made = [
        (name, b"") if link == "file" else entry(name, link.replace("OUTSIDE", str(outside))) for name, link in members
    ]
    with contextlib.suppress(InvalidArgument):
        unpacked(directory, layer_tar(*made))
    assert sorted(path.name for path in directory.iterdir()) == ["archive", "outside", "root"]
    assert (outside.stat().st_ctime_ns, list(outside.iterdir())) == (before, [])


def add_image(content: Content, *layers: bytes) -> str:
    blobs = tuple(Blob(digest=content.put_blob(layer), size=len(layer)) for layer in layers)
    config = json.dumps({"rootfs": {"diff_ids": [blob.digest for blob in blobs]}}).encode()
    content.put_blob(config)
    return content.add_image(make_manifest(config, blobs))


def corrected(content: Content, image_id: str) -> dict[str, tuple[int, int]]:
    return {
        str(path.relative_to(content.layers / name)): (stat.S_IMODE(path.stat().st_mode), path.stat().st_uid)
        for name in content.correcting_layers(image_id)
        for path in (content.layers / name).rglob("*")
    }


def test_implied_directories_are_as_in_the_layers_below(tmp_path: Path) -> None:
    content = Content(tmp_path)
    lower = layer_tar(entry("tmp", mode=0o1777), entry("home"), entry("home/app", mode=0o700, uid=7), entry("etc"))
    upper = layer_tar(("tmp/f", b""), ("home/app/.wh.f", b""), ("etc/f", b""), ("new/f", b""))
    inherited = {"tmp": (0o1777, 0), "home": (0o755, 0), "home/app": (0o700, 7)}
    for layers, expected in (
        ((lower, upper), inherited),
        ((lower, upper, layer_tar(("tmp/g", b""))), inherited),
        # the same layer on another base
        ((layer_tar(entry("tmp", mode=0o700), entry("home", "/")), upper), {"tmp": (0o700, 0)}),
        ((lower, layer_tar((".wh.tmp", b""), ("home/.wh..wh..opq", b"")), upper), {}),
        ((lower, upper, layer_tar(entry("tmp"), ("home", b""))), {}),
        ((lower, layer_tar(("tmp/f", b""), entry("tmp", mode=0o750))), {}),
    ):
        image_id = add_image(content, *layers)
        content.collect()
        assert corrected(content, image_id) == expected
    for image_id in tuple(content.index.records()):
        content.index.remove_image(image_id)
    content.collect()
    content.index.close()
    assert list(content.layers.iterdir()) == []
