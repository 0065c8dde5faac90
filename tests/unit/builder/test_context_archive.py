"""Archives with a build's context."""

from __future__ import annotations

import asyncio
import io
import tarfile
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from shoal.builder.context_archive import SUBDIRECTORY, hide_ignored, read_build_files, save_context

FILES = {".dockerignore": "", "Dockerfile": "FROM scratch", "src/a": "a"}


def saved(tmp_path: Path, files: dict[str, str], mode: str = "w", cut_bytes: int = 0) -> Path:
    buffer, path = io.BytesIO(), tmp_path / "context"
    with tarfile.open(fileobj=buffer, mode=mode) as tar:
        for name, text in files.items():
            info = tarfile.TarInfo(name)
            info.size = len(text)
            tar.addfile(info, io.BytesIO(text.encode()))
        link = tarfile.TarInfo("link")
        link.type, link.linkname = tarfile.LNKTYPE, "src/a"
        tar.addfile(link)
    content = buffer.getvalue()

    async def stream() -> AsyncIterator[bytes]:
        yield content[: len(content) - cut_bytes]

    asyncio.run(save_context(stream(), path))
    return path


def hide(path: Path, dockerfile: str) -> str:
    return hide_ignored(path, dockerfile, read_build_files(path, dockerfile)[1])


def names(path: Path) -> dict[str, str]:
    with tarfile.open(path) as archive:
        return {member.name: member.linkname for member in archive if not member.isdir()}


@pytest.mark.parametrize("mode", ["w", "w:gz"])
def test_ignored_build_files_are_beside_the_context(tmp_path: Path, mode: str) -> None:
    path = saved(tmp_path, FILES | {".dockerignore": "Dockerfile\n.dockerignore\n"}, mode)
    assert hide(path, "./Dockerfile") == SUBDIRECTORY
    assert names(path) == {"Dockerfile": "", "context/src/a": "", "context/link": "context/src/a"}


def test_only_what_is_ignored_is_left_out(tmp_path: Path) -> None:
    path = saved(tmp_path, FILES | {".dockerignore": "*\n!.dockerignore\n"})
    assert hide(path, "Dockerfile") == SUBDIRECTORY
    assert "context/.dockerignore" in names(path)
    assert "context/Dockerfile" not in names(path)


@pytest.mark.parametrize("patterns", ["", "*.txt", "*\n!Dockerfile\n!.dockerignore"])
def test_an_archive_with_nothing_to_hide_stays(tmp_path: Path, patterns: str) -> None:
    path = saved(tmp_path, FILES | {".dockerignore": patterns})
    before = path.read_bytes()
    assert hide(path, "Dockerfile") == ""
    assert path.read_bytes() == before


def test_the_last_block_may_be_unfinished(tmp_path: Path) -> None:
    """As in the archives of `docker build --file -`, which end with the Dockerfile."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for name, text in ((".dockerignore", "\n.dockerfile.1\n"), ("a", "a"), (".dockerfile.1", "FROM scratch")):
            info = tarfile.TarInfo(name)
            info.size = len(text)
            tar.addfile(info, io.BytesIO(text.encode()))
        end = tar.offset - 512 + len("FROM scratch")
    path = tmp_path / "context"
    path.write_bytes(buffer.getvalue()[:end])
    assert hide(path, ".dockerfile.1") == SUBDIRECTORY
    assert set(names(path)) == {".dockerfile.1", "context/.dockerignore", "context/a"}


def test_a_file_that_is_no_archive_is_left_to_the_builder(tmp_path: Path) -> None:
    path = tmp_path / "context"
    path.write_text("FROM scratch\n" * 100)
    assert hide(path, "Dockerfile") == ""


def test_plain_archives_begin_with_a_short_entry(tmp_path: Path) -> None:
    """BuildKit reads the first kilobyte, to tell an archive from a Dockerfile."""
    header = tarfile.TarInfo.frombuf(saved(tmp_path, FILES).read_bytes()[:512], "utf-8", "strict")
    assert header.type == tarfile.XGLTYPE
    assert header.size <= 512
