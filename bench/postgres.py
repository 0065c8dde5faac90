"""Measure the PostgreSQL recipe: pgbench beside a plain service, a restore, an upgrade, and the members' memory.

Run as root, after scripts/setup --gate: python bench/postgres.py [SCALE]. The default scale gives 2 GB of data. Both
databases have the same programs and settings, and take turns. All nodes, the client and S3 share this machine.
With --idle, it measures only the traffic of three idle members.
"""

from __future__ import annotations

import itertools
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from tables import print_table

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.postgres.image import BUILT
from tests.system.postgres.site import Site, running_site

IDLE_SECONDS = 360
DEFAULT_SCALE = 137
ROUNDS, ROUND_SECONDS, CLIENTS = 3, 15, 8
PGBENCH = "/usr/lib/postgresql/17/bin/pgbench -U postgres"
SERVICE = {"environment": {"POSTGRES_USER": "postgres"}}
ON_M1 = SERVICE | {"deploy": {"placement": {"constraints": ["node.hostname==m1"]}}}
PLAIN = (
    "shoal service create -q --name plain_db --constraint node.hostname==m1 --env PGUSER=postgres "
    f"--mount src=plain,dst=/var/lib/postgresql/data --entrypoint sh {BUILT} "
    "-c 'chown postgres $PGHOST $PGDATA && gosu postgres initdb -k && exec gosu postgres postgres'"
)
UNARCHIVED = "select count(*) from pg_ls_archive_statusdir() where name like '%.ready'"


def rate(site: Site, stack: str) -> float:
    output = site.do(f"shoal exec {stack}_db {PGBENCH} -n -c {CLIENTS} -T {ROUND_SECONDS}")
    # so each round has the same work, and leaves none for the other database's round
    site.sql(stack, "checkpoint")
    site.until(f'shoal exec {stack}_db psql -Atc "{UNARCHIVED}" | grep -x 0')
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def compare(site: Site) -> tuple[str, str]:
    pairs = [(rate(site, "shop"), rate(site, "plain")) for _ in range(ROUNDS)]
    ratios = sorted(own / plain for own, plain in pairs)
    own, plain = map(statistics.median, zip(*pairs, strict=True))
    spread = f"{statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
    return "pgbench, one member", f"{own:.0f} transactions a second beside {plain:.0f}: {spread}"


def memory(site: Site, service: str, user: str = "postgres") -> str:
    """Return what the processes of a task hold, including the shared buffers and without cached files."""
    sizes = site.do(f"shoal exec -u {user} {service} sh -c 'cat /proc/[0-9]*/smaps_rollup || true'")
    kibibytes = sum(map(int, re.findall(r"Pss_(?:Anon|Shmem): +(\d+)", sizes)))
    return f"{kibibytes / 1024:.0f} MiB"


def duration(site: Site, line: str) -> str:
    began = time.monotonic()
    site.do(line)
    return f"{time.monotonic() - began:.0f} s"


def gigabytes_a_day(site: Site) -> float:
    """Return all that the three hosts send while nobody writes, Shoal's own traffic included."""

    def sent_bytes() -> int:
        counters = (site.do(f"shoal lab exec {node} grep eth0: /proc/net/dev") for node in ("m1", "w1", "w2"))
        return sum(int(line.partition(":")[2].split()[8]) for line in counters)

    before, began_at = sent_bytes(), time.monotonic()
    time.sleep(IDLE_SECONDS)
    return (sent_bytes() - before) / (time.monotonic() - began_at) * 86400 / 1e9


def measure_idleness(site: Site) -> Iterator[tuple[str, str]]:
    site.equip("idle")
    site.deploy("idle", {"members": 3})
    # until the first backups and autovacuum are over
    for _ in range(4):
        site.await_archive("idle")
    total = gigabytes_a_day(site)
    yield "all traffic of three hosts", f"{total:.2f} GB a day"
    site.do("shoal stack rm --wait idle")
    yield "of which three idle members cause", f"{total - gigabytes_a_day(site):.2f} GB a day"


def measure(site: Site, scale: int) -> Iterator[tuple[str, str]]:
    site.equip("shop", "copy")
    site.deploy("shop", {}, **ON_M1)
    site.do(PLAIN)
    site.until("shoal exec plain_db pg_isready")
    for stack in ("shop", "plain"):
        site.do(f"shoal exec {stack}_db {PGBENCH} -iq -s {scale}")
        site.sql(stack, "checkpoint")
    site.await_archive("shop")
    yield "data", site.sql("shop", "select pg_size_pretty(pg_database_size('postgres'))")
    yield compare(site)
    yield "memory of the plain service", memory(site, "plain_db")
    yield "memory of one member", memory(site, "shop_db")
    copy = site.deployment("copy", {"from": "shop_db"}, **ON_M1)
    yield "deploying a copy, with all data replayed from WAL", duration(site, copy)
    yield "rehearsing a restore from a base backup", duration(site, "shoal service run copy_db-rehearsal rehearsal")
    site.do("shoal stack rm --wait copy shop; shoal service rm plain_db")


def measure_changes(site: Site, scale: int) -> Iterator[tuple[str, str]]:
    """Both versions are Debian's: the stand-in's 18, which is conda-forge's, refuses pgbench's tables of its 17."""
    site.tag_image("old")
    site.deploy("old", {"version": 15}, **SERVICE)
    site.do(f"shoal exec old_db {PGBENCH} -iq -s {scale}")
    yield "deploying an upgrade from 15 to 17", duration(site, site.deployment("old", {}, **SERVICE))
    assert site.sql("old", "select count(*) from pgbench_accounts") == str(scale * 100_000)
    yield "going to three members", duration(site, site.deployment("old", {"members": 3}, **SERVICE))
    yield "memory of the primary of three", memory(site, "old_db")
    yield "memory of each etcd", memory(site, "old_db-etcd", "root")


def main() -> None:
    is_idle = sys.argv[1:] == ["--idle"]
    scale = int(sys.argv[1]) if sys.argv[1:] and not is_idle else DEFAULT_SCALE
    rows = []
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory, running_site(Path(directory), 1, 2) as site:
        parts = [measure_idleness(site)] if is_idle else [measure(site, scale), measure_changes(site, scale)]
        for row in itertools.chain(*parts):
            print(*row, sep=": ", file=sys.stderr)
            rows.append(row)
    print_table(["", "measured"], rows)


if __name__ == "__main__":
    main()
