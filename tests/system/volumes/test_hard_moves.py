"""Moves that are refused, fail, or meet an earlier release."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.system.lab import running_lab
from tests.system.releases import BEFORE_BACKUPS, all_are_well, source_of, upgrade
from tests.system.volumes.ledger import (
    QUICK,
    create_db,
    create_repository,
    files_of,
    findings,
    listed,
    refusal,
    task_of,
    wait_for_log,
)
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.long]


def test_a_drain_that_fails_leaves_the_task_running() -> None:
    with running_lab(1, 1) as lab:
        m1, w1 = lab.node("m1"), lab.node("w1")
        w1.docker("volume", "create", "data")
        wait_for(lambda: listed(m1), "the swarm knows the volume")
        task = create_db(m1)
        (files_of(w1) / "large").write_bytes(os.urandom(64 << 20))
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=300m", "small", m1.data_root / "volumes"], check=True)
        assert "too little space on m1" in refusal(m1, "node", "drain", "--wait", "w1")
        assert task_of(m1)["ID"] == task["ID"]
        assert [level for level, _ in findings(m1, "move of volume data")] == ["problem"]

        # it is restarted there if it ends meanwhile
        w1.docker("kill", task["Status"]["ContainerStatus"]["ContainerID"])
        wait_for_log(w1, ["start", "start"])
        subprocess.run(["mount", "-o", "remount,size=1g", m1.data_root / "volumes"], check=True)
        w1.docker("create", "--name", "stranger", "--network", "none", "--volume", "data:/data", "busybox", "true")
        assert "docker rm --force stranger" in refusal(m1, "node", "drain", "--wait", "w1")
        w1.docker("rm", "stranger")
        assert "Moved data to m1" in m1.shoal("node", "drain", "--wait", "w1").stdout
        wait_for_log(m1, ["start", "start", "end", "start"])
        assert not findings(m1, "move of volume data")


def test_the_old_copy_serves_when_the_new_node_is_lost() -> None:
    with running_lab(1, 1) as lab:
        m1, w1 = lab.node("m1"), lab.node("w1")
        m1.docker("volume", "create", "data")
        wait_for(lambda: listed(m1), "the swarm knows the volume")
        create_db(m1)
        (files_of(m1) / "large").write_bytes(os.urandom(100 << 20))
        on_terminal = f"{sys.executable} -m shoal.cli.main volume move data w1"
        shown = m1.execute("env", "TERM=xterm", "script", "-qec", on_terminal, "/dev/null", input="").stdout
        assert re.search(r"data: copying \[=*> *\] .*/105MB", shown), shown
        w1.kill()
        (old,) = (m1.data_root / "volumes" / ".copies" / "old").glob("*/data/_data")
        m1.docker("volume", "create", "data")
        m1.execute("rsync", "-aHAX", f"{old}/", f"{files_of(m1)}/")
        back = ("--label-add", "shoal.stateful=false", "--constraint-add", "node.hostname==m1")
        m1.docker("service", "update", *QUICK, *back, "db")
        wait_for(lambda: m1.docker("ps", "-q").stdout, "it runs on the old node", 90)
        wait_for_log(m1, ["start", "end", "start"])


def test_nodes_of_the_previous_release_get_nothing_that_they_cannot_take(tmp_path: Path) -> None:
    with running_lab(2, 2, environment={"PYTHONPATH": str(source_of(BEFORE_BACKUPS, tmp_path))}) as lab:
        m1, m2, w1, w2 = (lab.node(name) for name in ("m1", "m2", "w1", "w2"))

        def upgraded(*nodes) -> None:
            for node in nodes:
                upgrade(lab, node)
                wait_for(lambda: m1.request("GET", "/nodes")[0] == 200 and all_are_well(m1), "all are ready", 60)

        upgraded(m1, w1)
        create_repository(m1, "backups", tmp_path)
        flags = ("--label", "shoal.backup.repository=backups", "--mount", "src=data,dst=/data", "--name", "db")
        assert m1.docker("service", "create", *QUICK, *flags, "busybox", check=False).returncode
        assert m1.shoal("volume", "move", "data", "w1", check=False).returncode

        upgraded(m2)
        w1.docker("volume", "create", "data")
        wait_for(lambda: listed(m1), "the swarm knows the volume")
        create_db(m1, "--stateful", "--backup-repository", "backups")
        assert "node w2 runs a version that can't move" in refusal(m1, "volume", "move", "data", "w2")
        old = ("--constraint", "node.hostname==w2")
        create_db(m1, *old, "--backup-repository", "backups", "--on-drain", "wait", name="old", volume="old")
        assert "node w2 runs a version that can't" in refusal(m1, "volume", "backup", "old")
        m1.shoal("service", "create", *QUICK, "--name", "shared", *old, "--failover", "30s", "busybox", "sleep", "999")

        def says(text: str) -> bool:
            return text in m1.docker("service", "ps", "--no-trunc", "--format", "{{.Error}}", "shared").stdout

        wait_for(lambda: says("an earlier version would not stop it"), "it gets no node")
        upgraded(w2)
        wait_for(lambda: says("keeper was started by an earlier version"), "the old keeper is refused", 60)
        m1.shoal("volume", "move", "data", "w2")
        wait_for_log(w2, ["start", "end", "start"])
        m1.shoal("volume", "backup", "old")
