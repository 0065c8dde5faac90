"""Moves that are refused, fail, or meet an earlier release."""

from __future__ import annotations

import os
import re
import subprocess
import sys

import pytest

from tests.system.lab import running_lab
from tests.system.volumes.ledger import (
    QUICK,
    create_db,
    files_of,
    findings,
    listed,
    refusal,
    task_of,
    wait_for_log,
)
from tests.waiting import wait_for

pytestmark = pytest.mark.root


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
