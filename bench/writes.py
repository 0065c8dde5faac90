"""Measure the creation and removal of services beside an earlier revision and Docker, and `/metrics` with many tasks.

Run as root in a clone: python bench/writes.py [--rounds 7] [--tasks 300], optionally with
EARLIER_SHOAL and DOCKER_PEER_SOCKET set.
"""

from __future__ import annotations

import argparse
import time
from collections import defaultdict

from api import PARALLEL_CLIENTS, PARALLEL_COUNT, service
from engines import Engine, engines
from prepared import prepare, rate_of
from tables import print_table, spread

SCRAPES = 10
Rows = dict[str, dict[str, list[float]]]


def measure_writes(engine: Engine, rows: Rows) -> None:
    names = [f"s{number}" for number in range(PARALLEL_COUNT)]
    for verb, requests in (
        ("create", [prepare("POST", "/services/create", service(name)) for name in names]),
        ("remove", [prepare("DELETE", f"/services/{name}") for name in names]),
    ):
        before = engine.cpu_seconds() if engine.pid else 0
        rate = rate_of(engine.path, requests, PARALLEL_CLIENTS)
        rows[f"{verb}, {PARALLEL_CLIENTS} clients, per second"][engine.name].append(rate)
        if engine.pid:
            rows[f"{verb}, CPU time in µs"][engine.name].append((engine.cpu_seconds() - before) / len(names) * 1e6)


def measure_metrics(engine: Engine, tasks: int, rows: Rows) -> None:
    engine.call("POST", "/services/create", service("many") | {"Mode": {"Replicated": {"Replicas": tasks}}})
    while sum(task["Status"]["State"] == "running" for task in engine.tasks("many")) < tasks:
        time.sleep(1)
    assert engine.call("GET", "/metrics").count(b"shoal_container_memory_bytes{") == tasks
    before = engine.cpu_seconds()
    for _ in range(SCRAPES):
        begun = time.monotonic()
        engine.call("GET", "/metrics")
        rows[f"`/metrics` with {tasks} tasks, ms"][engine.name].append((time.monotonic() - begun) * 1000)
    rows["`/metrics`, CPU time in ms"][engine.name].append((engine.cpu_seconds() - before) / SCRAPES * 1000)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--tasks", type=int, default=300)
    given = parser.parse_args()
    rows: Rows = defaultdict(lambda: defaultdict(list))
    with engines() as found:
        for _ in range(given.rounds):
            for engine in found:
                measure_writes(engine, rows)
        for engine in found:
            if given.tasks and engine.pid:
                measure_metrics(engine, given.tasks, rows)
    names = [engine.name for engine in found]
    print_table(
        ("", *names),
        ((row, *(spread(each[name]) if each[name] else "" for name in names)) for row, each in rows.items()),
    )


if __name__ == "__main__":
    main()
