"""A shop with a route, backups and scaling is upgraded node by node, while it takes orders."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from shoal.lab.node import LabNode
from tests.system.daemon import REPOSITORY
from tests.system.debian_images import import_stand_in
from tests.system.lab import running_lab
from tests.system.releases import WITH_BACKUPS, all_are_well, source_of, upgrade
from tests.system.services.shop_witnesses import Witnesses
from tests.system.services.test_shop import SETTLE_SECONDS, Shop, check_step
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.long]

SCRIPT = (
    "service ls --format json",
    "service inspect --format json shop_db",
    "service history --format json shop_app",
    "service ps --format json shop_app",
    "stack ls --format json",
    "secret ls --format json",
    "node ls --format json",
    "route ls --format json",
    "volume ls --swarm --format json",
    "status --format json",
    "service inspect nothing",
    "service scale shop_app=x",
)
CHANGING = {
    "Created",
    "CreatedAt",
    "UpdatedAt",
    "Version",
    "CurrentState",
    "ManagerStatus",
    "ShoalVersion",
    "Size",
    "LastBackup",
}


def shoal_of(source: Path, node: LabNode, line: str) -> subprocess.CompletedProcess[str]:
    return node.execute(
        "env", f"PYTHONPATH={source}", sys.executable, "-m", "shoal.cli.main", *line.split(), check=False
    )


def differences(before, after, path):
    """Yield what a program would miss. Further keys and rows are no loss."""
    if isinstance(before, dict) and isinstance(after, dict):
        for key, value in before.items():
            if key not in after:
                yield f"{path}.{key} is gone"
            elif key not in CHANGING:
                yield from differences(value, after[key], f"{path}.{key}")
    elif isinstance(before, list) and isinstance(after, list):
        for item in before:
            yield from min(
                (list(differences(item, each, path)) for each in after), key=len, default=[f"{path} is empty"]
            )
    elif before != after:
        yield f"{path}: {before!r} is now {after!r}"


def outputs(source: Path, node: LabNode) -> dict:
    found = {}
    for line in SCRIPT:
        done = shoal_of(source, node, line)
        texts = re.split(r"(?<=})\n(?={)", done.stdout.strip())
        found[line] = {"code": done.returncode, "output": [json.loads(text) for text in texts if text]}
    return found


def test_no_row_is_lost_no_task_restarts_and_scripts_get_the_same(tmp_path: Path) -> None:
    old, new = source_of(WITH_BACKUPS, tmp_path), REPOSITORY / "src"
    with running_lab(3, 0, environment={"PYTHONPATH": str(old)}) as lab:
        first = lab.node("m1")
        (tmp_path / "repository").mkdir()
        for image in ("nginx:1.28", "python:3.13", "postgres:17"):
            import_stand_in(first, image)
        shop, witnesses = Shop(lab, tmp_path / "shop"), Witnesses(lab)
        first.docker(
            "secret",
            "create",
            "backups",
            "-",
            input=f"RESTIC_REPOSITORY={tmp_path}/repository\nRESTIC_PASSWORD=phrase\n",
        )
        first.shoal("service", "update", "-d", "--backup-repository=backups", "--backup-schedule=@yearly", "shop_db")
        first.shoal("service", "update", "-d", "--autoscale=3-6", "--autoscale-requests=1000", "shop_app")
        first.shoal("volume", "backup", "shop_data", timeout=SETTLE_SECONDS)

        def task_ids() -> set[str]:
            return {each["ID"] for each in get(first, "/tasks") if each["Status"]["State"] == "running"}

        def upgrade_node(node: LabNode) -> None:
            assert shoal_of(new, first, "token create early --role admin --base64").returncode == 1
            assert shoal_of(new, first, "swarm update --api-port 2376").returncode == 1
            upgrade(lab, node)
            wait_for(lambda: first.ask("GET", "/nodes").status == 200 and all_are_well(first), "all are back", 60)

        with witnesses.watching():
            check_step(shop, witnesses, "before", shop.assert_release)
            tasks, before = task_ids(), outputs(old, first)
            for node in lab.nodes:
                check_step(shop, witnesses, f"upgrade of {node.name}", partial(upgrade_node, node))
        assert task_ids() == tasks
        assert not witnesses.failed
        assert [each["code"] for each in before.values()] == [0] * (len(SCRIPT) - 2) + [1, 1]
        assert not [text for source in (old, new) for text in differences(before, outputs(source, first), "")]
        for line in ("volume rehearse shop_data", "volume backup shop_data", "token create late --role admin --base64"):
            done = shoal_of(new, first, line)
            assert done.returncode == 0, done.stderr
