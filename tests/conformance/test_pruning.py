"""A prune frees what `system df` promises, and leaves what services need."""

from __future__ import annotations

import json

import pytest

from tests.system.daemon import running_daemon
from tests.waiting import wait_for

pytestmark = pytest.mark.root

MEGABYTE = 1_000_000


def size_on_disk(daemon) -> int:
    parts = (daemon.data_root / each for each in ("images/blobs", "images/l", "containers"))
    files = (path for part in parts for path in part.rglob("*") if path.is_file() and not path.is_symlink())
    return sum(path.stat().st_size for path in files)


def test_old_releases_go_and_the_data_and_the_rollback_stay():
    with running_daemon() as daemon:
        docker = daemon.docker

        def wait_for_runs(count):
            shown = ("service", "ps", "app", "--format", "{{.CurrentState}}")
            wait_for(lambda: docker(*shown).stdout.count("Complete") == count, f"{count} releases have run")

        for release in "123":
            daemon.import_busybox(f"app{release}", {"release": release})
        docker("swarm", "init", "--advertise-addr", "127.0.0.1")
        run = "cat /release >>/data/runs; cat /data/runs; head -c 1000000 /dev/zero >/junk; yes | head -n 20000 >&2"
        once = ("--restart-condition", "none", "--update-monitor", "1ms", "--mount", "source=data,target=/data")
        docker("service", "create", "-d", "--no-resolve-image", "--name", "app", *once, "app1", "sh", "-c", run)
        for release in (2, 3):
            wait_for_runs(release - 1)
            docker("service", "update", "-d", "--no-resolve-image", "--image", f"app{release}", "app")
        wait_for_runs(3)

        for kind, usage in (("containers", "ContainerUsage"), ("images", "ImageUsage")):
            shown, before = daemon.request("GET", "/system/df")[1], size_on_disk(daemon)
            total = shown["ImageUsage"]["TotalSize"] + shown["ContainerUsage"].get("TotalSize", 0)
            assert total == pytest.approx(before, rel=0.02)
            query = '?filters={"dangling":["false"]}' if kind == "images" else ""
            freed = daemon.request("POST", f"/{kind}/prune{query}")[1]["SpaceReclaimed"]
            assert freed == shown[usage]["Reclaimable"] > MEGABYTE
            assert before - size_on_disk(daemon) == pytest.approx(freed, rel=0.02)

        docker("volume", "prune", "--all", "--force")
        lines = docker("system", "df", "--format", "json").stdout.splitlines()
        assert {json.loads(line)["Reclaimable"].split()[0] for line in lines} == {"0B"}
        assert sorted(docker("images", "--format", "{{.Repository}}").stdout.split()) == ["app2", "app3"]
        docker("service", "rollback", "-d", "app")
        wait_for(lambda: docker("service", "logs", "--raw", "app").stdout.strip() == "1232", "release 2 has run again")
