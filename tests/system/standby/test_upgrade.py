"""A swarm with automatic failovers is upgraded node by node under a client, and the upgrade is undone."""

import json
import time

import pytest

from shoal import __version__
from shoal.core.fleet.undoing import Levels, state_obstacles
from shoal.language.predecessor import PREDECESSOR_LEVEL, release_of
from tests.system.asking import asking
from tests.system.daemon import REPOSITORY
from tests.system.lab import running_lab
from tests.system.releases import PREVIOUS, all_are_well, shoal_of, source_of, upgrade
from tests.system.standby.copies import fails_over_by_itself, home_of, needs_btrfs, running_tasks, wait_for_copy
from tests.system.swarm import get
from tests.system.volumes.ledger import files_of
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_btrfs]
SERVER = "echo up >/data/index.html; while sleep 0.2; do echo row >>/data/rows; done & exec httpd -f -h /data"


def test_no_task_restarts_and_nothing_fails_over(tmp_path):
    old, new = source_of(PREVIOUS, tmp_path), REPOSITORY / "src"
    with running_lab(3, 1, environment={"PYTHONPATH": str(old)}) as lab:
        m1, m2, m3, w1 = lab.nodes
        managers = [m1, m2, m3]

        def deploy(source, edition):
            common = {"image": "busybox", "restart": "always", "stop_signal": "SIGKILL"}
            db = common | {"command": ["sh", "-c", SERVER], "volumes": ["data:/data"], "ports": ["8080:80"]}
            worker = common | {"command": "sleep 1d", "environment": {"EDITION": edition}}
            project = {"services": {"db": db, "worker": worker}, "volumes": {"data": {}}}
            (file := tmp_path / "compose.json").write_text(json.dumps(project))
            shoal_of(source, m1, "deploy", "--resolve-image", "never", "-c", str(file), "shop")
            assert f"EDITION={edition}" in shoal_of(source, m1, "exec", "shop_worker", "env")

        def change_lease(seconds):
            """Only the leader's renewal brings new terms, so this shows that it looks after the node."""
            shoal_of(old, m1, "swarm", "update", "--standby-failover", f"{seconds}s")
            terms = w1.data_root / "pool/lease.json"
            wait_for(lambda: terms.exists() and f":{seconds}000000000" in terms.read_text(), "the new terms", 90)

        def check_protection():
            wait_for(lambda: m1.request("GET", "/shoal/standby")[0] == 200 and all_are_well(m1), "all are back", 120)
            wait_for_copy(m1, w1, time.time_ns())
            wait_for(lambda: fails_over_by_itself(m1), "the host has its lease", 90)
            assert [each["ID"] for each in running_tasks(m1, "shop_db")] == [first["ID"]]

        shoal_of(old, m1, "swarm", "update", "--standby-failover", "60s")
        for node in managers:
            m1.docker("node", "update", "--availability", "pause", node.name)
        deploy(old, "1")
        for node in managers:
            m1.docker("node", "update", "--availability", "active", node.name)
        assert home_of(lab, m1, "shop_db").name == w1.name
        (first,) = running_tasks(m1, "shop_db")
        check_protection()

        with asking(str(m2.namespace), "127.0.0.1", 8080) as asked:
            for node in managers:
                upgrade(lab, node)
                check_protection()
            change_lease(61)
            deploy(old, "2")
            upgrade(lab, w1)
            check_protection()
            deploy(new, "3")
            shoal_of(old, m1, "rollback", "shop")
            assert "EDITION=2" in shoal_of(old, m1, "exec", "shop_worker", "env")

            levels = get(m1, "/shoal/swarm/levels")
            stored = {m1.name: Levels(known=levels["Known"], stored=levels["Stored"])}
            assert not list(state_obstacles([], stored, PREDECESSOR_LEVEL))
            # the managers go back first, so that an earlier leader looks after a later node too
            for node in managers:
                # a restart brings the lab's release back
                node.restart()
                check_protection()
            change_lease(62)
            deploy(new, "4")
            w1.restart()
            check_protection()

        assert asked.texts()
        assert asked.failures() == []
        versions = shoal_of(new, m1, "node", "ls", "--format", "{{.ShoalVersion}}").split()
        assert all(release_of(each) < release_of(__version__) for each in versions)
        assert get(m1, "/shoal/moves") == []
        assert files_of(w1, "shop_data").is_mount()
