"""Measure how many nodes and tasks a leader can handle: real managers, and simulated nodes that run no containers.

Run as root: python bench/scale.py [--nodes 1000] [--tasks 20000] [--services 1] [--managers 3] [--curve prime256v1].
The nodes join with the token, open sessions over TLS, and report every task as running. With one manager, a fifth of
them then disconnect, and return while their tasks are being replaced. With more, the leader is killed. `--curve` is the
nodes' `--swarm-tls-curve`; without it they follow this machine's settings of OpenSSL.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

from engines import Engine
from shoal.lab.lab import Lab, take_down
from shoal.lab.node import LabNode
from tables import number, print_table

IDLE_SECONDS = 15.0
AWAY_ONE_IN, AWAY_SECONDS = 5, 10.0
TIMEOUT_SECONDS = 900.0
WORKERS = quote(json.dumps({"role": ["worker"]}))


class Nodes:
    """The process of the simulated nodes."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.task_changes = 0

    def do(self, command: str = "") -> float:
        """Give them a command of `simulated_nodes.py`; return the seconds until all have a session."""
        begun = time.monotonic()
        print(command, file=self._process.stdin, flush=True)
        self.task_changes = int(self._process.stdout.readline())
        return time.monotonic() - begun


def engine_of(manager: LabNode) -> Engine:
    return Engine(manager.name, str(manager.host).removeprefix("unix://"), manager.pid)


def find_leader(lab: Lab) -> tuple[LabNode, str]:
    """Return the leader, and the address of its node port."""
    for manager in lab.nodes:
        if manager.answers():
            own = engine_of(manager).call("GET", "/info")["Swarm"]["NodeID"]
            status = engine_of(manager).call("GET", f"/nodes/{own}")["ManagerStatus"]
            if status.get("Leader"):
                return manager, status["Addr"]
    raise RuntimeError("the swarm has no leader")


@contextlib.contextmanager
def managers_and_nodes(managers: int, node_count: int, curve: str = "") -> Iterator[tuple[Lab, Nodes]]:
    """Run managers, and simulated nodes that have not joined yet."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    name = f"s{os.getpid()}"
    with tempfile.TemporaryDirectory(prefix="shoal-scale-") as scratch, contextlib.ExitStack() as stack:
        stack.callback(take_down, name)
        lab = Lab.up(managers=managers, workers=0, name=name, scratch=Path(scratch))
        leader, address = find_leader(lab)
        swarm = engine_of(leader).call("GET", "/swarm")
        environment = os.environ | {"ROOT": swarm["TLSInfo"]["TrustRoot"], "TOKEN": swarm["JoinTokens"]["Worker"]}
        environment["TMPDIR"] = scratch  # the nodes are killed, and can't remove their files
        program = [sys.executable, str(Path(__file__).with_name("simulated_nodes.py"))]
        command = lab.nodes[-1].command_line(*program, str(node_count), address, f"--curve={curve}")
        process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.callback(process.kill)
        nodes = Nodes(process)
        nodes.do()
        yield lab, nodes


@contextlib.contextmanager
def swarm_of(node_count: int) -> Iterator[tuple[LabNode, Engine, Nodes]]:
    """Run a manager with simulated nodes that have joined."""
    with managers_and_nodes(1, node_count) as (lab, nodes):
        nodes.do("join")
        yield lab.nodes[0], engine_of(lab.nodes[0]), nodes


def count_ready(engine: Engine) -> int:
    return sum(node["Status"]["State"] == "ready" for node in engine.call("GET", "/nodes?filters=" + WORKERS))


def fill(engine: Engine, task_count: int, service_count: int) -> float:
    """Create services; return the seconds until all of their tasks are reported as running."""
    begun = time.monotonic()
    for index in range(service_count):
        spec = {
            "Name": f"many{index}",
            "TaskTemplate": {
                "ContainerSpec": {"Image": "busybox:latest"},
                "Placement": {"Constraints": ["node.role==worker"]},
            },
            "Mode": {"Replicated": {"Replicas": task_count // service_count}},
        }
        engine.call("POST", "/services/create", spec)
    while (
        sum(each["ServiceStatus"]["RunningTasks"] for each in engine.call("GET", "/services?status=true")) < task_count
    ):
        if time.monotonic() - begun > TIMEOUT_SECONDS:
            raise RuntimeError(f"the tasks don't run after {TIMEOUT_SECONDS:.0f} s")
        time.sleep(1)  # each question costs the leader a pass over all tasks
    return time.monotonic() - begun


def measure_return(leader: Engine, nodes: Nodes, node_count: int) -> Iterator[tuple[str, str]]:
    before = leader.cpu_seconds()
    time.sleep(IDLE_SECONDS)
    percent = 100 * (leader.cpu_seconds() - before) / IDLE_SECONDS
    yield (
        "then: the leader's memory / CPU when idle",
        f"{number(leader.memory_mb())} MB / {number(percent)} % of a core",
    )
    nodes.do(f"leave {AWAY_ONE_IN}")
    time.sleep(AWAY_SECONDS)
    seconds = nodes.do("return")
    what = f"a fifth of the nodes return after {AWAY_SECONDS:g} s, while their tasks are being replaced"
    yield what, f"{number(seconds)} s; {count_ready(leader):,} of {node_count:,} are ready"


def measure_failover(lab: Lab, nodes: Nodes, node_count: int) -> Iterator[tuple[str, str]]:
    time.sleep(IDLE_SECONDS)
    leader, address = find_leader(lab)
    nodes.do()
    changes_before = nodes.task_changes
    leader.kill_daemon()
    seconds = nodes.do(f"avoid {address}")
    time.sleep(IDLE_SECONDS)
    nodes.do()
    ready = count_ready(engine_of(find_leader(lab)[0]))
    yield "the leader is killed: all nodes have a new session", f"{number(seconds)} s"
    yield (
        f"{IDLE_SECONDS:g} s later: nodes that are ready / tasks that were started or stopped",
        f"{ready:,} of {node_count:,} / {nodes.task_changes - changes_before:,}",
    )


def measure(given: argparse.Namespace) -> Iterator[tuple[str, str]]:
    with managers_and_nodes(given.managers, given.nodes, given.curve) as (lab, nodes):
        leader = engine_of(find_leader(lab)[0])
        before = leader.cpu_seconds()
        seconds = nodes.do("join")
        each_ms = 1000 * (leader.cpu_seconds() - before) / given.nodes
        yield (
            f"{given.nodes:,} nodes join / the leader's CPU time for each",
            f"{number(seconds)} s / {number(each_ms)} ms",
        )
        if given.tasks:
            seconds = fill(leader, given.tasks, given.services)
            yield f"{given.tasks:,} tasks of {given.services} services run there", f"{number(seconds)} s"
            if given.managers == 1:
                yield from measure_return(leader, nodes, given.nodes)
            else:
                yield from measure_failover(lab, nodes, given.nodes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=1000)
    parser.add_argument("--tasks", type=int, default=20_000, help="0: only let the nodes join")
    parser.add_argument("--services", type=int, default=1)
    parser.add_argument("--managers", type=int, default=1)
    parser.add_argument("--curve", default="")
    given = parser.parse_args()
    rows = []
    for row in measure(given):
        print(*row, sep=": ", flush=True)
        rows.append(row)
    print_table(["one manager" if given.managers == 1 else f"{given.managers} managers", ""], rows)


if __name__ == "__main__":
    main()
