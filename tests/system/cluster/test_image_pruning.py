"""Releases on a small filesystem: it doesn't fill up, and every stored revision can still run."""

from __future__ import annotations

import contextlib
import json
import random
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.engine.images.task_images import disk_use_of
from shoal.lab.image import busybox_archive
from tests.system.daemon import RunningDaemon, running_daemon
from tests.system.registry import ImageDirectory, layer_tar, registry
from tests.system.swarm import get, init_swarm, running
from tests.waiting import wait_for

# A pull can take the last megabytes before it makes room, and the node may look just then.
pytestmark = [pytest.mark.root, pytest.mark.logs_errors("filesystem accepts no more writes")]

RELEASE_BYTES = 3_000_000
QUICK_UPDATE = {"Parallelism": 1, "Monitor": 10_000_000, "Order": "start-first"}


@contextlib.contextmanager
def daemon_with_small_image_root(*flags: str, size_mb: int = 56) -> Iterator[RunningDaemon]:
    with running_daemon("--image-gc-min-age=0s", *flags) as daemon:
        daemon.stop()
        root = str(daemon.data_root / "images")
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size_mb}m", "small", root], check=True)
        try:
            daemon.start()
            init_swarm(daemon)
            yield daemon
        finally:
            # this also unmounts what is below its roots
            daemon.close()


class Releases:
    def __init__(self, daemon: RunningDaemon, directory: Path, address: str) -> None:
        self._daemon, self._address = daemon, address
        self._directory, self._base = ImageDirectory(directory / "layout"), busybox_archive()
        self.service_id = ""

    def publish(self, number: int, size_bytes: int = RELEASE_BYTES) -> str:
        own = layer_tar(("release", str(number).encode()), ("data", random.Random(number).randbytes(size_bytes)))
        image = self._directory.image([(self._base, "gzip"), (own, "gzip")])
        name = f"{self._address}/app:{number}"
        self._directory.push(image, name, netns=self._daemon.netns)
        return f"{name}@{image['digest']}"

    def deploy(self, number: int, size_bytes: int = RELEASE_BYTES) -> None:
        container = {"Image": self.publish(number, size_bytes), "Args": ["sleep", "1000"], "StopGracePeriod": 0}
        spec = {"Name": "app", "TaskTemplate": {"ContainerSpec": container}, "UpdateConfig": QUICK_UPDATE}
        spec["RollbackConfig"] = QUICK_UPDATE
        if self.service_id:
            version = get(self._daemon, "/services/app")["Version"]["Index"]
            assert self._daemon.request("POST", f"/services/app/update?version={version}", spec)[0] == 200
        else:
            self.service_id = self._daemon.request("POST", "/services/create", spec)[1]["ID"]
        self.wait_for(number)

    def wait_for(self, number: int) -> str:
        def container() -> str:
            tasks = running(self._daemon, self.service_id)
            is_done = len(tasks) == 1 and f"/app:{number}@" in tasks[0]["Spec"]["ContainerSpec"]["Image"]
            return tasks[0]["Status"]["ContainerStatus"]["ContainerID"] if is_done else ""

        return wait_for(container, f"release {number} runs", 40)


@pytest.mark.parametrize("count", [18, 50])
def test_releases_do_not_fill_the_disk_and_the_last_ten_can_return(tmp_path: Path, count: int) -> None:
    # A pull that lacks space removes the images of older releases, so it needs room while a collection is late.
    with daemon_with_small_image_root("--image-gc-high=60", "--image-gc-low=56", size_mb=80) as daemon:
        with registry(tmp_path, netns=daemon.netns) as address:
            releases = Releases(daemon, tmp_path, address)
            mine = releases.publish(1000, 1000)
            daemon.docker("pull", mine)
            daemon.import_busybox("imported", {"note": "nowhere else"})
            for number in range(1, count + 1):
                releases.deploy(number)
        root = str(daemon.data_root / "images")
        wait_for(lambda: disk_use_of(root).percent <= 60, "the disk is below its threshold")
        print(f"after {count} releases the disk is {disk_use_of(root).percent:.0f}% full")
        assert "removed an image that no revision needs" in daemon.log()
        assert "could not pull" not in daemon.log()

        def spare() -> list[str]:
            return daemon.request("POST", "/shoal/images/prune?dryRun=1")[1][0]["Images"]

        # A collection goes on below the threshold, and a dry run waits for its end.
        names = spare()
        before = len(get(daemon, "/images/json"))
        assert daemon.shoal("system", "prune", "--swarm", "--dry-run").stdout.count("would remove") == len(names)
        assert len(get(daemon, "/images/json")) == before
        assert daemon.shoal("system", "prune", "--swarm", "--force").stdout.count(": removed") == len(names)
        assert len(get(daemon, "/images/json")) == 12, "ten revisions, and the user's two"
        daemon.docker("image", "inspect", mine, "imported")

        # The registry is gone. Each rollback is a revision that pushes the oldest out, so the oldest comes first.
        for number in range(count - 9, count + 1):
            version = get(daemon, "/services/app")["Version"]["Index"]
            status, answer = daemon.request("POST", f"/shoal/services/app/rollback?version={version}&to={number}")
            assert status == 200, answer
            container = releases.wait_for(number)
            assert daemon.docker("exec", container, "cat", "/release").stdout == str(number)
        daemon.docker("commit", container, "committed")
        assert daemon.docker("run", "--rm", "--network=none", "committed", "cat", "/release").stdout == str(count)


def test_a_pull_that_lacks_space_makes_some(tmp_path: Path) -> None:
    with daemon_with_small_image_root() as daemon, registry(tmp_path, netns=daemon.netns) as address:
        releases = Releases(daemon, tmp_path, address)
        releases.deploy(1, 20_000_000)
        daemon.docker("service", "rm", "app")
        wait_for(lambda: not get(daemon, "/containers/json?all=1"), "its container is gone")
        releases.service_id = ""
        releases.deploy(2, 20_000_000)
        assert "a pull lacks space" in daemon.log()
        events = daemon.docker(
            "events", "--since=1", f"--until={time.time()}", "--filter=event=delete", "--format=json"
        ).stdout
        assert [json.loads(line)["Type"] for line in events.splitlines()] == ["image"]
