"""The AppArmor profile of containers."""

import pytest

from shoal.engine.runtime.apparmor import PROFILE_NAME, profile_of, with_apparmor
from shoal.engine.runtime.host import read_host
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig

HOST = replace(read_host(), apparmor_profile="")
ENFORCING = replace(HOST, apparmor_profile=PROFILE_NAME)
CONFIG = ContainerConfig(name="n", image="i")


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        (CONFIG, PROFILE_NAME),
        (replace(CONFIG, apparmor_profile="unconfined"), "unconfined"),
        (replace(CONFIG, apparmor_profile="mine"), "mine"),
        (replace(CONFIG, privileged=True), "unconfined"),
        (replace(CONFIG, privileged=True, apparmor_profile="mine"), "mine"),
    ],
)
def test_every_container_has_a_profile_where_apparmor_is_enforced(config, expected):
    assert profile_of(config, ENFORCING) == expected
    assert profile_of(config, HOST) == ""


@pytest.mark.parametrize(("exit_code", "expected"), [(0, PROFILE_NAME), (1, "")])
def test_the_profile_is_loaded_into_a_kernel_that_enforces_them(tmp_path, monkeypatch, exit_code, expected):
    enabled = tmp_path / "enabled"
    parser = tmp_path / "apparmor_parser"
    parser.write_text(f'#!/bin/sh\ncat >{tmp_path}/loaded\necho "$@" >>{tmp_path}/loaded\nexit {exit_code}\n')
    parser.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    assert with_apparmor(HOST, enabled) == HOST
    enabled.write_text("N\n")
    assert with_apparmor(HOST, enabled) == HOST
    assert not (tmp_path / "loaded").exists()
    enabled.write_text("Y\n")
    assert with_apparmor(HOST, enabled).apparmor_profile == expected
    loaded = (tmp_path / "loaded").read_text()
    assert f"profile {PROFILE_NAME} " in loaded
    assert loaded.endswith("-Kr\n")
    parser.unlink()
    monkeypatch.setenv("PATH", str(tmp_path))
    assert with_apparmor(HOST, enabled) == HOST


def test_the_profile_names_its_abi_where_the_parser_has_it(tmp_path, monkeypatch):
    enabled, abi, parser = tmp_path / "enabled", tmp_path / "3.0", tmp_path / "apparmor_parser"
    enabled.write_text("Y\n")
    parser.write_text(f"#!/bin/sh\ncat >{tmp_path}/loaded\n")
    parser.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with_apparmor(HOST, enabled, abi)
    assert (tmp_path / "loaded").read_text().startswith("profile ")
    abi.touch()
    with_apparmor(HOST, enabled, abi)
    assert (tmp_path / "loaded").read_text().startswith("abi <abi/3.0>,\nprofile ")
