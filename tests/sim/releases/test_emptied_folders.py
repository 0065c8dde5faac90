"""A deployment doesn't take a node's ledger for the files themselves."""

import json
from pathlib import Path

import pytest

from tests.sim.releases.hosts import CODE_FILE
from tests.sim.releases.test_first_run import enter_checkout

WARNING = "has none of the files"


def choose(winner):
    file = Path("compose.yaml")
    file.write_text(json.dumps(json.loads(file.read_text()) | {"x-shoal-files": {"./app": winner}}))


@pytest.mark.parametrize("is_written_to", [False, True])
def test_a_deployment_names_an_emptied_folder_and_its_remedy_works(images, swarm, tmp_path, monkeypatch, is_written_to):
    enter_checkout(tmp_path / "ann", "code", monkeypatch)
    assert WARNING not in swarm.shoal("deploy") + swarm.shoal("deploy")
    (host,) = swarm.places("shop_web")
    folder = host.path_of(str(tmp_path / "ann" / "app"))
    (folder / CODE_FILE).unlink()
    if is_written_to:
        (folder / "upload").write_text("picture")
    assert WARNING in swarm.shoal("deploy")
    choose("node")
    assert WARNING not in swarm.shoal("deploy --dry-run")
    choose("project")
    assert WARNING not in swarm.shoal("deploy")
    assert ((folder / CODE_FILE).read_text(), (folder / "upload").exists()) == ("code", is_written_to)
    (folder / CODE_FILE).unlink()
    assert "change one of them" in swarm.shoal("deploy")


def test_a_file_that_a_service_has_deleted_stays_deleted(images, swarm, tmp_path, monkeypatch):
    """An installer removes itself, and must not be offered to visitors again."""
    enter_checkout(tmp_path / "ann", "first", monkeypatch)
    Path("app", "install.php").write_text("installer")
    swarm.shoal("deploy")
    (host,) = swarm.places("shop_web")
    installer = host.path_of(str(tmp_path / "ann" / "app")) / "install.php"
    installer.unlink()
    for code in ("first", "second"):
        Path("app", CODE_FILE).write_text(code)
        swarm.shoal("deploy")
        assert not installer.exists()
    choose("project")
    swarm.shoal("deploy")
    assert installer.exists()
