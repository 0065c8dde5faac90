"""A Compose project in a pool: how it gets there and back, and what survives the loss of its host."""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

import pytest

from shoal.lab.node import LabNode
from tests.system.lab import running_lab
from tests.system.standby.copies import (
    copy_of,
    findings,
    home_of,
    needs_btrfs,
    running_tasks,
    wait_for_copy,
    wait_until_down,
)
from tests.system.swarm import get
from tests.system.volumes.ledger import create_repository
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_btrfs]
PROJECT = """
name: shop
volumes: {data: {}}
services:
  db:
    image: busybox
    init: true
    restart: always
    user: "33"
    command: sleep 9999
    volumes: ["data:/data", "./files:/files", "/anonymous"]
    deploy: {update_config: {monitor: 100ms}}
  migrate:
    image: busybox
    restart: "no"
    command: sh -c "echo %s >>/data/schema"
    volumes: ["data:/data"]
"""
BTRFS = "9123683e"
# longer than the period of the test writes by which a node watches its disks
QUIET_NS = 12_000_000_000
PLACES = ("/data", "/files", "/anonymous")


def deploy(manager: LabNode, project: Path, schema: str = "first") -> None:
    (project / "compose.yaml").write_text(PROJECT % schema)
    manager.shoal("deploy", cwd=project)


def inside(manager: LabNode, script: str) -> str:
    return manager.shoal("exec", "--user", "0", "shop_db", "sh", "-c", script).stdout


def write(manager: LabNode, text: str) -> int:
    inside(manager, "; ".join(f"echo {text} >>{place}/rows" for place in PLACES))
    return time.time_ns()


def rows(manager: LabNode) -> set[str]:
    """Return the different contents that the three places have."""
    return {" ".join(inside(manager, f"cat {place}/rows").split()) for place in PLACES}


def filesystems(manager: LabNode) -> set[str]:
    return set(inside(manager, f"stat -f -c %t {' '.join(PLACES)}").split())


def task_id(manager: LabNode) -> str:
    return wait_for(lambda: running_tasks(manager, "shop_db"), "it runs", 60)[0]["ID"]


def test_data_enters_the_pool_survives_its_host_and_leaves_the_pool(tmp_path: Path) -> None:
    with running_lab(3, 0) as lab:
        deploy(lab.node("m1"), tmp_path)
        home = home_of(lab, lab.node("m1"), "shop_db")
        manager = next(lab.node(name) for name in ("m1", "m2") if name != home.name)
        write(manager, "a")
        manager.shoal("service", "update", "--force", "shop_db")

        assert "these restart once: shop_db" in manager.shoal("swarm", "update", "--standby").stdout
        wait_for_copy(manager, home, time.time_ns(), volumes=3)
        home_of(lab, manager, "shop_db")
        assert (rows(manager), filesystems(manager)) == ({"a"}, {BTRFS})
        copy = wait_for_copy(manager, home, write(manager, "b"), volumes=3)
        assert findings(manager).keys() == {"pooled-folders"}
        assert (
            f"loses up to 15 s of writes: it fails over to {copy['Standby']}"
            in manager.shoal("status", "--what-if").stdout
        )
        assert "isn't down" in manager.shoal("node", "failover", home.name, check=False).stderr

        # while its standby node is away, a release migrates the data, and another row is written
        standby = lab.node(copy["Standby"])
        third = next(lab.node(name) for name in ("m1", "m2", "m3") if name not in (home.name, standby.name))
        standby.kill_daemon()
        deploy(third, tmp_path, "second")
        write(third, "c")
        home.kill()
        standby.start()
        wait_until_down(third, home)
        wait_for(lambda: copy_of(third, home).get("Obstacle") == "", "the standby node is back", 60)
        refused = third.shoal("node", "failover", home.name, check=False)
        assert "would lose all writes" in refused.stderr
        assert "only cut off" in refused.stderr
        assert "older than the live release; these run again: shop_migrate" in refused.stdout
        third.shoal("node", "failover", "--accept-losses", home.name)
        assert home_of(lab, third, "shop_db").name == standby.name
        assert (rows(third), filesystems(third)) == ({"a b"}, {BTRFS})
        wait_for(
            lambda: inside(third, "cat /data/schema").split() == ["first", "second"], "the migration has run again", 60
        )

        # the old host keeps what it has, and the data gets a new copy
        home.start()
        wait_for_copy(third, standby, write(third, "d"), volumes=3)
        assert (home.data_root / "volumes/shop_data/_data/rows").read_text().split() == ["a", "b", "c"]
        assert not copy_of(third, home)
        wait_for(lambda: home.name in third.shoal("volume", "ls", "--swarm").stdout, "the old data is listed", 60)
        deploy(third, tmp_path, "third")
        places = {each["Pool"] for each in get(third, "/shoal/snapshots?volume=shop_data")}
        assert {place for place in places if "deployment 3" in place} == {f"before deployment 3, on {standby.name}"}

        third.shoal("swarm", "update", "--standby=false")
        wait_for(lambda: not any((node.data_root / "pool").exists() for node in (home, standby, third)), "no pool", 120)
        home_of(lab, third, "shop_db")
        assert rows(third) == {"a b d"}
        assert BTRFS not in filesystems(third)
        assert (home.data_root / "volumes/shop_data/_data/rows").read_text().split() == ["a", "b", "c"]


