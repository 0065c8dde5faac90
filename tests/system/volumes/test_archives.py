"""Data comes into a swarm and leaves it, through a manager that neither leads nor has the data."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.lab import running_lab
from tests.system.swarm import get
from tests.system.volumes.ledger import create_db, files_of, listed, refusal, task_of, wait_for_log
from tests.system.volumes.trees import describe, plant
from tests.waiting import wait_for

pytestmark = pytest.mark.root
PREVIEW = """
services:
  db: {image: busybox, init: true, command: sleep 9999, volumes: ["data:/data"], environment: {RELEASE: "%s"},
       deploy: {update_config: {monitor: 100ms}, placement: {constraints: [node.hostname==w1]}}}
volumes: {data: }
"""


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running_lab(2, 1) as running:
        create_db(running.node("m2"), "--constraint", "node.hostname==w1")
        yield running


def begin_import(manager: LabNode) -> subprocess.Popen:
    command = [sys.executable, "-m", "shoal.cli.main", "-H", manager.host, "volume", "import", "data"]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE)


def entry(name: str, size_bytes: int) -> bytes:
    member = tarfile.TarInfo(name)
    member.size = size_bytes
    return member.tobuf() + bytes(size_bytes)


def error_of_incomplete_import(manager: LabNode) -> bytes:
    with begin_import(manager) as client:
        return client.communicate(entry("a", 1024))[1]


def test_files_go_in_and_out_with_owners_modes_and_links(lab: Lab, tmp_path: Path) -> None:
    m2, w1, source = lab.node("m2"), lab.node("w1"), tmp_path / "source"
    plant(source)
    for path in source.rglob("*"):
        os.utime(path, (1e9, 1e9), follow_symlinks=False)
    (source / "log").write_text("imported\n")
    assert "Imported data on w1" in m2.shoal("volume", "import", "data", str(source)).stdout
    wait_for_log(w1, ["imported", "start"])
    assert describe(files_of(w1)) == describe(source)
    task_id = task_of(m2)["ID"]
    m2.shoal("volume", "export", "--output", str(tmp_path / "paused.tar"), "data")
    assert task_of(m2)["ID"] == task_id
    m2.shoal("volume", "export", "--consistency=stop", "--output", str(archive := tmp_path / "data.tar"), "data")
    wait_for_log(w1, ["imported", "start", "end", "start"])
    subprocess.run(["gzip", "--keep", archive], check=True)
    m2.shoal("volume", "import", "copy", str(archive), str(folder := tmp_path / "folder"), f"{archive}.gz")
    assert describe(folder) == describe(files_of(lab.node("m1"), "copy")) == describe(source)
    assert (folder / "log").read_text().split() == ["imported", "start", "end"]
    assert not get(m2, "/shoal/status")["Alerts"]


def test_an_import_that_breaks_off_changes_nothing(lab: Lab) -> None:
    m2, w1 = lab.node("m2"), lab.node("w1")
    before = task_of(m2)["ID"], describe(files_of(w1), without="")
    assert b"not a complete tar archive" in error_of_incomplete_import(m2)
    with begin_import(m2) as client:
        client.stdin.write(entry("a", 8 << 20))
        client.send_signal(signal.SIGTERM)
        assert client.wait(60)
    assert (task_of(m2)["ID"], describe(files_of(w1), without="")) == before
    assert not list(w1.data_root.glob("volumes/.copies/unfinished/*"))


@pytest.mark.parametrize("victim", ["client", "w1", "m1"])
def test_an_import_whose_client_node_or_leader_is_killed_changes_nothing(lab: Lab, victim: str) -> None:
    m2, w1 = lab.node("m2"), lab.node("w1")
    before = describe(files_of(w1), without="")
    with begin_import(m2) as client:
        client.stdin.write(entry("a", 16 << 20))
        if victim == "client":
            client.kill()
        else:
            lab.node(victim).kill_daemon()
            lab.node(victim).start()
        client.communicate(bytes(1024))
    assert client.returncode
    wait_for(
        lambda: (
            m2.shoal(
                "volume", "export", "--consistency", "pause", "-o", os.fspath(w1.data_root / "out"), "data", check=False
            ).returncode
            == 0
        ),
        "the import has ended",
        120,
    )
    # an export doesn't wait until the node has removed the unfinished copy, but the next import does
    wait_for(lambda: b"not a complete tar archive" in error_of_incomplete_import(m2), "imports are taken again", 120)
    assert describe(files_of(w1), without="") == before


def test_a_preview_is_migrated_and_then_removed_with_its_data(lab: Lab, tmp_path: Path) -> None:
    m2, file = lab.node("m2"), tmp_path / "compose.yaml"
    deploy = ("stack", "deploy", "-c", str(file), "--resolve-image", "never", "--wait", "--timeout", "1m", "pr-1")
    file.write_text(PREVIEW % 1)
    m2.shoal(*deploy)
    file.write_text(PREVIEW % 2)
    assert (
        m2.shoal("stack", "run", "-c", str(file), "pr-1", "db", "sh", "-c", "echo $RELEASE | tee /data/v").stdout
        == "2\n"
    )
    assert m2.shoal("exec", "pr-1_db", "sh", "-c", "echo $RELEASE $(cat /data/v)").stdout == "1 2\n"
    assert "--force" in refusal(m2, "stack", "rm", "--volumes", "pr-1")
    assert "Removed volume pr-1_data on node w1" in m2.shoal("stack", "rm", "--volumes", "--force", "pr-1").stdout
    assert not listed(m2, "pr-1_data")
    m2.shoal(*deploy)
    assert not m2.shoal("exec", "pr-1_db", "ls", "/data").stdout
    assert not get(m2, "/shoal/status")["Alerts"]


def test_a_new_folder_is_its_users_and_an_anonymous_volume_is_data_once_it_has_files(lab: Lab, tmp_path: Path) -> None:
    m2, file = lab.node("m2"), tmp_path / "compose.yaml"
    settings = "image: busybox, init: true, command: sleep 9999, user: '1000', volumes: [/pg, './rows:/pg/18/docker']"
    file.write_text(f"services: {{db: {{{settings}, healthcheck: {{test: 'true', interval: 1h}}}}}}")
    m2.shoal("stack", "deploy", "-c", str(file), "--resolve-image", "never", "--wait", "--timeout", "1m", "kit")
    m2.shoal("exec", "kit_db", "touch", "/pg/18/docker/row")
    before = set(m2.shoal("volume", "ls", "--swarm", "--quiet").stdout.split())
    m2.shoal("exec", "--user", "0", "kit_db", "touch", "/pg/stray")
    wait_for(lambda: set(m2.shoal("volume", "ls", "--swarm", "--quiet").stdout.split()) - before, "the file is noticed")
    m2.shoal("service", "update", "--no-resolve-image", "--env-add", "A=1", "kit_db")
    m2.shoal("exec", "kit_db", "ls", "/pg/stray")
