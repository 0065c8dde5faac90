"""Measure what standby copies cost three managers with many stacks, beside the same swarm without them.

Run as root: python bench/standby_stacks.py [STACKS]. Each stack has ten volumes on the same node, and writes to one of
them every three seconds.
"""

from __future__ import annotations

import json
import sys
import tempfile
import time
from pathlib import Path

from tables import number, print_table

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.lab import running_lab

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode

STACKS, VOLUMES = 20, 10
WATCHED_SECONDS = 60
TICKS_PER_SECOND = 100
WRITER = "for v in /v[0-9]*; do echo x >$$v/file; done; while :; do date >>/v0/file; sleep 3; done"


def processor_seconds(lab: Lab) -> tuple[float, float]:
    """Return what the daemons have used themselves, and what the programs have that they have run."""
    rows = [Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split() for node in lab.nodes]
    own, children = (sum(int(row[first]) + int(row[first + 1]) for row in rows) for first in (11, 13))
    return own / TICKS_PER_SECOND, children / TICKS_PER_SECOND


def elections(lab: Lab) -> int:
    return sum((node.root / "shoald.log").read_text().count("this manager leads") for node in lab.nodes)


def deploy_stacks(manager: LabNode, count: int) -> None:
    names = [f"v{position}" for position in range(VOLUMES)]
    service = {"image": "busybox", "restart": "always", "stop_signal": "SIGKILL", "command": ["sh", "-c", WRITER]}
    service["volumes"] = [f"{name}:/{name}" for name in names]
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "compose.json")
        file.write_text(json.dumps({"services": {"app": service}, "volumes": {name: {} for name in names}}))
        for position in range(count):
            manager.shoal("stack", "deploy", "--wait", "--resolve-image", "never", "-c", str(file), f"s{position}")


def measure(stack_count: int, has_copies: bool) -> list[float]:
    with running_lab(3, 0) as lab:
        manager = lab.node("m1")
        if has_copies:
            manager.shoal("swarm", "update", "--standby-failover", "12s")
        for name in ("m1", "m2"):
            manager.docker("node", "update", "--availability", "pause", name)
        first_elections, (at_start, _) = elections(lab), processor_seconds(lab)
        deploy_stacks(manager, stack_count)
        deployed, programs_before = processor_seconds(lab)
        time.sleep(WATCHED_SECONDS)
        watched, programs = processor_seconds(lab)
        return [deployed - at_start, watched - deployed, programs - programs_before, elections(lab) - first_elections]


def main() -> None:
    stack_count = int(sys.argv[1]) if len(sys.argv) > 1 else STACKS
    labels = (
        f"CPU seconds of the daemons while {stack_count} stacks are deployed",
        f"the same in the next {WATCHED_SECONDS} s",
        "CPU seconds of the programs that they run in that time",
        "elections",
    )
    rows = zip(labels, measure(stack_count, True), measure(stack_count, False), strict=True)
    table = [(label, number(with_copies), number(without)) for label, with_copies, without in rows]
    print_table(["", "with standby copies", "without"], table)


if __name__ == "__main__":
    main()