def test_new_data_begins_in_the_pool_and_stays_there(tmp_path: Path) -> None:
    project = tmp_path / "project"
    project.mkdir()
    with running_lab(1, 1) as lab:
        m1 = lab.node("m1")
        m1.shoal("swarm", "update", "--standby")
        deploy(m1, project)
        home, first = home_of(lab, m1, "shop_db"), task_id(m1)
        assert filesystems(m1) == {BTRFS}
        wait_for_copy(m1, home, write(m1, "a"), volumes=2)

        def standby_ids() -> set[str]:
            return {each["ID"] for each in get(m1, "/shoal/snapshots") if "standby" in each["Pool"]}

        def is_quiet() -> bool:
            before = standby_ids()
            wait_for_copy(m1, home, time.time_ns() + QUIET_NS)
            return standby_ids() == before

        wait_for(is_quiet, "no round sends anything", 120)

        # a backup reads a snapshot, and stops nothing
        (tmp_path / "repository").mkdir()
        create_repository(m1, "backups", tmp_path / "repository")
        m1.shoal("swarm", "update", "--backup-repository", "backups")
        before_first_backup = m1.shoal("volume", "backups", "shop_data")
        assert "standby copy" in before_first_backup.stdout
        assert "there is no repository" in before_first_backup.stderr
        m1.shoal("volume", "backup", "shop_data")
        assert task_id(m1) == first

        # a bad migration is undone from the snapshot before it, and the backup restores into the pool
        write(m1, "b")
        deploy(m1, project, "bad")
        (before,) = (each for each in get(m1, "/shoal/snapshots?volume=shop_data") if "deployment 2" in each["Pool"])
        one_file = ("volume", "restore", "--snapshot", before["ID"][:8], "--path", "rows", "shop_data")
        assert "--to NAME" in m1.shoal(*one_file, check=False).stderr
        m1.shoal("volume", "restore", "--snapshot", before["ID"][:8], "shop_data")
        assert inside(m1, "cat /data/schema /data/rows").split() == ["first", "a", "b"]
        m1.shoal("volume", "restore", "shop_data")
        assert (inside(m1, "cat /data/rows").split(), filesystems(m1)) == (["a"], {BTRFS})

        # the pool keeps its space, and is back after a power cut
        image = home.data_root / "pool/pool.img"
        subprocess.run(["fstrim", home.data_root / "pool/mount"], capture_output=True, check=False)
        assert image.stat().st_blocks * 512 >= image.stat().st_size
        inside(m1, "sync")
        second = task_id(m1)
        home.kill()
        home.start()
        wait_for(lambda: m1.request("GET", "/shoal/standby")[0] == 200 and task_id(m1) != second, "it restarts", 90)
        assert (inside(m1, "cat /data/rows").split(), filesystems(m1)) == (["a"], {BTRFS})


def test_a_backup_with_stop_has_what_a_program_writes_when_it_stops(tmp_path: Path) -> None:
    with running_lab(1, 1) as lab:
        m1 = lab.node("m1")
        create_repository(m1, "backups", tmp_path)
        m1.shoal("swarm", "update", "--standby", "--backup-repository", "backups")
        script = "trap 'echo saved >/data/rows; exit' TERM; echo running >/data/rows; sleep 9999 & wait"
        flags = ("--no-resolve-image", "--name", "shop_db", "--mount", "src=data,dst=/data")
        m1.shoal("service", "create", *flags, "--backup-consistency", "stop", "busybox", "sh", "-c", script)
        assert inside(m1, "stat -f -c %t /data").strip() == BTRFS
        m1.shoal("volume", "backup", "data")
        m1.shoal("volume", "restore", "--to", "restored", "--node", "m1", "data")
        assert (m1.data_root / "volumes/restored/_data/rows").read_text() == "saved\n"
        task_id(m1)


