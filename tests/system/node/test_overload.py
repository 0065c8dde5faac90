"""A slow host is not down, which would move its tasks."""

from __future__ import annotations

import subprocess
import sys
import time

import pytest

from shoal.lab.node import LabNode
from tests.suite.admission import MACHINE, admitted
from tests.system.lab import nodes, running_lab
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def states_during(seconds: float, manager: LabNode) -> set[str]:
    seen: set[str] = set()
    end = time.monotonic() + seconds

    def is_over() -> bool:
        seen.update(str(node["Status"]["State"]) for node in nodes(manager).values())
        return time.monotonic() > end

    wait_for(is_over, f"{seconds} seconds", 3 * seconds)
    return seen


def test_a_stopped_daemon_is_not_down_while_its_kernel_acknowledges():
    with running_lab(3, 1) as lab:
        lab.node("w1").freeze()
        assert states_during(10, lab.node("m1")) == {"ready"}
        lab.node("w1").thaw()
        assert states_during(5, lab.node("m1")) == {"ready"}


def test_an_overloaded_host_is_not_down():
    # its load would starve the daemons of other tests
    with admitted(MACHINE.places), running_lab(3, 2) as lab:
        busy = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(50)]
        try:
            seen = states_during(30, lab.node("m1"))
        finally:
            for process in busy:
                process.kill()
                process.wait()
        # the managers may elect another leader under such a load; nodes are not known to it at once, but never down
        assert "down" not in seen
