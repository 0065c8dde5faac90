"""A slow host is not down. This needs the whole machine, so no other test waits behind it in this module."""

from __future__ import annotations

import subprocess
import sys
import time

import pytest

from tests.suite.admission import MACHINE, admitted
from tests.system.lab import nodes, running_lab
from tests.waiting import wait_for

pytestmark = pytest.mark.root


@pytest.mark.long
def test_a_stopped_or_overloaded_host_is_not_down():
    """Its kernel acknowledges, or its processes crawl: that is no death (down would move its tasks)."""
    # its load would starve the daemons of other tests
    with admitted(MACHINE.places), running_lab(3, 2) as lab:
        asked = lab.node("m1")
        seen: set[str] = set()

        def look() -> bool:
            seen.update(str(node["Status"]["State"]) for node in nodes(asked).values())
            return False

        worker = lab.node("w1")
        worker.freeze()
        stopped_until = time.monotonic() + 10
        wait_for(lambda: look() or time.monotonic() > stopped_until, "ten seconds", 20)
        worker.thaw()
        wait_for(lambda: look() or time.monotonic() > stopped_until + 5, "it goes on", 20)
        assert seen == {"ready"}

        seen.clear()
        busy = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(50)]
        try:
            loaded_until = time.monotonic() + 30
            wait_for(lambda: look() or time.monotonic() > loaded_until, "thirty seconds", 90)
        finally:
            for process in busy:
                process.kill()
                process.wait()
        # the managers may elect another leader under such a load; nodes are not known to it at once, but never down
        assert "down" not in seen
