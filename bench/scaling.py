"""Measure scaling by load and sleeping: how soon a fivefold load is met, a first request's wait, and idle cost.

Run as root: python bench/scaling.py [load|wake|idle]..., all by default. `load` takes two minutes, `wake` and `idle`
three each.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))

from tests.system.lab import running_lab
from tests.system.left import processes_with
from tests.system.scaling.rising_load import rise_and_fall
from tests.system.scaling.sleepers import create_sleeper, is_asleep, timed_request
from tests.system.swarm import get
from tests.waiting import wait_for

from shoal.lab.node import LabNode
from tables import print_table, spread

WAKE_SERVICES, WAKE_ROUNDS = 5, 4
IDLE_SERVICES, IDLE_SECONDS = 200, 60.0


def load() -> Iterator[tuple[str, str]]:
    with running_lab(1, 2) as lab:
        outcome = rise_and_fall(lab.node("m1"))
    print(*outcome.steps, sep="\n")
    yield "five times the load is met, by 9 tasks instead of 2", f"{outcome.met_seconds:.1f} s"
    yield "the first load again: 3 tasks, with `down-after` 20 s", f"{outcome.shrunk_seconds:.1f} s"
    yield "requests that failed meanwhile", f"{len(outcome.failures)} of {outcome.sent:,}"


def wake() -> Iterator[tuple[str, str]]:
    """The program is busybox's httpd, whose own start takes about a millisecond, and is not subtracted."""
    with running_lab(3, 0) as lab:
        manager, entrance = lab.node("m1"), lab.node("m2")
        names = [f"nap{number}" for number in range(WAKE_SERVICES)]
        for name in names:
            create_sleeper(manager, name)
        first, second = [], []
        for _ in range(WAKE_ROUNDS):
            wait_for(lambda: all(is_asleep(manager, name) for name in names), "all sleep", 90)
            for name in names:
                first.append(timed_request(entrance, name))
                second.append(timed_request(entrance, name))
    for what, times in (("sleeping", first), ("awake", second)):
        yield f"a request to a service that is {what}", spread([1000 * each for each in times], "ms")


def cpu_percent(node: LabNode, has_routes: bool) -> float:
    """Return the processor time of the daemon and its helper processes, in percent of a core."""

    def ticks() -> int:
        pids = {node.pid, *(int(line.partition(":")[0]) for line in processes_with(str(node.exec_root)))}
        proxies = {int(path.parts[2]) for path in Path("/proc").glob("[0-9]*/comm") if is_its_proxy(path)}
        assert bool(proxies) == has_routes
        pids |= proxies
        fields = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids)
        return sum(int(each[11]) + int(each[12]) for each in fields)

    def is_its_proxy(comm: Path) -> bool:
        try:
            return comm.read_text() == "haproxy\n" and str(node.exec_root) in str((comm.parent / "cwd").readlink())
        except OSError:
            return False

    before = ticks()
    time.sleep(IDLE_SECONDS)
    return 100 * (ticks() - before) / os.sysconf("SC_CLK_TCK") / IDLE_SECONDS


def idle() -> Iterator[tuple[str, str]]:
    with running_lab(1, 0) as lab:
        node = lab.node("m1")
        time.sleep(5)
        without = cpu_percent(node, has_routes=False)
        for number in range(IDLE_SERVICES):
            create_sleeper(node, f"nap{number}")
        wait_for(lambda: time.sleep(1) or not get(node, "/tasks"), "all sleep", 300)
        time.sleep(10)
        asleep = cpu_percent(node, has_routes=True)
        timed_request(node, f"nap{IDLE_SERVICES - 1}")
    yield f"share of a core: an empty swarm / {IDLE_SERVICES} sleeping services", f"{without:.2f} % / {asleep:.2f} %"


if __name__ == "__main__":
    parts = {"load": load, "wake": wake, "idle": idle}
    print_table(["", ""], [row for name in sys.argv[1:] or parts for row in parts[name]()])
