"""The bundle, built from stand-ins for its downloads."""

import hashlib
import io
import json
import re
import tarfile
import tomllib
import zipfile
from importlib.metadata import distributions
from pathlib import Path
from types import SimpleNamespace

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name, parse_wheel_filename

from shoal.cli.fleet import bundle
from shoal.errors import ShoalError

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
