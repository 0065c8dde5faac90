"""Neither project files nor copies from a container are written outside their folder."""

import io
import tarfile

import pytest

from shoal.cli.commands import cp
from shoal.errors import ShoalError
from shoal.language.file_archive import Entry, pack, unpack


@pytest.mark.parametrize("path", ["../x", "/x", "..", "", "file/x", "missing/x", "file"])
def test_project_files(path):
    entries = [Entry("", 0o755, None), Entry("file", 0o644, b"")]
    assert unpack(pack(entries)[0]) == entries
    with pytest.raises(ShoalError, match="damaged"):
        unpack(pack([*entries, Entry(path, 0o644, b"")])[0])


@pytest.mark.parametrize("name", ["top/../x", "top/link/x"])
def test_copies(tmp_path, name):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, kind in (("top", tarfile.DIRTYPE), ("top/link", tarfile.SYMTYPE), (name, tarfile.REGTYPE)):
            member = tarfile.TarInfo(path)
            member.type, member.linkname = kind, ".."
            archive.addfile(member)
    packed.seek(0)
    with tarfile.open(fileobj=packed) as archive, pytest.raises(ShoalError, match="outside"):
        cp.unpack(archive, tmp_path / "copy", skipped_parts=1)
    assert not (tmp_path / "x").exists()
