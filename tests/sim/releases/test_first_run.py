"""A folder that `stack run` creates belongs to its stack, like one that a deployment has created."""

from pathlib import Path

import pytest

from tests.sim.decisions.project import service, write
from tests.sim.releases.hosts import CODE_FILE


def enter_checkout(folder, code, monkeypatch):
    (folder / "app").mkdir(parents=True, exist_ok=True)
    monkeypatch.chdir(folder)
    Path("app", CODE_FILE).write_text(code)
    write(web=service(1, restart="always", volumes=["./app:/app"]))


@pytest.mark.parametrize("deployer", ["ann", "bob"])
def test_a_deployment_updates_the_folder_of_a_first_run(images, swarm, tmp_path, monkeypatch, deployer):
    enter_checkout(tmp_path / "ann", "first", monkeypatch)
    swarm.shoal("stack run --detach -e EXITS=yes web setup")
    swarm.pass_seconds(20)
    (host,) = (host for host in swarm.hosts.values() if host.got_at_start)
    folder = host.path_of(str(tmp_path / "ann" / "app"))
    assert (folder / CODE_FILE).read_text() == "first"
    enter_checkout(tmp_path / deployer, "second", monkeypatch)
    swarm.shoal("deploy")
    assert (folder / CODE_FILE).read_text() == "second"
    assert [host.got_by(container_id).files for container_id in host.engine.runs] == ["second"]
