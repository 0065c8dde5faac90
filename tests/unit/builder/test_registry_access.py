"""The files and variables with which a builder reaches registries."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from shoal.builder.registry_access import SETTINGS_FILE, read_registry_access
from shoal.engine.images.registry import certificates
from shoal.engine.images.registry.hosts import RegistrySettings


def test_a_builder_gets_copies_of_the_certificates(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own, given, authority = tmp_path / "certs.d" / "host:5000", tmp_path / "given", tmp_path / "authority"
    monkeypatch.setattr(certificates, "ROOTS", (own.parent,))
    monkeypatch.setenv("SSL_CERT_FILE", str(authority))
    own.mkdir(parents=True)
    authority.write_text("first")
    (own / "ca.crt").symlink_to(authority)
    access = read_registry_access(RegistrySettings(), given)
    access.write(given)
    authority.write_text("second")
    (directory,) = tomllib.loads((given / SETTINGS_FILE).read_text())["registry"]["host:5000"]["tlsconfigdir"]
    assert Path(directory, "ca.crt").read_text() == "first"
    assert Path(dict(each.split("=", 1) for each in access.variables)["SSL_CERT_FILE"]).read_text() == "first"
    assert read_registry_access(RegistrySettings(), given) != access
