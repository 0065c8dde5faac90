"""Services whose images come from a registry that takes its time."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys

import pytest

from shoal.lab.image import busybox_archive
from tests.system.daemon import running_daemon
from tests.system.registry import ImageDirectory, layer_tar, registry
from tests.waiting import wait_for

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def daemon():
    """A daemon that asks registries, unlike those of other tests."""
    with running_daemon(environment={"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "0"}) as daemon:
        daemon.docker("swarm", "init", "--advertise-addr", "127.0.0.1")
        yield daemon
        daemon.docker("swarm", "leave", "--force")


@contextlib.contextmanager
def slow_proxy(daemon, address, *how):
    """Run a proxy before a registry; see `tests/system/registry_proxy.py` for the words."""
    words = ["nsenter", f"--net=/run/netns/{daemon.netns}", sys.executable, "-m", "tests.system.registry_proxy"]
    with subprocess.Popen([*words, address, *how], stdout=subprocess.PIPE, text=True) as proxy:
        try:
            yield proxy.stdout.readline().strip()
        finally:
            proxy.kill()


@pytest.fixture
def address(daemon, tmp_path):
    """Where a registry in the daemon's network answers."""
    with registry(tmp_path, netns=daemon.netns) as address:
        yield address


@pytest.fixture
def slow(daemon, address):
    """Where a proxy answers that takes more than a second to name an image."""
    with slow_proxy(daemon, address, "1.2") as slow:
        yield slow


def test_services_run_what_a_slow_registry_has(docker, daemon, address, slow, tmp_path):
    made = ImageDirectory(tmp_path / "image")
    name = f"{slow}/moving:1"

    def push(version):
        descriptor = made.image([(busybox_archive(), "gzip")], {"Env": [f"VERSION={version}"]})
        made.push(descriptor, f"{address}/moving:1", netns=daemon.netns)
        return descriptor

    def config_of(descriptor):
        blob = made.directory / "blobs" / "sha256" / descriptor["digest"].removeprefix("sha256:")
        return json.loads(blob.read_bytes())["config"]["digest"]

    def runs(descriptor):
        images = [docker("inspect", each, "--format", "{{.Image}}").strip() for each in docker("ps", "-q").split()]
        return images == [config_of(descriptor)]

    create = ("service", "create", "--detach", "--stop-grace-period", "0s")
    old = push("old")
    docker(*create, "--name", "moving", "--no-resolve-image", name, "sleep", "1000")
    wait_for(lambda: runs(old), "the image was pulled and runs")
    new = push("new")
    docker("service", "update", "--detach", "--force", "--no-resolve-image", "moving")
    wait_for(lambda: runs(new), "the registry's newer image runs in place of the local one")
    docker(*create, "--name", "fixed", name, "sleep", "1000")
    assert docker("service", "inspect", "fixed", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Image}}").strip() == (
        f"{name}@{new['digest']}"
    )
    docker("service", "rm", "moving", "fixed")
    wait_for(lambda: docker("ps", "-aq") == "", "their tasks have gone")


def test_a_pull_goes_on_after_the_daemon_was_killed(docker, daemon, address, tmp_path):
    made = ImageDirectory(tmp_path / "image")
    content = layer_tar(("large", os.urandom(1_000_000)))
    made.push(made.image([(content, "")]), f"{address}/large:1", netns=daemon.netns)
    downloads = daemon.data_root / "images" / "downloads"

    def sizes():
        return sorted(path.stat().st_size for path in downloads.iterdir())

    with slow_proxy(daemon, address, "0", "500000") as slow:
        words = ["nsenter", f"--net=/run/netns/{daemon.netns}", "docker", "--host", daemon.host, "pull"]
        with subprocess.Popen([*words, f"{slow}/large:1"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL):
            wait_for(lambda: 500_000 in sizes(), "half of the layer is there")
            daemon.kill()
    daemon.start()
    assert 500_000 in sizes()
    assert "Downloaded newer image" in docker("pull", f"{address}/large:1")
    assert sizes() == []
    assert list((daemon.data_root / "images" / "tmp").iterdir()) == []
