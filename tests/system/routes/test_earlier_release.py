"""Routes in a swarm whose nodes are upgraded one by one."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.system.lab import running_lab
from tests.system.releases import BEFORE_BACKUPS, WITH_BACKUPS, all_are_well, source_of, upgrade
from tests.system.routes.web import SETTLE_SECONDS, Web, app_words
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.long]


def test_routes_need_new_managers_but_reach_tasks_on_old_workers(tmp_path: Path) -> None:
    with running_lab(2, 1, environment={"PYTHONPATH": str(source_of(BEFORE_BACKUPS, tmp_path))}) as lab:
        first, second, worker = lab.nodes
        labels = ("--label=shoal.https=shop.test", "--label=shoal.https.port=8000", "--constraint=node.hostname==w1")
        create = ("service", "create", "-d", "--name=shop", "--update-monitor=1s", *labels, *app_words())
        upgrade(lab, first)
        wait_for(lambda: first.ask("GET", "/nodes").status == 200 and all_are_well(first), "a leader", SETTLE_SECONDS)
        assert "shoal.https" in first.docker(*create, check=False).stderr
        upgrade(lab, second)
        wait_for(lambda: not first.docker(*create, check=False).returncode, "the label is taken", SETTLE_SECONDS)
        web = Web(lab)
        wait_for(lambda: first.ask("GET", "/shoal/routes/authority").status == 200, "the authority exists")
        web.trust(get(first, "/shoal/routes/authority")["Certificate"])
        web.until(200, "https://shop.test/", through="m2")
        assert web.routes()["shop.test"]["Errors"] == ["routes on w1: it runs a version without routes"]
        assert "upgrade it before it becomes a manager" in first.docker("node", "promote", "w1", check=False).stderr
        first.docker("service", "update", "--env-add=RELEASE=2", "shop")
        assert web.until(200, "https://shop.test/").body["release"] == "2"
        upgrade(lab, worker)
        web.until(200, "https://shop.test/", through="w1")


def test_a_gateway_of_an_earlier_release_skips_no_guard(tmp_path: Path) -> None:
    with running_lab(1, 1, environment={"PYTHONPATH": str(source_of(WITH_BACKUPS, tmp_path))}) as lab:
        manager, worker = lab.nodes
        web = Web(lab)
        web.create("shop", "--https=shop.test", "--constraint=node.hostname==m1")
        web.trust_the_swarm()
        web.until(200, "https://shop.test/", through="w1")
        upgrade(lab, manager)
        wait_for(
            lambda: manager.ask("GET", "/nodes").status == 200 and all_are_well(manager), "a leader", SETTLE_SECONDS
        )
        guard = ("service", "update", "-d", "--label-add=shoal.https.forward-auth=missing:80", "shop")
        assert "node w1 runs a version that lacks an option" in manager.docker(*guard, check=False).stderr
        worker.kill_daemon()
        wait_for(lambda: not manager.docker(*guard, check=False).returncode, "w1 counts as down", SETTLE_SECONDS)
        worker.start()
        web.until(503, "https://shop.test/")
        web.until(403, "https://shop.test/", through="w1")
        assert "upgrade it before it becomes a manager" in manager.docker("node", "promote", "w1", check=False).stderr
        upgrade(lab, worker)
        web.until(503, "https://shop.test/", through="w1")
