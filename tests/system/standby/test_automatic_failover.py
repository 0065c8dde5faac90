"""`--standby-failover`: a host that is cut off has stopped before its successor starts, and no other fault stops it."""

from __future__ import annotations

import itertools
import time
from pathlib import Path

import pytest

from shoal.lib.units import parse_time_ns
from tests.system.lab import running_lab
from tests.system.releases import all_are_well
from tests.system.standby.copies import fails_over_by_itself, home_of, needs_btrfs, running_tasks, wait_for_copy
from tests.system.swarm import get
from tests.system.volumes.ledger import files_of
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_btrfs]
LEASE_SECONDS = 15
WRITER = "while true; do echo $TASK >>/data/rows; sleep 0.05; done"


def writers(log: Path) -> list[str]:
    return [task for task, _ in itertools.groupby(log.read_text().split())]


def outlasts_a_lease(log: Path) -> None:
    """Wait for a write that comes when the present lease has long ended."""
    due_seconds = time.time() + 2 * LEASE_SECONDS
    wait_for(lambda: log.stat().st_mtime > due_seconds, "it goes on writing", 4 * LEASE_SECONDS)


def test_only_a_host_that_is_cut_off_is_stopped_and_failed_over() -> None:
    with running_lab(3, 1) as lab:
        m1, log = lab.node("m1"), files_of(lab.node("w1")) / "rows"
        m1.shoal("swarm", "update", "--standby-failover", f"{LEASE_SECONDS}s")
        for name in ("m1", "m2", "m3"):
            m1.shoal("node", "update", "--availability", "pause", name)
        flags = ("--mount", "src=data,dst=/data")
        flags += ("--env", "TASK={{.Task.ID}}", "--stop-grace-period", "0s")
        m1.shoal("service", "create", "--no-resolve-image", "--name", "db", *flags, "busybox", "sh", "-c", WRITER)
        for name in ("m1", "m2", "m3"):
            m1.shoal("node", "update", "--availability", "active", name)
        home, (first,) = lab.node("w1"), running_tasks(m1, "db")
        standby = lab.node(wait_for_copy(m1, home, time.time_ns())["Standby"])

        wait_for(lambda: fails_over_by_itself(standby), "the host has its lease", 60)

        # without a majority, the standby node's promise keeps it running, also after a restart of its daemon
        others = [lab.node(name) for name in ("m1", "m2", "m3") if name != standby.name]
        for node in others:
            node.kill_daemon()
        home.restart()
        outlasts_a_lease(log)
        for node in others:
            node.start()
        wait_for(
            lambda: standby.request("GET", "/shoal/standby")[0] == 200 and all_are_well(standby), "all are back", 90
        )
        assert writers(log) == [first["ID"]]

        wait_for_copy(standby, home, time.time_ns())
        lab.partition(home.name)
        assert home_of(lab, standby, "db", other_than=home).name == standby.name
        (second,) = running_tasks(standby, "db")
        lab.heal()
        wait_for(lambda: all_are_well(standby), "all are back", 90)
        container = get(standby, f"/containers/{second['Status']['ContainerStatus']['ContainerID']}/json")
        assert log.stat().st_mtime_ns < parse_time_ns(container["State"]["StartedAt"])
        log = files_of(standby) / "rows"
        assert writers(log) == [first["ID"], second["ID"]]

        # without the setting, a host that is cut off goes on
        wait_for_copy(standby, standby, time.time_ns())
        wait_for(lambda: fails_over_by_itself(standby), "the new home has its lease", 60)
        standby.shoal("swarm", "update", "--standby", "--standby-failover", "never")
        wait_for(lambda: '"duration_ns"' not in (standby.data_root / "pool/lease.json").read_text(), "no lease", 60)
        lab.partition(standby.name)
        outlasts_a_lease(log)
