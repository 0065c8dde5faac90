"""A build's files mean the same in every encoding, or the build is refused."""

import io
import tarfile

import pytest

from shoal.builder.context_archive import read_build_files
from shoal.cli.stacks.build_context import included
from shoal.cli.stacks.build_images import _build_with_docker
from shoal.cli.stacks.direct_build import check_ignore_files, read_local_build
from shoal.compose.builds import ImageBuild
from shoal.errors import InvalidArgument

ONLY_FOR_SHOAL = ["a\r\n.env\r\n".encode("utf-16"), b"a\r.env\r", b"a\n" + ".env\n".encode("utf-8-sig")]


@pytest.fixture
def build(tmp_path):
    (tmp_path / "Dockerfile").write_text("FROM busybox\r\n", "utf-16", newline="")
    (tmp_path / ".env").write_text("A=1")
    return ImageBuild(service="web", image="web", arguments=("--tag", "web", str(tmp_path)))


@pytest.mark.parametrize("content", [".env\r\n".encode("utf-8-sig"), *ONLY_FOR_SHOAL])
def test_an_ignore_file_hides_what_it_names(tmp_path, build, content):
    (tmp_path / ".dockerignore").write_bytes(content)
    local = read_local_build(build)
    assert local.dockerfile == "FROM busybox\r\n"
    assert [path for path, _ in included(tmp_path, local.rules)] == [".dockerignore", "Dockerfile"]


@pytest.mark.parametrize("name", [".dockerignore", "Dockerfile"])
def test_a_line_that_powershell_has_appended_is_refused(tmp_path, build, name):
    (tmp_path / name).write_bytes(b"# a\n" + ".env\r\n".encode("utf-16-le"))
    with pytest.raises(InvalidArgument, match=f"{name}, line 2 is not text in UTF-8"):
        read_local_build(build)


@pytest.mark.parametrize("content", ONLY_FOR_SHOAL)
def test_what_docker_would_misread_is_refused(tmp_path, build, content):
    (tmp_path / ".dockerignore").write_bytes(".env\r\n".encode("utf-8-sig"))
    check_ignore_files(build)
    (tmp_path / ".dockerignore").write_bytes(content)
    with pytest.raises(InvalidArgument, match="dockerignore: docker would misread"):
        _build_with_docker(None, build)
    with tarfile.open(tmp_path / "context", "w") as archive:
        member = tarfile.TarInfo(".dockerignore")
        member.size = len(content)
        archive.addfile(member, io.BytesIO(content))
    with pytest.raises(InvalidArgument, match="dockerignore: docker would misread"):
        read_build_files(tmp_path / "context", "Dockerfile")
