"""Measure the API: services created, inspected and listed per second; memory, and CPU usage when idle.

Run: python bench/api.py [--managers 3] [--store etcd [--etcd-members 3]]. `--store etcd` also measures a Shoal that
keeps its state in etcd. With DOCKER_PEER_SOCKET set to the socket of a real Docker Swarm, that is measured in the same
run as well (with one manager). The services have no replicas, so the results show the cost of the API, the log and the
store.
"""

from __future__ import annotations

import argparse
import math
import time
from collections.abc import Callable

from engines import Engine, engines, several_managers_each
from prepared import prepare, rate_of
from tables import print_table, ratio, spread

SEQUENTIAL_COUNT = 300
PARALLEL_CLIENTS = 16
PARALLEL_COUNT = 640
LISTED = 100
IDLE_SECONDS = 10.0
ROUNDS = 3


def service(name: str) -> dict[str, object]:
    return {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest", "Command": ["sleep", "100000"]}},
        "Mode": {"Replicated": {"Replicas": 0}},
    }


def rate(count: int, call: Callable[[int], None]) -> float:
    begun = time.monotonic()
    for number in range(count):
        call(number)
    return count / (time.monotonic() - begun)


def clear(engine: Engine) -> None:
    for one in engine.call("GET", "/services"):
        engine.call("DELETE", f"/services/{one['ID']}")


def measure(engine: Engine) -> dict[str, float]:
    clear(engine)
    rates: dict[str, float] = {}
    rates["create, one client"] = rate(
        SEQUENTIAL_COUNT, lambda n: engine.call("POST", "/services/create", service(f"one-{n}"))
    )
    clear(engine)
    creations = [prepare("POST", "/services/create", service(f"many-{n}")) for n in range(PARALLEL_COUNT)]
    used_before = engine.cpu_seconds() if engine.pid is not None else math.nan
    rates[f"create, {PARALLEL_CLIENTS} clients"] = rate_of(engine.path, creations, PARALLEL_CLIENTS)
    if engine.pid is not None:
        rates["its CPU time for each, µs"] = (engine.cpu_seconds() - used_before) / PARALLEL_COUNT * 1_000_000
    clear(engine)
    for number in range(LISTED):
        engine.call("POST", "/services/create", service(f"listed-{number}"))
    rates["inspect, one client"] = rate(
        SEQUENTIAL_COUNT, lambda n: engine.call("GET", f"/services/listed-{n % LISTED}")
    )
    rates[f"list of {LISTED}, one client"] = rate(100, lambda _n: engine.call("GET", "/services"))
    lists = [prepare("GET", "/services")] * (10 * PARALLEL_CLIENTS)
    rates[f"list of {LISTED}, {PARALLEL_CLIENTS} clients"] = rate_of(engine.path, lists, PARALLEL_CLIENTS)
    clear(engine)
    return rates


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--managers", type=int, default=1, help="with more than one: through the leader and a follower")
    parser.add_argument("--store", choices=["raft", "etcd"], default="raft", help="etcd: compare Raft with it")
    parser.add_argument("--etcd-members", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    given = parser.parse_args()
    etcd_members = given.etcd_members if given.store == "etcd" else 0
    several = given.managers > 1
    with (
        several_managers_each(given.managers, etcd_members) if several else engines(etcd_members=etcd_members)
    ) as found:
        rows: dict[str, dict[str, list[float]]] = {}
        for _ in range(given.rounds):
            for engine in found:
                for name, value in measure(engine).items():
                    rows.setdefault(name, {}).setdefault(engine.name, []).append(value)
        names = [engine.name for engine in found]
        compared = ["Shoal to Docker"] if "Docker" in names else []
        table = [
            [
                what,
                *(spread(values[name]) if name in values else "-" for name in names),
                *(ratio(values["Shoal"], values["Docker"]) if "Docker" in values else "-" for _ in compared),
            ]
            for what, values in rows.items()
        ]
        print_table(["requests a second", *names, *compared], table)
        ours = [engine for engine in found if engine.pid is not None]
        before = [engine.cpu_seconds() for engine in ours]
        time.sleep(IDLE_SECONDS)
        for engine, seconds in zip(ours, before, strict=True):
            used = (engine.cpu_seconds() - seconds) / IDLE_SECONDS
            print(f"{engine.name}: {engine.memory_mb():.0f} MB resident, idle {used * 100:.2f} % of a core")


if __name__ == "__main__":
    main()
