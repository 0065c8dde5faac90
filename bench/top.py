"""Measure `shoal stack top`: what its samples cost a gateway, beside the previous release, and how long it takes.

Run: python bench/top.py [--rounds N] [--requests N] [--scanned N]. Needs root, `haproxy`, and `h2load` from the package
nghttp2-client. The large input is a week with 200 paths in every hour and minute, and then a scanner's paths, which
all get 200. These are written straight to the gateway's samples, so that none is left out.
"""

from __future__ import annotations

import argparse
import random
import statistics
import string
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.lab import running_lab
from tests.system.releases import PREVIOUS, source_of
from tests.system.routes.web import Web, generations, haproxy_pid
from tests.system.swarm import get

from https import HOST, LOADS, PROTOCOLS, requests_per_cpu_second
from shoal.core.top.periods import WEEK_SECONDS
from shoal.network.routes import processes
from shoal.network.routes.timing_journal import TimingJournal
from tables import number, print_table

REAL_PATHS = [f"/{first}/{second}x" for first in "abcdefghij" for second in string.ascii_lowercase[:20]]
BATCH_LINES = 20_000
CHANCE = random.Random(1)


def open_site(web: Web) -> Web:
    web.create("shop", f"--https={HOST}")
    web.trust_the_swarm()
    web.until(200, f"https://{HOST}/")
    return web


def gateway_rate(web: Web, words: tuple[str, ...], count: int) -> float:
    pids = [haproxy_pid(web.client), processes.group_of(generations(web.client)[-1])]
    return requests_per_cpu_second(web, LOADS[""], 443, pids, words, count)


def command_milliseconds(web: Web, since: str) -> str:
    def once() -> float:
        began = time.monotonic()
        web.manager.shoal("stack", "top", "--all", "--since", since)
        return 1000 * (time.monotonic() - began)

    return number(statistics.median(once() for _ in range(3)))


def large_inputs(web: Web, spool: Path, scanned_count: int) -> list[tuple[str, str]]:
    directory, service_id = web.manager.data_root / "routes" / "timings", get(web.manager, "/services/shop")["ID"]
    journal, now = TimingJournal(spool, directory), int(time.time())

    def save(at_seconds: int, paths: list[str]) -> None:
        lines = (f"{at_seconds}\t{service_id}\ttask\t1\t200\t{CHANCE.randrange(500)}\t{path}\t\n" for path in paths)
        spool.write_text("".join(lines))
        journal.save()

    for at_seconds in (*range(now - WEEK_SECONDS, now - 3600, 3600), *range(now - 3600, now, 60)):
        save(at_seconds, REAL_PATHS * 3)
    rows = [(f"a full week: `--since {since}`, ms", command_milliseconds(web, since)) for since in ("1h", "7d")]
    began = time.process_time()
    for _ in range(0, scanned_count, BATCH_LINES):
        save(now, ["/" + "".join(CHANCE.choices("aeilnorst", k=9)) for _ in range(min(BATCH_LINES, scanned_count))])
    seconds = time.process_time() - began
    journal.close()
    listed = {each["Path"] for each in get(web.manager, "/shoal/top")["Paths"]}
    return [
        *rows,
        (f"after {scanned_count:,} paths of a scanner: `--since 1h`, ms", command_milliseconds(web, "1h")),
        ("real paths that are still listed", f"{len(listed.intersection(REAL_PATHS))} of {len(REAL_PATHS)}"),
        ("making and saving the scanner's samples, CPU seconds", number(seconds)),
        ("all files, MB", number(sum(each.stat().st_size for each in directory.glob("*/*")) / 1e6)),
    ]


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--requests", type=int, default=20_000)
    parser.add_argument("--scanned", type=int, default=1_000_000)
    given = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        running_lab(1, 0) as new,
        running_lab(1, 0, {"PYTHONPATH": str(source_of(PREVIOUS, Path(folder)))}) as old,
        ThreadPoolExecutor() as threads,
    ):
        sites, rates = [open_site(Web(lab)) for lab in (new, old)], []
        for protocol, words in PROTOCOLS.items():
            # at the same time, so that other work on the machine disturbs both alike
            rounds = [
                list(threads.map(gateway_rate, sites, (words, words), (given.requests,) * 2))
                for _ in range(given.rounds)
            ]
            ours, theirs = map(statistics.median, zip(*rounds, strict=True))
            rates.append([f"{protocol} requests per CPU second", *map(number, (ours, theirs, ours / theirs))])
        times = [("one path: `--since 1h`, ms", command_milliseconds(sites[0], "1h"))]
        times += large_inputs(sites[0], Path(folder) / "samples", given.scanned)
    print_table(["", "this release", PREVIOUS, "ratio"], rates)
    print_table(["`shoal stack top`", "result"], times)


if __name__ == "__main__":
    main()
