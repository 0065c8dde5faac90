"""A daemon whose containers run on doesn't wait for long work when it stops: it renews no lease meanwhile."""

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.system.daemon import running_daemon
from tests.system.swarm import create, get, init_swarm, running
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.ci]

ENDLESS_COPY = """
import sys, threading
if "shoal.daemon.main" in sys.orig_argv:
    from shoal.engine.files import copying
    copying.put = lambda *_: open({begun!r}, "w").close() or threading.Event().wait()
"""
DEADLINE = "exiting without waiting for unfinished work"


def test_a_copy_that_never_ends_does_not_hold_up_a_restart(tmp_path):
    begun = tmp_path / "begun"
    (tmp_path / "sitecustomize.py").write_text(ENDLESS_COPY.format(begun=str(begun)))
    with running_daemon(environment={"PYTHONPATH": f"src:{tmp_path}"}) as daemon, ThreadPoolExecutor() as threads:
        daemon.import_busybox()
        init_swarm(daemon)
        service = create(daemon, "web", ["sleep", "9999"])
        (task,) = wait_for(lambda: running(daemon, service), "the task runs")
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        before = get(daemon, f"/containers/{container}/json")["State"]["Pid"]

        threads.submit(daemon.docker, "cp", __file__, f"{container}:/", check=False)
        wait_for(begun.exists, "the copy has begun")
        try:
            assert daemon.stop() == 0
        except subprocess.TimeoutExpired:
            daemon.kill()
            raise
        assert DEADLINE in daemon.log()

        daemon.start()
        assert get(daemon, f"/containers/{container}/json")["State"]["Pid"] == before
        assert daemon.request("POST", "/swarm/leave?force=1", timeout=60)[0] == 200
