"""Measure what recording the past costs, beside the previous release.

Run: python bench/morning.py [--rounds N]. Needs root, `haproxy`, and `h2load` from the package nghttp2-client. Both
releases run 15 services on one node, and this one has the files of a week. A full history is measured in this process.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.lab import running_lab
from tests.system.releases import PREVIOUS, source_of
from tests.system.routes.web import Web, generations, haproxy_pid
from tests.system.swarm import get

from https import HOST, LOADS, PROTOCOLS, requests_per_cpu_second, resident_mb
from shoal.agent.status.usage_journal import UsageJournal
from shoal.core.history.timeline import timeline
from shoal.core.usage.hour import Amounts, Reading
from shoal.core.usage.periods import LONG_PERIOD_SECONDS, WEEK_SECONDS
from shoal.model.events import INCIDENT, Event
from shoal.network.routes import processes
from shoal.store.history import MAX_ENTRIES, History
from tables import number, print_table

SERVICES, REQUESTS = 15, 20_000


def open_site(web: Web) -> Web:
    for each in range(1, SERVICES):
        web.manager.docker("service", "create", "-d", f"--name=s{each}", "--init", "busybox", "sleep", "9999")
    web.create("shop", f"--https={HOST}")
    web.trust_the_swarm()
    web.until(200, f"https://{HOST}/")
    return web


def write_week(web: Web) -> None:
    used = {each["ID"]: Amounts(1, 1e9, 100, 1, 100, 5) for each in get(web.manager, "/services")}
    times = range(int(time.time()) - WEEK_SECONDS, int(time.time()) // 86_400 * 86_400, LONG_PERIOD_SECONDS)
    journal = UsageJournal(web.manager.data_root / "usage" / "days", LONG_PERIOD_SECONDS, 86_400, files_kept=9)
    journal.add(Reading(at, LONG_PERIOD_SECONDS, used) for at in times)


def gateway_rate(web: Web, words: tuple[str, ...]) -> float:
    pids = [haproxy_pid(web.client), processes.group_of(generations(web.client)[-1])]
    return requests_per_cpu_second(web, LOADS[""], 443, pids, words, REQUESTS)


def milliseconds(work) -> str:
    began = time.monotonic()
    work()
    return number(1000 * (time.monotonic() - began))


def full_history() -> list[list[str]]:
    about = dict.fromkeys(("name", "services", "stack", "finding"), "shop_web") | {
        "text": "x" * 150,
        "remedy": "x" * 90,
    }
    stored = msgspec.msgpack.encode(
        [
            Event(kind=INCIDENT, action="failure", id=str(at % SERVICES), attributes=about, at_ns=at, index=at)
            for at in range(MAX_ENTRIES)
        ]
    )
    tracemalloc.start()
    history = History(msgspec.msgpack.decode(stored, type=list[Event]))
    used_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return [
        [f"{MAX_ENTRIES:,} incidents, MB", number(used_bytes / 1e6), ""],
        ["their timeline, ms", milliseconds(lambda: timeline(history.all(), 0)), ""],
    ]


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    with (
        tempfile.TemporaryDirectory() as folder,
        running_lab(1, 0) as new,
        running_lab(1, 0, {"PYTHONPATH": str(source_of(PREVIOUS, Path(folder)))}) as old,
        ThreadPoolExecutor() as threads,
    ):
        sites, rows = [open_site(Web(lab)) for lab in (new, old)], []
        manager = sites[0].manager
        write_week(sites[0])
        week = milliseconds(lambda: get(manager, "/shoal/services/shop/usage?hours=168"))
        for protocol, words in PROTOCOLS.items():
            # at the same time, so that other work on the machine disturbs both alike
            rates = [list(threads.map(gateway_rate, sites, (words, words))) for _ in range(rounds)]
            medians = (number(statistics.median(each)) for each in zip(*rates, strict=True))
            rows.append([f"{protocol} requests per CPU second", *medians])
        rows.append(["`shoald`, resident MB", *(number(resident_mb([each.manager.daemon.pid])) for each in sites)])
        rows.append(["a week of one service's graphs, ms", week, ""])
        rows.append(["`shoal status --since 7d`, ms", milliseconds(lambda: manager.shoal("status", "--since=7d")), ""])
    print_table(["", "this release", PREVIOUS], rows + full_history())


if __name__ == "__main__":
    main()