def test_a_stack_that_starts_over_begins_in_the_pool_again(tmp_path: Path) -> None:
    with running_lab(1, 1) as lab:
        m1 = lab.node("m1")
        m1.shoal("swarm", "update", "--standby")
        deploy(m1, tmp_path)
        wait_for_copy(m1, home_of(lab, m1, "shop_db"), write(m1, "a"), volumes=3)
        m1.shoal("stack", "rm", "--volumes", "--force", "shop")
        deploy(m1, tmp_path, "anew")
        first = task_id(m1)
        assert (inside(m1, "cat /data/schema"), filesystems(m1)) == ("anew\n", {BTRFS})
        wait_for_copy(m1, home_of(lab, m1, "shop_db"), write(m1, "b"), volumes=3)
        assert (task_id(m1), get(m1, "/shoal/status")["Alerts"]) == (first, [])


def test_the_flags_leave_the_swarm_as_their_output_says() -> None:
    with running_lab(1, 0) as lab:

        def update(*flags: str) -> tuple[bool, bool]:
            said = lab.node("m1").shoal("swarm", "update", *flags).stdout
            return get(lab.node("m1"), "/shoal/standby")["IsOn"], "can then be failed over" in said

        assert update("--standby=false") == (False, False)
        assert update("--standby-failover", "60s") == (True, True)
        assert update("--standby=false") == (False, False)
        assert update("--standby") == (True, True)
        assert update("--standby-failover", "never") == (True, False)


def create_db(manager: LabNode, *flags: str) -> None:
    flags += ("--mount", "src=data,dst=/data", "--update-monitor", "100ms", "--stop-grace-period", "0s")
    manager.shoal("service", "create", "--no-resolve-image", "--name", "shop_db", *flags, "busybox", "sleep", "9999")
    inside(manager, "echo a >/data/rows; sync")


@pytest.mark.ci
def test_a_move_arrives_in_the_pool_and_an_emptied_volume_never_replaces_its_copy() -> None:
    with running_lab(1, 2) as lab:
        m1 = lab.node("m1")
        m1.shoal("swarm", "update", "--standby")
        create_db(m1, "--constraint", "node.role==worker")
        old = home_of(lab, m1, "shop_db")
        wait_for_copy(m1, old, time.time_ns())
        home = lab.node("w1" if old.name == "w2" else "w2")
        m1.shoal("volume", "move", "data", home.name)
        moved = task_id(m1)
        assert inside(m1, "stat -f -c %t /data; cat /data/rows").split() == [BTRFS, "a"]
        assert wait_for_copy(m1, home, time.time_ns())["Standby"] == old.name
        assert task_id(m1) == moved
        assert not copy_of(m1, old)
        m1.shoal("volume", "rm", "--replaced", "data")
        assert not list(old.data_root.glob("pool/mount/live/*/*"))

        inside(m1, "rm /data/rows")
        wait_for(lambda: "empt" in copy_of(m1, home)["Error"], "the copy is kept", 60)
        assert "has a standby copy" in m1.shoal("volume", "restore", "data", check=False).stderr
        assert "all that is left" in m1.shoal("swarm", "update", "--standby=false", check=False).stderr
        home.kill()
        wait_until_down(m1, home)
        assert "shoal node failover" in m1.shoal("node", "rm", home.name, check=False).stderr
        m1.shoal("node", "rm", "--force", home.name)
        copy = get(m1, "/shoal/snapshots?volume=data")[0]
        m1.shoal("volume", "restore", "--snapshot", copy["ID"], "data")
        assert inside(m1, "cat /data/rows") == "a\n"


@pytest.mark.logs_errors("cannot mount the pool", "cannot look after the pool")
def test_tasks_wait_for_a_pool_that_is_not_mounted() -> None:
    with running_lab(1, 1) as lab:
        m1, w1 = lab.node("m1"), lab.node("w1")
        m1.shoal("swarm", "update", "--standby")
        create_db(m1, "--constraint", "node.role==worker")
        first = task_id(m1)
        assert "would fail" in wait_for(lambda: findings(m1).get("refused-failover"), "the constraint is named", 60)
        w1.kill()
        image = w1.data_root / "pool/pool.img"
        image.rename(image.with_name("away"))
        image.write_bytes(bytes(1 << 20))
        w1.start()
        wait_for(lambda: "failing-pool" in findings(m1), "the pool is reported", 60)
        wait_for(lambda: "mount" in m1.shoal("service", "ps", "--no-trunc", "shop_db").stdout, "the task waits", 60)
        assert not running_tasks(m1, "shop_db")
        assert "isn't mounted" in w1.docker("run", "--rm", "-v", "data:/data", "busybox", "true", check=False).stderr
        image.with_name("away").rename(image)
        assert task_id(m1) != first
        assert inside(m1, "cat /data/rows") == "a\n"
