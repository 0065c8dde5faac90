"""What a bind mount of one of Docker's paths stands for, depending on the host and the settings."""

import pytest

from shoal.core.containers import docker_paths
from shoal.core.containers.docker_paths import examine_foreign_mounts, own_counterpart
from shoal.engine.runtime.host import read_host
from shoal.engine.runtime.root.bind_sources import foreign_sources, prepare_binds, source_on_host
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.model.containers.container import ContainerConfig, ContainerDefaults
from shoal.model.containers.spec import BindOptions, Mount


@pytest.mark.parametrize(
    ("path", "own"),
    [
        ("/var/run/docker.sock", "/run/shoal.sock"),
        ("/run/docker.sock", "/run/shoal.sock"),
        ("/var/lib/docker/", "/data"),
        ("/var/lib/docker/volumes", "/data/volumes"),
        ("/var/lib/docker/containers", "/data/containers"),
        ("/var/lib/docker/volumes/old/_data", ""),
        ("/var/lib/docker-plugins", ""),
        ("/var/run", ""),
    ],
)
def test_counterparts(path, own):
    assert own_counterpart(path, ("/run/shoal.sock", "/second.sock"), "/data") == own


def test_a_daemon_without_a_unix_socket_has_none_to_offer():
    assert own_counterpart("/var/run/docker.sock", (), "/data") == ""


@pytest.fixture
def theirs(tmp_path, monkeypatch):
    """The path of Docker's socket, where there is nothing yet."""
    monkeypatch.setattr(docker_paths, "SOCKETS", (str(tmp_path / "docker.sock"),))
    (tmp_path / "shoal.sock").touch()
    return tmp_path / "docker.sock"


def layout_with(root, redirects):
    defaults = ContainerDefaults(redirects_docker_paths=redirects, api_sockets=(str(root / "shoal.sock"),))
    return ContainerLayout(root, root, root, "daemon", read_host(), defaults=defaults)


def mounting(source):
    mount = Mount(type="bind", source=str(source), target="/x", bind_options=BindOptions(create_mountpoint=True))
    return ContainerConfig(name="proxy", image="box", mounts=(mount,))


@pytest.mark.parametrize(
    ("redirects", "exists", "name"),
    [(None, False, "shoal"), (None, True, "docker"), (True, True, "shoal"), (False, False, "docker")],
)
def test_another_engine_keeps_its_paths_unless_the_settings_say_otherwise(tmp_path, theirs, redirects, exists, name):
    if exists:
        theirs.touch()
    assert source_on_host(layout_with(tmp_path, redirects), str(theirs)) == str(tmp_path / f"{name}.sock")


def test_no_directory_is_created_in_the_place_of_dockers_socket(tmp_path, theirs):
    prepare_binds(layout_with(tmp_path, None), mounting(theirs))
    assert not theirs.exists()


def test_the_doctor_names_containers_that_see_another_engine(tmp_path, theirs):
    def findings(redirects):
        return examine_foreign_mounts({"proxy": foreign_sources(layout_with(tmp_path, redirects), mounting(theirs))})

    theirs.symlink_to(tmp_path / "shoal.sock")
    assert findings(None) == ()
    theirs.unlink()
    theirs.touch()
    (finding,) = findings(None)
    assert f"container proxy mounts {theirs} of another engine" in finding.text
    assert findings(True) == findings(False) == ()
