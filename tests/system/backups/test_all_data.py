"""Renames with the stock client, prunes, folders and anonymous volumes, on real daemons."""

from __future__ import annotations

import json
import shutil
import subprocess
from functools import partial
from pathlib import Path
from unittest import mock

import pytest

from shoal.engine.pool_places import STUB_FILE
from shoal.lab.node import LabNode
from tests import standby_switch
from tests.system.lab import running_lab
from tests.system.swarm import get
from tests.system.volumes.ledger import (
    QUICK,
    WRITER,
    create_repository,
    listed,
    node_of,
    refusal,
    task_of,
    wait_for_log,
)
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def stack_file(directory: Path, *names: str, volumes: tuple[str, ...] = ("data:/data",)) -> tuple[str, ...]:
    """Write a file whose services are all the same, and return the arguments that deploy it."""
    service = {"image": "busybox", "command": ["sh", "-c", WRITER], "volumes": volumes}
    content = {"version": "3.8", "services": dict.fromkeys(names, service), "volumes": {"data": {}}}
    (directory / "compose.yaml").write_text(json.dumps(content))
    return "stack", "deploy", "--resolve-image", "never", "-c", str(directory / "compose.yaml"), "shop"


def wait_for_reason(manager: LabNode, service: str, text: str) -> None:
    wait_for(lambda: text in manager.docker("service", "ps", "--no-trunc", service).stdout, f"it says {text}", 60)


def run_in_database(lab, script: str) -> list[str]:
    task = task_of(lab.node("m1"), "shop_db")
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    return node_of(lab, lab.node("m1"), task).docker("exec", container, "sh", "-c", script).stdout.split()


def test_the_stock_client_renames_and_shares(tmp_path: Path) -> None:
    with running_lab(2, 0) as lab:
        follower = lab.node("m2")
        follower.docker(*stack_file(tmp_path, "db"))
        home = node_of(lab, follower, task_of(follower, "shop_db"))
        assert "deploy with --prune" in refusal(follower, *stack_file(tmp_path, "pg"))
        follower.docker(*stack_file(tmp_path, "pg"))
        wait_for_reason(follower, "shop_pg", "waits for another writer, service shop_db")
        follower.docker(*stack_file(tmp_path, "pg"), "--prune")
        wait_for_log(home, ["start", "end", "start"], "shop_data")
        follower.docker(*stack_file(tmp_path, "pg", "second"))
        task_of(follower, "shop_second")
        assert "won't start" not in follower.shoal(*stack_file(tmp_path, "another", "pg", "second")).stderr
        task_of(follower, "shop_another")

        follower.docker("service", "scale", "--detach", "shop_pg=0", "shop_second=0", "shop_another=0")
        wait_for(lambda: not home.docker("ps", "-aq").stdout, "its containers are gone", 60)
        for node in lab.nodes:
            node.docker("volume", "create", "unused")
            node.docker("volume", "prune", "--all", "--force")
            assert node.docker("volume", "ls", "-q").stdout.split() == ["shop_data"] * (node.name == home.name)


def give_own_directory(node: LabNode, directory: Path, own: Path) -> None:
    """Restart a daemon so that it sees `own` in the place of a directory; the nodes of a lab share all others."""
    mount = ["sh", "-c", 'mount --bind "$1" "$2" && shift 2 && exec "$@"', "sh", str(own), str(directory)]
    words = [*node._enter(), "unshare", "--mount", "--propagation", "slave", *mount]
    node.kill()
    with mock.patch.object(LabNode, "_enter", return_value=words):
        node.start()


