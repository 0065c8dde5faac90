"""A person sees the age of a standby copy, and fails a dead host over. In a real browser, on a lab."""

from __future__ import annotations

import re
import time

import pytest

from tests.system.dashboard.browser import Page, environment, open_browser, running_dashboard
from tests.system.lab import node_id, running_lab
from tests.system.standby.copies import home_of, needs_btrfs, wait_for_copy

pytestmark = [pytest.mark.root, needs_btrfs]
WAIT_SECONDS = 90


def test_a_dead_host_is_failed_over() -> None:
    with running_lab(managers=1, workers=2) as lab:
        m1 = lab.node("m1")
        m1.shoal("swarm", "update", "--standby", "--failover-delay", "0s")
        words = ("--name", "db", "--constraint", "node.role==worker", "--mount", "source=data,target=/data")
        m1.shoal("service", "create", "--detach", "--no-resolve-image", "--init", *words, "busybox", "sleep", "9999")
        home = home_of(lab, m1, "db")
        m1.shoal("exec", "db", "sh", "-c", "echo an order >/data/rows")
        standby = wait_for_copy(m1, home, time.time_ns())["Standby"]
        with running_dashboard(environment(lab)) as address, open_browser() as driver:
            page = Page(driver, WAIT_SECONDS)
            driver.get(f"{address}#node/{node_id(home)}")
            assert re.search(rf"data\s+{home.name}\s+{standby}\s+\d+ seconds? ago", page.find(".standby").text)
            assert not page.all("[data-action=failover]")
            home.kill()
            page.find("[data-action=failover]")
            assert "would lose all writes to data after" in page.ask("failover")
            page.confirm()
            page.find("[data-operation=succeeded]", f"failover from {home.name} to {standby}")
            assert page.errors() == []
        assert m1.shoal("exec", "db", "cat", "/data/rows").stdout == "an order\n"
