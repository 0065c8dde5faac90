"""Plugins that run on the host are found where Docker finds them."""

import asyncio
import subprocess
import sys

import pytest

from shoal.engine.plugins import host_plugins
from shoal.engine.plugins.client import PluginClient
from shoal.errors import ShoalError
from tests.doubles import plugin
from tests.waiting import wait_for


def test_sockets_and_files_lead_to_the_plugin(tmp_path, monkeypatch):
    monkeypatch.setattr(host_plugins, "DIRECTORIES", {tmp_path: (".sock", ".spec", ".json")})
    socket = tmp_path / "one.sock"
    (tmp_path / "two.spec").write_text(f"unix://{socket}\r\n")
    (tmp_path / "three").mkdir()
    (tmp_path / "three/three.json").write_text(f'{{"Name": "three", "Addr": "unix://{socket}"}}')
    (tmp_path / "three/of-a-docker-engine.sock").touch()

    def kinds(path):
        try:
            return asyncio.run(host_plugins.activate(host_plugins.client_of(path)))
        except ShoalError:
            return None

    with subprocess.Popen([sys.executable, "-I", plugin.__file__, socket, tmp_path, tmp_path]) as process:
        try:
            wait_for(lambda: kinds(socket), "the plugin answers")
            found = {name: kinds(path) for name, path in host_plugins.find_host_plugins().items()}
        finally:
            process.kill()
    assert found == {name: {"volumedriver", "logdriver"} for name in ("one", "two", "three")}


def test_an_address_without_a_scheme_is_explained(tmp_path):
    (tmp_path / "bad.spec").write_text("localhost:80")
    with pytest.raises(ShoalError, match=r'bad\.spec: invalid address "localhost:80": use unix://'):
        host_plugins.client_of(tmp_path / "bad.spec")


def test_paths_of_a_plugin_in_a_container(tmp_path):
    client = PluginClient("p", "unix:///s", {"/mnt": tmp_path / "shared", "/": tmp_path / "root"})
    found = [client.host_path(path).relative_to(tmp_path).as_posix() for path in ("/mnt/a", "/mnt2", "/mnt/../../etc")]
    assert found == ["shared/a", "root/mnt2", "root/etc"]
