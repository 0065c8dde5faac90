"""Archives with excessive headers or foreign documents are refused by everything that reads them."""

from __future__ import annotations

import gzip
import io
import json
import os
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from shoal.builder.context_archive import hide_ignored, read_build_files
from shoal.engine.images.archives.archive import load_archive
from shoal.engine.images.content import Content
from shoal.engine.images.documents import MAX_DOCUMENT_BYTES
from shoal.engine.images.layers.tar_headers import CheckedHeader, members_of
from shoal.engine.images.layers.unpack import unpack, unpack_files
from shoal.errors import InvalidArgument
from shoal.language.platform import Platform
from tests.caps import capped


def header(kind: bytes, content: bytes = b"", size: int | None = None) -> bytes:
    member = tarfile.TarInfo("name")
    member.type, member.size = kind, len(content) if size is None else size
    member.uid, member.gid = os.getuid(), os.getgid()
    return member.tobuf(tarfile.GNU_FORMAT) + content + bytes(-len(content) % tarfile.BLOCKSIZE)


FILE = header(tarfile.REGTYPE)
SPARSE = b"22 GNU.sparse.major=1\n22 GNU.sparse.minor=0\n"
HEADERS = {
    "long name": header(tarfile.GNUTYPE_LONGNAME, size=1 << 32),
    "long link": header(tarfile.GNUTYPE_LONGLINK, size=1 << 32),
    "long records": header(tarfile.XHDTYPE, size=1 << 32),
    "long global records": header(tarfile.XGLTYPE, size=1 << 32),
    "negative size": header(tarfile.REGTYPE, size=-512),
    "negative size in a record": header(tarfile.XHDTYPE, b"14 size=-1536\n"),
    "damage after a good entry": FILE + b"x" + FILE[1:],
    "chain of headers": header(tarfile.GNUTYPE_LONGNAME) * 2000,
    "overlapping records": header(tarfile.XHDTYPE, b"2 " * 400_000 + b"=\n"),
    "digits": header(tarfile.XHDTYPE, b"1" * 900_000),
    "many global records": header(tarfile.XGLTYPE, b"".join(b"9 k%03d=v\n" % n for n in range(100))),
    "endless sparse map": header(tarfile.XHDTYPE, SPARSE)
    + header(tarfile.REGTYPE, b"99999999\n" + b"1111111\n" * 200_000),
    "sparse map of words": header(tarfile.XHDTYPE, SPARSE) + header(tarfile.REGTYPE, b"a\n"),
}


@pytest.fixture
def load(tmp_path: Path) -> Iterator[Callable[[Path], object]]:
    content = Content(tmp_path / "images")
    yield lambda path: load_archive(content, path, tmp_path, Platform(os="linux", architecture="amd64"))
    content.index.close()


@pytest.mark.parametrize("name", HEADERS)
def test_excessive_headers_are_refused(tmp_path: Path, load: Callable[[Path], object], name: str) -> None:
    path = tmp_path / "archive"
    path.write_bytes(gzip.compress(HEADERS[name] + FILE + bytes(1024), 1))
    readers = (
        lambda: unpack(path, tmp_path),
        lambda: unpack_files(path, tmp_path, keeps_kinds=False),
        lambda: read_build_files(path, "Dockerfile"),
        lambda: load(path),
    )
    for read in readers:
        with capped(), pytest.raises(InvalidArgument, match="invalid tar header"):
            read()


@pytest.mark.parametrize("form", [tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
def test_long_names_are_read_and_forgotten(form: int) -> None:
    names, file = ["/".join([str(n) * 255] * 15) for n in range(3)], io.BytesIO()
    with tarfile.open(fileobj=file, mode="w", format=form) as archive:
        for name in names:
            archive.addfile(tarfile.TarInfo(name))
    file.seek(0)
    with tarfile.open(fileobj=file, mode="r|", tarinfo=CheckedHeader) as archive:
        assert [member.name for member in members_of(archive)] == names
        assert archive.getmembers() == []


def sparse_archive(path: Path, size: int, regions: str) -> Path:
    member = tarfile.TarInfo("file")
    member.size, member.uid, member.gid = 6, os.getuid(), os.getgid()
    member.pax_headers = {"GNU.sparse.map": regions, "GNU.sparse.size": str(size)}
    path.write_bytes(gzip.compress(member.tobuf(tarfile.PAX_FORMAT) + b"abcdef".ljust(2048, b"\0")))
    return path


def test_a_sparse_file_keeps_its_holes(tmp_path: Path) -> None:
    with capped():
        unpack(sparse_archive(tmp_path / "archive", 1 << 26, "1,2,5,1,1000000,3"), tmp_path)
    with (tmp_path / "file").open("rb") as file:
        assert file.read(1_000_004) == b"\0ab\0\0c".ljust(1_000_000, b"\0") + b"def\0"
    status = (tmp_path / "file").stat()
    assert (status.st_size, status.st_blocks < 1000) == (1 << 26, True)
    with capped(), pytest.raises(InvalidArgument, match="invalid map"):
        unpack(sparse_archive(tmp_path / "archive", 100, "5,3,0,3"), tmp_path)


def test_a_huge_sparse_file_is_not_written_out(tmp_path: Path, load: Callable[[Path], object]) -> None:
    path = sparse_archive(tmp_path / "archive", 1 << 40, "0,6")
    for read in (lambda: load(path), lambda: hide_ignored(path, "Dockerfile", "Dockerfile")):
        with capped(), pytest.raises(InvalidArgument, match="sparse file"):
            read()


def with_config(config: object) -> dict[str, object]:
    return {"manifest.json": [{"Config": "c"}], "c": config}


DOCUMENTS: list[tuple[dict[str, object], str]] = [
    ({"manifest.json": {"name": "other"}}, "not a JSON list"),
    ({"manifest.json": [None]}, r"\[0\] is not an object"),
    ({"manifest.json": [{"Layers": [[]]}]}, r"Layers\[0\] is not a string"),
    ({"manifest.json": [{"RepoTags": 1}]}, "RepoTags is not a list"),
    ({"manifest.json": b"[" * 100_000}, "nested too deeply"),
    ({"manifest.json": bytes(MAX_DOCUMENT_BYTES + 1)}, "larger than 8 MiB"),
    ({"index.json": {"manifests": [{"annotations": []}]}}, "annotations is not an object"),
    ({"repositories": {"a": 1}}, "a is not an object"),
    ({"repositories": {"a": {"b": ""}}}, "is missing"),
    ({"n" * 2000: b""}, "a name of more than"),
    (with_config({"rootfs": [1]}), "rootfs is not an object"),
    (with_config({"history": ["a"]}), r"history\[0\] is not an object"),
    (with_config({"config": {"Cmd": 1}}), "config.Cmd is not a list"),
    (with_config({"config": {"Healthcheck": {"Retries": "x"}}}), "Retries is not a whole number"),
]


@pytest.mark.parametrize(("files", "reason"), DOCUMENTS, ids=[reason for _, reason in DOCUMENTS])
def test_foreign_documents_are_refused(
    tmp_path: Path, load: Callable[[Path], object], files: dict[str, object], reason: str
) -> None:
    with tarfile.open(tmp_path / "archive", "w") as archive:
        for name, value in files.items():
            data, member = value if isinstance(value, bytes) else json.dumps(value).encode(), tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    with capped(), pytest.raises(InvalidArgument, match=reason):
        load(tmp_path / "archive")
