"""Measure how much of a lease lesser faults use up, and how long PostgreSQL is away after a power cut.

Run as root: python bench/lease.py [LEASE_SECONDS [STACKS]]. The second column has further stacks on the database's
host, as in standby_stacks.py.
"""

from __future__ import annotations

import contextlib
import json
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from standby_stacks import deploy_stacks
from tables import number, print_table

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.debian_images import import_stand_in
from tests.system.lab import running_lab
from tests.system.standby.copies import home_of
from tests.system.swarm import get
from tests.waiting import wait_for

from shoal.lab.lab import Lab
from shoal.lab.links import ALL_NODES
from shoal.lab.node import LabNode

LEASE_SECONDS, STACKS, ROUNDS, BLIP_SECONDS = 12, 20, 3, 5
PATIENCE_SECONDS = 300
DATABASE = {
    "image": "postgres:17",
    "restart": "always",
    "environment": {"POSTGRES_PASSWORD_FILE": "/password"},
    "configs": ["password"],
    "volumes": ["data:/var/lib/postgresql/data"],
}
PROJECT = {"services": {"db": DATABASE}, "volumes": {"data": {}}, "configs": {"password": {"content": "secret"}}}


def is_protected(manager: LabNode) -> bool:
    status, hosts = manager.request("GET", "/shoal/host-failures")
    copies = [item["Standby"] for host in hosts for item in host["Loses"]] if status == 200 else []
    return bool(copies) and all(copy and copy["IsAutomatic"] for copy in copies)


def least_left_seconds(home: LabNode, fault: Callable[[], None]) -> float:
    """Return the least that was left of a node's lease, until it was renewed after a fault."""
    end_file, least_seconds = home.root / "run/pool-lease.json", float("inf")
    ends_at_seconds = float(end_file.read_text())
    with ThreadPoolExecutor(1) as pool:
        running, end_after_fault = pool.submit(fault), None
        while end_after_fault in (None, ends_at_seconds):
            time.sleep(0.02)
            least_seconds = min(least_seconds, ends_at_seconds - time.clock_gettime(time.CLOCK_BOOTTIME))
            # the file is empty for a moment while it is written
            with contextlib.suppress(ValueError):
                ends_at_seconds = float(end_file.read_text())
            if running.done() and end_after_fault is None:
                end_after_fault = ends_at_seconds
        running.result()
    return least_seconds


def takes_a_row(node: LabNode) -> bool:
    found = node.docker("ps", "-q", "--filter", "name=shop_db.", check=False).stdout.strip()
    insert = (
        "psql",
        "-U",
        "postgres",
        "-h",
        "127.0.0.1",
        "-c",
        "create table if not exists t (); insert into t select",
    )
    return bool(found) and node.docker("exec", found, *insert, check=False).returncode == 0


def lesser_faults(lab: Lab, home: LabNode) -> dict[str, Callable[[], None]]:
    def lose_leader() -> None:
        leader = next(each for each in get(home, "/nodes") if each["ManagerStatus"].get("Leader"))
        node = lab.node(leader["Description"]["Hostname"])
        node.kill_daemon()
        node.start()

    return {
        "nothing": lambda: time.sleep(BLIP_SECONDS),
        "a restart of `shoald`": home.restart,
        "a kill of the leader's daemon": lose_leader,
        f"a blip of {BLIP_SECONDS} s": lambda: lab.blip(home.name, ALL_NODES, BLIP_SECONDS),
    }


def measure(lease_seconds: int, stack_count: int) -> Iterator[tuple[str, str]]:
    with running_lab(3, 0) as lab, tempfile.TemporaryDirectory() as folder:
        manager, file = lab.node("m1"), Path(folder, "compose.json")
        for node in lab.nodes:
            import_stand_in(node, "postgres:17")
        manager.shoal("swarm", "update", "--standby-failover", f"{lease_seconds}s")
        for name in ("m1", "m2"):
            manager.docker("node", "update", "--availability", "pause", name)
        file.write_text(json.dumps(PROJECT))
        manager.shoal("stack", "deploy", "--wait", "--resolve-image", "never", "-c", str(file), "shop")
        deploy_stacks(manager, stack_count)
        for name in ("m1", "m2"):
            manager.docker("node", "update", "--availability", "active", name)
        home = lab.node("m3")
        for name, fault in lesser_faults(lab, home).items():
            used_seconds = []
            for _ in range(ROUNDS):
                wait_for(lambda: is_protected(manager), "all data has its lease", PATIENCE_SECONDS)
                used_seconds.append(lease_seconds - least_left_seconds(home, fault))
            yield f"the longest time without a renewal, with {name}", f"{number(max(used_seconds))} s"
        yield "failovers so far", str(len(get(manager, "/shoal/moves")))
        away_seconds = []
        for _ in range(ROUNDS):
            home = home_of(lab, manager, "shop_db")
            others = [node for node in lab.nodes if node.name != home.name]
            wait_for(lambda home=home: is_protected(home) and takes_a_row(home), "it is ready", PATIENCE_SECONDS)
            cut_at = time.monotonic()
            home.kill()
            wait_for(lambda others=others: any(map(takes_a_row, others)), "it takes a row again", PATIENCE_SECONDS)
            away_seconds.append(time.monotonic() - cut_at)
            home.start()
        yield "from a power cut until PostgreSQL takes a row", ", ".join(f"{number(each)} s" for each in away_seconds)


def main() -> None:
    lease_seconds, stack_count = (*map(int, sys.argv[1:]), *(LEASE_SECONDS, STACKS)[len(sys.argv) - 1 :])
    alone, busy = dict(measure(lease_seconds, 0)), dict(measure(lease_seconds, stack_count))
    heading = [f"a lease of {lease_seconds} s", "one stack", f"{stack_count} more"]
    print_table(heading, [(label, alone[label], busy[label]) for label in alone])


if __name__ == "__main__":
    main()
