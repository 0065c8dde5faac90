"""What removing Shoal ends: containers in order, then all that a stopped daemon leaves. Data stays."""

from __future__ import annotations

import sys

import pytest

from shoal.network.settings import kernel_names_of
from tests.system.daemon import running_daemon
from tests.system.left import left_on_machine
from tests.system.swarm import create, get, init_swarm, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root

ORDERLY = "trap 'echo bye; exit 7' TERM; echo ready; while :; do sleep 0.1; done"
STUBBORN = "trap '' TERM; echo ready; while :; do sleep 0.1; done"
CLOSED_FIREWALL = (
    "add table ip closed; add chain ip closed forward { type filter hook forward priority 0; policy drop; }"
)
TEAR_DOWN = """
import sys
from pathlib import Path
from shoal.cli.install.teardown import tear_down
from shoal.daemon.settings.values import Settings
tear_down(Settings(data_root=Path(sys.argv[1]), exec_root=Path(sys.argv[2])))
"""


def test_everything_but_data_goes():
    with running_daemon() as daemon:
        daemon_id = get(daemon, "/info")["ID"]
        daemon.import_busybox()
        init_swarm(daemon)
        service = create(daemon, "web", ["httpd", "-f"], replicas=2)
        wait_for(lambda: len(running(daemon, service)) == 2, "the service runs")
        for name, program in (("orderly", ORDERLY), ("stubborn", STUBBORN)):
            daemon.docker("run", "-d", "--name", name, "--stop-timeout", "2", "busybox", "sh", "-c", program)
            wait_for(lambda name=name: "ready" in daemon.docker("logs", name).stdout, f"{name} has set its trap")
        link = kernel_names_of(daemon_id).host_link
        daemon.execute("nft", CLOSED_FIREWALL)
        wait_for(
            lambda: link in daemon.execute("nft", "list", "table", "ip", "closed").stdout, "the firewall is opened"
        )
        assert daemon.stop() == 0

        daemon.execute(sys.executable, "-c", TEAR_DOWN, str(daemon.data_root), str(daemon.exec_root))
        assert left_on_machine(daemon_id, daemon.root) == []
        assert not daemon.exec_root.exists()
        assert link not in daemon.execute("nft", "list", "ruleset").stdout

        daemon.start()
        assert get(daemon, "/info")["ID"] == daemon_id
        assert get(daemon, "/containers/orderly/json")["State"]["ExitCode"] == 7
        assert daemon.docker("logs", "orderly").stdout.splitlines() == ["ready", "bye"]
        assert get(daemon, "/containers/stubborn/json")["State"]["ExitCode"] == 137
        wait_for(lambda: len(running(daemon, service)) == 2, "the service runs again")
