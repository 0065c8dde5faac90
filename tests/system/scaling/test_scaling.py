"""Services that scale by load and follow their tags, in real swarms."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from shoal.lab.image import busybox_archive
from tests.system.daemon import running_daemon
from tests.system.lab import running_lab
from tests.system.registry import ImageDirectory, registry
from tests.system.scaling.rising_load import rise_and_fall
from tests.system.swarm import get, init_swarm, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def test_a_load_that_rises_fivefold_is_met_and_given_up_without_a_failed_request() -> None:
    with running_lab(1, 2) as lab:
        manager = lab.node("m1")
        # Beside other tests, the CPU time of a request varies. tests/unit/scaling checks the exact numbers.
        outcome = rise_and_fall(manager, met_replicas=6, shrunk_replicas=4)
        assert outcome.sent > 300
        assert outcome.failures == []
        assert outcome.steps[0].startswith("2 to ")
        assert all(" per task, target " in step for step in outcome.steps)
        assert len(get(manager, "/shoal/services/web/history")) == 2, "its creation, and the target"
        assert "scales by load" in manager.docker("service", "scale", "--detach", "web=11").stderr
        assert "scales by load" in manager.shoal("service", "scale", "web=11", check=False).stderr
        assert "Last step:" in manager.shoal("service", "autoscale", "web").stdout


def test_a_service_follows_its_tag_but_not_to_what_has_failed(tmp_path: Path) -> None:
    with running_daemon() as daemon:
        init_swarm(daemon)
        directory = ImageDirectory(tmp_path / "layout")

        def publish(*command: str) -> str:
            image = directory.image([(busybox_archive(), "gzip")], {"Cmd": command})
            directory.push(image, tag, netns=daemon.netns)
            return image["digest"]

        def has(digest: str, state: str) -> bool:
            service = get(daemon, "/services/app")
            images = [task["Spec"]["ContainerSpec"]["Image"] for task in running(daemon, service["ID"])]
            return images == [f"{tag}@{digest}"] and service.get("UpdateStatus", {}).get("State") == state

        def looks() -> int:
            return (tmp_path / "registry.log").read_text().count('"HEAD /v2/app/manifests/stable')

        with registry(tmp_path, netns=daemon.netns) as address:
            tag = f"{address}/app:stable"
            publish("sleep", "1001")
            flags = ("--update-failure-action=rollback", "--update-monitor=2s", "--rollback-monitor=1s")
            daemon.shoal("service", "create", "--name=app", "--auto-update=5s", "--stop-grace-period=0s", *flags, tag)
            good = publish("sleep", "1002")
            wait_for(lambda: has(good, "completed"), "the new image runs", 40)
            publish("false")
            wait_for(lambda: has(good, "rollback_completed"), "the bad one is rolled back", 40)
            revisions, before = len(get(daemon, "/shoal/services/app/history")), looks()
            wait_for(lambda: looks() >= before + 2, "it looks again", 40)
            assert len(get(daemon, "/shoal/services/app/history")) == revisions
            good = publish("sleep", "1003")
            wait_for(lambda: has(good, "completed"), "the repaired one runs", 40)
        wait_for(lambda: 'auto_update_failures{service="app"} 1' in get(daemon, "/metrics"), "a look fails", 90)
        assert "can't follow" in daemon.shoal("doctor", check=False).stdout
        assert has(good, "completed")
        assert "auto-update" in daemon.docker("events", "--since=1", f"--until={time.time()}", "--format=json").stdout
