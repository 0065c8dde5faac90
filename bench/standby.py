"""Measure standby copies with the example that has uploads, over links of 100 Mbit/s.

Run as root: python bench/standby.py [MEGABYTES...]. Each size is that of one failover's uploads, in files of 100 kB.
They get their first copy before the links are slowed. All nodes share this machine and its disk.
"""

from __future__ import annotations

import re
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tables import number, print_table

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.doubles.buildkit import path_with_buildkitd
from tests.system.debian_images import SEARCH_PATH, root_filesystem
from tests.system.lab import running_lab
from tests.system.services.test_uploads import IMAGES, PACKAGES, Customer, copy_example
from tests.system.standby.copies import copy_of, home_of, wait_for_copy, wait_until_down
from tests.waiting import wait_for

from shoal.engine.volumes.transfer.folders import place_for_new
from shoal.lab.lab import Lab
from shoal.lab.links import ALL_NODES
from shoal.lab.node import LabNode
from shoal.lab.plan import LinkQuality
from shoal.lib.units import parse_time_ns

SIZES_MEGABYTES = (100, 10_000)
FILE_BYTES, MANY_FILES = 100_000, 100_000
PGBENCH_ROUNDS, PGBENCH_SECONDS = 3, 10
WATCHED_SECONDS = 30
PATIENCE_SECONDS = 1800
TICKS_PER_SECOND = 100


def transactions_per_second(manager: LabNode) -> float:
    command = ("exec", "shop_db", "pgbench", "-U", "postgres", "-n", "-c", "4", "-T", str(PGBENCH_SECONDS), "postgres")
    outputs = (manager.shoal(*command).stdout for _ in range(PGBENCH_ROUNDS))
    return statistics.median(float(re.findall(r"tps = ([\d.]+)", output)[0]) for output in outputs)


