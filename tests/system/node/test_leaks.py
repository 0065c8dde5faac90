"""Containers that come and go leave nothing: no namespace, mount, cgroup, nft object, descriptor, thread or memory."""

from __future__ import annotations

from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.system.daemon import RunningDaemon, running_daemon
from tests.system.left import files_of, kept, memory_kilobytes, processes_with, twice_the_same
from tests.waiting import wait_for

pytestmark = pytest.mark.root

CLIENTS = 4
WARM_UP = 12
# of the allocator and of caches that fill up, not of each container
MAX_GROWTH_KILOBYTES = 6 << 10


def live_a_life(daemon: RunningDaemon, number: int) -> None:
    """One container as `docker run --rm` has it, in one of several shapes."""
    shapes = (
        {"PortBindings": {"80/tcp": [{}]}},
        {"Binds": ["named:/data"], "Tmpfs": {"/scratch": ""}},
        {"NetworkMode": "none", "Memory": 32 << 20},
        {"NetworkMode": "local"},
    )
    body = {
        "Image": "busybox", "Cmd": ["sh", "-c", "echo hi; exit 3"], "Volumes": {"/anonymous": {}},
        "HostConfig": shapes[number % len(shapes)],
    }  # fmt: skip
    status, made = daemon.request("POST", "/containers/create", body)
    assert status == 201, made
    path = f"/containers/{made['Id']}"
    assert daemon.request("POST", f"{path}/start")[0] == 204
    assert daemon.request("POST", f"{path}/wait")[1]["StatusCode"] == 3
    assert "hi" in daemon.request("GET", f"{path}/logs?stdout=1")[1]
    assert daemon.request("DELETE", f"{path}?v=1")[0] == 204


def run_containers(daemon: RunningDaemon, count: int) -> None:
    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(lambda number: live_a_life(daemon, number), range(count)))


def run_and_compare(count: int) -> None:
    with running_daemon() as daemon:
        daemon.import_busybox()
        daemon.docker("network", "create", "local")
        daemon_id = daemon.request("GET", "/info")[1]["ID"]
        run_containers(daemon, WARM_UP)
        (keeper,) = (int(line.split(":")[0]) for line in processes_with(str(daemon.root)) if "engine.keeper" in line)

        def look() -> dict[str, int]:
            return kept(daemon, keeper, daemon_id) | files_of(daemon)

        # what ends is cleaned up after behind its answer
        before = Counter(wait_for(lambda: twice_the_same(look), "it has come to rest"))
        memory = {pid: memory_kilobytes(pid) for pid in (daemon.pid, keeper)}
        run_containers(daemon, count)

        def growth() -> dict[str, int]:
            # less is no leak: the first count may include a file that the daemon's check of its disk had open
            return dict(Counter(look()) - before)

        try:
            wait_for(lambda: not growth(), "nothing has grown")
        except AssertionError:
            pytest.fail(f"these have grown: {growth()}")
        assert daemon.request("GET", "/containers/json?all=1")[1] == []
        for pid, kilobytes in memory.items():
            grown = memory_kilobytes(pid) - kilobytes
            assert grown < MAX_GROWTH_KILOBYTES, f"{grown} kB more in {pid} after {count} containers"
        assert "level=error" not in daemon.log()


@pytest.mark.parametrize("count", [100, 500])
def test_containers_leave_nothing(count: int) -> None:
    run_and_compare(count)
