"""The bundle, built from stand-ins for its downloads."""

import hashlib
import io
import json
import os
import re
import tarfile
import tomllib
import zipfile
from importlib.metadata import distributions
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import requests
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name, parse_wheel_filename

from shoal.cli.fleet import bundle
from shoal.errors import ShoalError
from shoal.model.base import replace

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_the_manifest_follows_the_lock_file(architecture):
    pins = json.loads(bundle.MANIFEST.read_text())[architecture]
    wheels = {parse_wheel_filename(Path(url).name)[0]: pins[url] for url in pins if url.endswith(".whl")}
    needed = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    locked = set(re.findall(r"sha256:(\w+)", (ROOT / "requirements.lock").read_text()))
    assert set(wheels.values()) <= locked, "run packaging/pin_bundle.py"
    assert {each.name for each in map(Requirement, needed) if '== "win32"' not in str(each)} <= set(wheels)


def test_the_locked_libraries_accept_the_python_of_debian_12():
    locked = set(re.findall(r"(?m)^(\S+)==(\S+)", (ROOT / "requirements-dev.lock").read_text()))
    for each in distributions():
        if (canonicalize_name(each.name), each.version) in locked:
            assert "3.11.2" in SpecifierSet(each.metadata.get("Requires-Python", "")), each.name


@pytest.fixture
def response(tmp_path, monkeypatch):
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as wheel:
        wheel.writestr("library.py", "")
    found = SimpleNamespace(content=buffer.getvalue(), raise_for_status=lambda: None)
    pins = {"amd64": {"https://example.invalid/library.whl": hashlib.sha256(found.content).hexdigest()}}
    (tmp_path / "manifest").write_text(json.dumps(pins))
    monkeypatch.setattr(bundle, "MANIFEST", tmp_path / "manifest")
    monkeypatch.setattr("requests.get", lambda *_, **__: found)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("PATH", "")
    return found


def test_it_needs_no_program_and_a_damaged_cache_changes_nothing(response, tmp_path):
    (own,) = bundle.own_bundles()
    bundle.build(own)
    first = Path(own.path).read_bytes()
    with tarfile.open(own.path) as archive:
        for name in ("library.py", "shoal/cli/install/shoald.service"):
            assert archive.getmember(f"{own.version}/{bundle.LIBRARIES}/{name}").isfile()
    (tmp_path / "shoal/downloads/library.whl").write_text("damaged")
    bundle.build(own)
    assert Path(own.path).read_bytes() == first


def test_a_download_with_another_hash_is_refused(response, tmp_path):
    response.content += b"more"
    with pytest.raises(ShoalError, match="pinned SHA-256"):
        bundle.build(*bundle.own_bundles())
    assert [path.name for path in (tmp_path / "shoal").rglob("*")] == ["downloads"]


def test_strings_in_programs_keep_their_place():
    assert bundle.relocate(b"/build/a:/build/b\0next", b"/build", b"/opt", True) == b"/opt/a:/opt/b\0\0\0\0\0next"


def zipped(files):
    with zipfile.ZipFile(buffer := io.BytesIO(), "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return buffer.getvalue()


def conda_part(files):
    """A text stands for the target of a link."""
    with tarfile.open(fileobj=(buffer := io.BytesIO()), mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            if isinstance(content, str):
                entry.type, entry.linkname, content = tarfile.SYMTYPE, content, b""
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return bundle.zstd.compress(buffer.getvalue())


def stand_ins(built_in):
    python = {"bin/python3.13": built_in, "lib/python3.13/os.py": built_in, "bin/python3": "python3.13"}
    python |= {"bin/idle": b"", "lib/python3.13/test/a.py": b""}
    paths = [{"_path": each} for each in python]
    for entry, mode in zip(paths, ("binary", "text"), strict=False):
        entry |= {"prefix_placeholder": built_in.decode(), "file_mode": mode}
    info = {"info/paths.json": json.dumps({"paths": paths}).encode(), "info/licenses/LICENSE": b"free"}
    return {
        "python.conda": zipped({"info-python.tar.zst": conda_part(info), "pkg-python.tar.zst": conda_part(python)}),
        "library.whl": zipped({"library/": "", "library/a.py": "code", "library/a.c": ""}),
    }


def test_it_has_only_what_runs_moved_to_its_place_and_replaces_earlier_bundles(response, monkeypatch):
    parts = stand_ins(built_in=b"/build" * 20)
    pins = {name: hashlib.sha256(content).hexdigest() for name, content in parts.items()}
    bundle.MANIFEST.write_text(json.dumps({"amd64": pins}))
    monkeypatch.setattr("requests.get", lambda name, **_: Mock(content=parts.pop(name)))
    monkeypatch.setattr(bundle, "_own_files", list)
    (own,) = bundle.own_bundles()
    bundle.build(earlier := replace(own, path=own.path.replace(own.version, "0.1")))
    bundle.build(own)
    assert not Path(earlier.path).exists()
    with tarfile.open(own.path) as archive:
        files = {each.name.partition("/")[2]: each.linkname or archive.extractfile(each).read() for each in archive}
        assert all((each.mode == 0o755) == ("/bin/" in each.name) for each in archive)
    place = f"{bundle.BUNDLES}/{own.version}".encode()
    assert all(files.pop(f"bin/{each}").startswith(b"#!" + place) for each in ("shoal", "shoald"))
    assert files == {
        "bin/python3.13": place.ljust(120, b"\0"),
        "bin/python3": "python3.13",
        "lib/python3.13/os.py": place,
        f"{bundle.LIBRARIES}/library/a.py": b"code",
        "share/licenses/python/LICENSE": b"free",
        "ssl/certs": "/etc/ssl/certs",
        "share/zoneinfo": "/usr/share/zoneinfo",
    }


def test_a_refused_download_and_an_unusable_cache_are_explained(response, monkeypatch):
    response.raise_for_status = Mock(side_effect=requests.HTTPError("503"))
    with pytest.raises(ShoalError, match="503; try again"):
        bundle.build(*bundle.own_bundles())
    assert response.raise_for_status.call_count == bundle.DOWNLOAD_ATTEMPTS
    monkeypatch.setenv("XDG_CACHE_HOME", os.devnull)
    with pytest.raises(ShoalError, match="XDG_CACHE_HOME"):
        bundle.build(*bundle.own_bundles())