def fill(directory: Path, count: int, size_bytes: int) -> None:
    content = bytes(range(250)) * (size_bytes // 250)
    for position in range(count):
        folder = directory / str(position // 1000)
        folder.mkdir(parents=True, exist_ok=True)
        (folder / str(position)).write_bytes(content)


def processor_seconds(lab: Lab) -> float:
    """Return what all daemons have used, with the programs that they have run."""
    statuses = (Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split() for node in lab.nodes)
    return sum(int(ticks) for fields in statuses for ticks in fields[11:15]) / TICKS_PER_SECOND


def cost_of_rounds(lab: Lab, manager: LabNode) -> Iterator[tuple[str, str]]:
    """The shop's own files change all the time, so this stack has nothing but a volume."""
    flags = ("--name", "files", "--mount", "src=files,dst=/files", "--stop-grace-period", "0s")
    manager.shoal("service", "create", "--no-resolve-image", *flags, "busybox", "sleep", "99999")
    home = home_of(lab, manager, "files")
    directory = home.data_root / "volumes/files/_data"
    fill(directory, MANY_FILES, 1000)

    before = processor_seconds(lab)
    time.sleep(WATCHED_SECONDS)
    plain_seconds = processor_seconds(lab) - before
    manager.shoal("swarm", "update", "--standby")
    wait_for_copy(manager, home, time.time_ns(), seconds=PATIENCE_SECONDS)
    # deleting the files that the pool has replaced takes seconds of CPU time, but only once
    wait_for(lambda: not place_for_new(directory).exists(), "the earlier files are gone", PATIENCE_SECONDS)

    def watch(change: bool) -> tuple[float, int]:
        wait_for_copy(manager, home, time.time_ns())
        snapshots, seen = home.data_root / "pool/mount/records", set()
        before, first = processor_seconds(lab), set(snapshots.iterdir())
        for second in range(WATCHED_SECONDS):
            if change:
                (directory / "0/0").write_text(str(second))
            time.sleep(1)
            seen |= set(snapshots.iterdir())
        return processor_seconds(lab) - before, len(seen - first)

    (idle_seconds, idle_rounds), (busy_seconds, busy_rounds) = watch(change=False), watch(change=True)
    yield f"CPU time of all three nodes in {WATCHED_SECONDS} s, without standby copies", f"{number(plain_seconds)} s"
    yield "the same with a volume that doesn't change", f"{number(idle_seconds)} s; {idle_rounds} snapshots sent"
    cost = f"{number((busy_seconds - plain_seconds) / busy_rounds)} s of CPU time more than without copies"
    yield f"one round, with one changed page among {MANY_FILES:,} files", cost
    manager.shoal("service", "rm", "files")
    wait_for(
        lambda: manager.shoal("volume", "rm", "--node", home.name, "files", check=False).returncode == 0, "removed"
    )


def failover(lab: Lab, megabytes: int) -> Iterator[tuple[str, str]]:
    home = home_of(lab, lab.node("m1"), "shop_db")
    manager = next(node for node in lab.nodes if node.name != home.name)
    customer = Customer(manager)
    fill(home.data_root / "volumes/shop_uploads/_data/earlier", megabytes * 1_000_000 // FILE_BYTES, FILE_BYTES)
    wait_for_copy(manager, home, time.time_ns(), volumes=4, seconds=PATIENCE_SECONDS)
    lab.link(ALL_NODES, ALL_NODES, LinkQuality(bits_per_second=100e6))
    wait_for_copy(manager, home, time.time_ns())
    ages_seconds, end = [], time.monotonic() + WATCHED_SECONDS
    with customer.ordering():
        while time.monotonic() < end:
            ages_seconds.append(copy_of(manager, home)["AgeSeconds"])
            time.sleep(0.1)
    cut_at_ns = time.time_ns()
    home.kill()
    wait_until_down(manager, home)
    lost_seconds = (cut_at_ns - parse_time_ns(wait_for(lambda: copy_of(manager, home).get("Time"), "its time"))) / 1e9
    begun = time.monotonic()
    manager.shoal("node", "failover", "--accept-losses", "--detach", home.name)
    wait_for(lambda: customer.ask("/orders")[0] == 200, "the site answers", PATIENCE_SECONDS)
    yield f"{megabytes:,} MB: from the failover until the site answers", f"{number(time.monotonic() - begun)} s"
    lost = f"{number(lost_seconds)} s; the copy was at most {number(max(ages_seconds))} s old"
    yield f"{megabytes:,} MB: writes that the dead host takes along", lost
    lab.link(ALL_NODES, ALL_NODES, LinkQuality())
    home.start()


def measure(lab: Lab, project: Path, sizes_megabytes: list[int]) -> Iterator[tuple[str, str]]:
    manager = lab.node("m1")
    for name, settings in IMAGES.items():
        changes = (word for setting in (SEARCH_PATH, *settings) for word in ("--change", setting))
        manager.docker("import", *changes, str(root_filesystem(PACKAGES)), name)
    yield from cost_of_rounds(lab, manager)
    manager.shoal("swarm", "update", "--standby=false")
    wait_for(lambda: not any((node.data_root / "pool").exists() for node in lab.nodes), "no pool", PATIENCE_SECONDS)
    (project / "db_password").write_text("secret")
    manager.shoal("deploy", cwd=project, timeout=PATIENCE_SECONDS)
    manager.shoal("exec", "shop_db", "pgbench", "-U", "postgres", "-i", "-s", "10", "-q", "postgres")
    plain = transactions_per_second(manager)
    manager.shoal("swarm", "update", "--standby")
    wait_for_copy(manager, home_of(lab, manager, "shop_db"), time.time_ns(), volumes=4, seconds=PATIENCE_SECONDS)
    wait_for(lambda: Customer(manager).ask("/orders")[0] == 200, "the site answers", PATIENCE_SECONDS)
    pooled = transactions_per_second(manager)
    rates = f"{number(pooled)} transactions a second beside {number(plain)}: {pooled / plain:.2f}"
    yield "`pgbench` in a pool that is being copied, beside ext4", rates
    for megabytes in sizes_megabytes:
        yield from failover(lab, megabytes)


def main() -> None:
    sizes_megabytes = list(map(int, sys.argv[1:])) or list(SIZES_MEGABYTES)
    with tempfile.TemporaryDirectory() as directory:
        scratch = Path(directory)
        copy_example(scratch / "shop")
        with running_lab(3, 0, environment={"PATH": path_with_buildkitd(scratch)}) as lab:
            rows = []
            for row in measure(lab, scratch / "shop", sizes_megabytes):
                print(*row, sep=": ", file=sys.stderr, flush=True)
                rows.append(row)
    print_table(["standby copies", "result"], rows)


if __name__ == "__main__":
    main()
