"""The predecessor has saved a shared volume under one of its services. After the upgrade, the volume has it."""

import functools
import json

import pytest

from tests.system.lab import running_lab
from tests.system.releases import PREVIOUS, all_are_well, shoal_of, source_of, upgrade
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def test_an_old_snapshot_is_found_under_its_volume_and_no_task_restarts(tmp_path):
    (tmp_path / "repository").mkdir()
    (secret := tmp_path / "backups.env").write_text(f"RESTIC_REPOSITORY={tmp_path}/repository\nRESTIC_PASSWORD=x\n")
    old = source_of(PREVIOUS, tmp_path)
    with running_lab(3, 0, environment={"PYTHONPATH": str(old)}) as lab:
        manager = lab.node("m1")

        def deploy(*names, shoal=manager.shoal):
            server = {"image": "busybox", "command": "sleep 1d", "init": True, "volumes": ["uploads:/uploads"]}
            services = dict.fromkeys(names, server | {"restart": "always"})
            (file := tmp_path / "compose.json").write_text(
                json.dumps({"services": services, "volumes": {"uploads": {}}})
            )
            shoal("stack", "deploy", "--wait", "--prune", "-c", str(file), "--resolve-image", "never", "shop")

        def containers():
            return {each for node in lab.nodes for each in node.docker("ps", "-q").stdout.split()}

        def listed():
            (volume,) = get(manager, "/shoal/volumes?all=1")
            return volume

        manager.docker("secret", "create", "backups", str(secret))
        manager.shoal("swarm", "update", "--backup-repository", "backups", "--backup-all")
        deploy("web", "worker", shoal=functools.partial(shoal_of, old, manager))
        manager.shoal("exec", "shop_web", "sh", "-c", "echo photo >/uploads/one")
        manager.shoal("volume", "backup", "shop_uploads", timeout=300)
        wait_for(lambda: len(containers()) == 2, "both run again")
        saved_at, before = listed()["LastBackup"], containers()
        for node in reversed(lab.nodes):
            upgrade(lab, node)
            wait_for(lambda: all_are_well(manager), "all nodes are ready")
        deploy("web", "worker")
        assert containers() == before
        deploy("site", "jobs")
        volume = listed()
        assert saved_at
        assert (volume["LastBackup"], volume["Unprotected"], volume["Holds"]) == (saved_at, "", "files")
        manager.shoal("exec", "shop_site", "rm", "/uploads/one")
        manager.shoal("volume", "restore", "--path", "one", "shop_uploads", timeout=300)
        assert manager.shoal("exec", "shop_site", "cat", "/uploads/one").stdout == "photo\n"