def test_folders_and_anonymous_volumes(tmp_path: Path) -> None:
    project, on_worker, repository = (tmp_path / name for name in ("project", "worker", "repository"))
    for directory in (project, on_worker, repository):
        directory.mkdir()
    uploads, shared = project / "up, loads", tmp_path / "shared"
    if standby_switch.IS_ON:
        # a node can tell a real file server, but would take this for its own disk if it had created the folder
        shared.mkdir()
    deployment = stack_file(
        project, "db", volumes=("data:/data", "./up, loads:/uploads", f"{shared}:/shared", "/unnamed")
    )
    with running_lab(1, 1) as lab:
        m1, w1 = lab.node("m1"), lab.node("w1")
        inside = partial(run_in_database, lab)
        give_own_directory(w1, project, on_worker)
        m1.shoal(*deployment)
        inside("echo one | tee /data/row /uploads/row /shared/row /unnamed/row")
        assert listed(m1, str(uploads))[0]["Protection"] == "not protected: no backup is set up"
        create_repository(m1, "backups", repository)
        m1.shoal("swarm", "update", "--backup-repository", "backups", "--backup-all")
        assert "is not saved" not in m1.shoal("volume", "backup", str(uploads)).stderr
        m1.shoal(
            "service", "update", "--detach", "--no-resolve-image", "--backup-check", "grep one /uploads/row", "shop_db"
        )
        m1.shoal("volume", "rehearse", str(uploads))
        assert listed(m1, str(uploads))[0]["Protection"] == "protected"

        assert f"Both nodes have the same {shared}" in m1.shoal("volume", "move", f"{uploads}/", "w1").stdout
        assert inside("cat /*/row") == ["one"] * 4
        # this machine doesn't see the worker's mounts
        assert (on_worker / uploads.name / (STUB_FILE if standby_switch.IS_ON else "row")).exists()
        assert [each.parent.name.partition("-")[0] for each in project.glob("*/row")] == ["up, loads.old"]
        assert [each.name for each in shared.iterdir()] == ["row"]
        # the file lacks the check that was added by hand
        m1.shoal(*deployment, "--accept-losses")
        assert not uploads.exists()

        shutil.rmtree(on_worker / uploads.name)
        m1.docker("service", "update", *QUICK, "--force", "shop_db")
        wait_for_reason(m1, "shop_db", "which is missing on node w1")
        m1.shoal("volume", "restore", str(uploads))
        assert inside("cat /uploads/row") == ["one"]

        w1.kill()
        wait_for_reason(m1, "shop_db", "waits for node w1")
        backups = [each["ID"] for each in get(m1, "/shoal/snapshots?volume=shop_data") if not each["Pool"]]
        # a person must prefer a backup to the standby copy
        chosen = ["--snapshot", backups[-1]] if standby_switch.IS_ON else []
        m1.shoal("volume", "restore", *chosen, "--node", "m1", "shop_data")
        assert inside("cat /*/row") == ["one"] * 4


@pytest.fixture
def small_disk(tmp_path: Path):
    (path := tmp_path / "small").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=3m", "tmpfs", path], check=True)
    yield path
    subprocess.run(["umount", path], check=True)


@pytest.mark.logs_errors("small.* is full")
def test_a_restore_that_fails_halfway_changes_nothing(tmp_path: Path, small_disk: Path) -> None:
    (repository := tmp_path / "repository").mkdir()
    # they are swapped in the order of their names
    data, uploads = str(tmp_path / "data"), small_disk / "uploads"
    with running_lab(1, 0) as lab:
        m1 = lab.node("m1")
        inside = partial(run_in_database, lab)
        m1.shoal(*stack_file(tmp_path, "db", volumes=(f"{data}:/data", f"{uploads}:/uploads")))
        create_repository(m1, "backups", repository)
        m1.shoal("swarm", "update", "--backup-repository", "backups", "--backup-all")
        inside("echo old > /data/row; head -c 2000000 /dev/urandom > /uploads/photo")
        m1.shoal("volume", "backup", data)
        # the folder is empty now, so it is restored too, but has no room
        inside("echo new > /data/row")
        (uploads / "photo").rename(small_disk / "filler")

        said = m1.shoal("volume", "restore", data, check=False).stderr
        assert "No space left on device; the data is unchanged" in said
        assert inside("cat /data/row; ls /uploads") == ["new"]

        (small_disk / "filler").unlink()
        m1.shoal("volume", "restore", data)
        assert inside("cat /data/row; ls /uploads") == ["old", "photo"]
        assert list(small_disk.iterdir()) == [uploads]


def deploy(manager: LabNode, directory: Path, service: dict, volumes: dict) -> None:
    service = {"image": "busybox", "command": "sleep 1d", "stop_signal": "SIGKILL", "restart": "always"} | service
    service["deploy"] = {"update_config": {"monitor": "100ms"}} | service.get("deploy", {})
    (directory / "compose.yaml").write_text(json.dumps({"services": {"web": service}, "volumes": volumes}))
    manager.shoal(
        "stack", "deploy", "--wait", "--resolve-image", "never", "-c", str(directory / "compose.yaml"), "shop"
    )


def on_node(node: LabNode, script: str) -> str:
    container = wait_for(lambda: node.docker("ps", "-q", "-f", "name=shop_web").stdout.split()[:1], "a task runs", 60)
    return node.docker("exec", container[0], "sh", "-c", script).stdout


def test_each_nodes_volume_of_a_global_service_is_saved_and_restored(tmp_path: Path) -> None:
    (repository := tmp_path / "repository").mkdir()
    with running_lab(1, 1) as lab:
        m1, w1 = lab.nodes
        create_repository(m1, "backups", repository)
        m1.shoal("swarm", "update", "--backup-repository", "backups")
        deploy(m1, tmp_path, {"volumes": ["uploads:/data"], "deploy": {"mode": "global"}}, {"uploads": {}})
        for node in lab.nodes:
            on_node(node, f"echo {node.name} >/data/photo")
        m1.shoal("volume", "backup", "shop_uploads", timeout=300)
        assert all(row["LastBackup"] for row in listed(m1, "shop_uploads"))
        assert "shop_web.w1" in m1.shoal("volume", "backups", "shop_uploads").stdout
        m1.shoal("volume", "rehearse", "shop_uploads", timeout=300)
        assert "--node" in refusal(m1, "volume", "restore", "shop_uploads")
        for node, other in ((w1, m1), (m1, w1)):
            for each in lab.nodes:
                on_node(each, "echo later >/data/photo")
            m1.shoal("volume", "restore", "--node", node.name, "shop_uploads", timeout=300)
            assert (on_node(node, "cat /data/photo"), on_node(other, "cat /data/photo")) == (
                f"{node.name}\n",
                "later\n",
            )


def test_a_volume_that_shows_a_folder_is_saved_and_restored_also_on_another_node(tmp_path: Path) -> None:
    (repository := tmp_path / "repository").mkdir()
    (srv := tmp_path / "srv").mkdir()
    options = {"type": "none", "o": "bind", "device": f"{srv}/uploads"}
    with running_lab(1, 1, private_folders=[srv]) as lab:
        m1, w1 = lab.nodes
        Path(f"/proc/{w1.pid}/root{srv}/uploads").mkdir()
        create_repository(m1, "backups", repository)
        m1.shoal("swarm", "update", "--backup-repository", "backups")
        m1.docker("node", "update", "--availability", "pause", "m1")
        deploy(m1, tmp_path, {"volumes": ["uploads:/data"]}, {"uploads": {"driver_opts": options}})
        m1.docker("node", "update", "--availability", "active", "m1")
        on_node(w1, "echo saved >/data/photo")
        m1.shoal("volume", "backup", "shop_uploads", timeout=300)
        on_node(w1, "echo later >/data/photo")
        m1.shoal("volume", "restore", "shop_uploads", timeout=300)
        assert on_node(w1, "cat /data/photo") == "saved\n"
        assert [each.read_text() for each in Path(f"/proc/{w1.pid}/root{srv}").glob("uploads.old-*/photo")] == [
            "later\n"
        ]

        w1.kill()
        wait_for(lambda: get(m1, "/nodes/w1")["Status"]["State"] == "down", "w1 is down", 60)
        m1.shoal("volume", "restore", "--node", "m1", "shop_uploads", timeout=300)
        assert (
            on_node(m1, "cat /data/photo") == Path(f"/proc/{m1.pid}/root{srv}/uploads/photo").read_text() == "saved\n"
        )
