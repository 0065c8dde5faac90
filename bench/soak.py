"""Keep a swarm busy for an hour, and check that its nodes don't grow.

Run as root: python bench/soak.py [--minutes 60]. Each round goes through another of three managers. It updates a
service with a new secret or rolls it back, runs a job and a container, runs commands in tasks of other nodes, and cuts
off streams of every kind. Exits with 1 if a node's memory leaves 15 % of its level after a sixth of the time, or if its
descriptors, threads, files or mounts in the last sixth always exceed the most of the first sixth by more than two, or
if it logs an error.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import itertools
import json
import random
import secrets
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.resource_use import COUNTS, Sample, sample

from shoal.client.connection import Client
from shoal.lab.lab import Lab, take_down

MANAGERS, WORKERS = 3, 1
SAMPLES = 60
ALLOWED_GROWTH = 0.15
# Raft's first snapshot is one more file, and pools start their threads when they first need them
ALLOWED_EXTRA = 2
WAIT_SECONDS = 120.0
POLL_SECONDS = 0.2
CUT_STREAMS = 3
OUTPUT = {"stdout": 1, "stderr": 1}
SERVE = "httpd -p 80 -h /etc; while :; do echo a line; sleep 1; done"


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {WAIT_SECONDS:.0f} s: {what}")
        time.sleep(POLL_SECONDS)


def tasks(client: Client, service: str, state: str) -> list[dict[str, Any]]:
    found = client.get("/tasks", {"filters": json.dumps({"service": [service]})})
    return [task for task in found if task["Status"]["State"] == state]


def web_spec(client: Client, number: int) -> dict[str, Any]:
    """Global, so that every node has the same load in every sample."""
    name = f"password{number}"
    secret = client.post("/secrets/create", {"Name": name, "Data": base64.b64encode(name.encode()).decode()})
    file = {"Name": "password", "UID": "0", "GID": "0", "Mode": 0o400}
    container = {
        "Image": "busybox",
        "Args": ["sh", "-c", SERVE],
        "StopSignal": "KILL",
        "Secrets": [{"SecretID": secret["ID"], "SecretName": name, "File": file}],
        "Healthcheck": {"Test": ["CMD", "true"], "Interval": 500_000_000},
    }
    return {
        "Name": "web",
        "Mode": {"Global": {}},
        "TaskTemplate": {"ContainerSpec": container, "Networks": [{"Target": "backend"}]},
        "UpdateConfig": {"Parallelism": 0, "Monitor": 500_000_000},
        "RollbackConfig": {"Parallelism": 0, "Monitor": 500_000_000},
        "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]},
    }


def update(client: Client, number: int) -> None:
    before = {task["ID"] for task in tasks(client, "web", "running")}
    service = client.get("/services/web")
    query = {"version": service["Version"]["Index"]}
    if number % 5 == 4:
        client.post("/services/web/update", service["Spec"], query | {"rollback": "previous"})
    else:
        client.post("/services/web/update", web_spec(client, number), query)
    wait_until(
        lambda: len({task["ID"] for task in tasks(client, "web", "running")} - before) == MANAGERS + WORKERS,
        "all tasks are new",
    )
    wait_until(lambda: client.get("/services/web")["UpdateStatus"]["State"].endswith("completed"), "the update ends")
    for secret in client.get("/secrets"):
        if int(secret["Spec"]["Name"].removeprefix("password")) < number - 5:
            client.delete(f"/secrets/{secret['ID']}")


def run_job(client: Client, number: int) -> None:
    network = client.post("/networks/create", {"Name": f"job{number}", "Driver": "overlay"})["Id"]
    task = {"ContainerSpec": {"Image": "busybox", "Args": ["echo", "done"]}, "Networks": [{"Target": network}]}
    mode = {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 2}}
    job = client.post("/services/create", {"Name": f"job{number}", "TaskTemplate": task, "Mode": mode})["ID"]
    wait_until(lambda: len(tasks(client, job, "complete")) == 2, "the job is complete")
    with client.stream("GET", f"/services/{job}/logs", OUTPUT) as response:
        assert response.read().count(b"done") == 2
    client.delete(f"/services/{job}")
    wait_until(lambda: client.request("DELETE", f"/networks/{network}").status < 300, "its network is removed")


def run_container(client: Client) -> None:
    body = {"Image": "busybox", "Cmd": ["echo", "done"], "HostConfig": {"NetworkMode": "backend"}}
    path = f"/containers/{client.post('/containers/create', body)['Id']}"
    client.post(f"{path}/start")
    assert client.post(f"{path}/wait")["StatusCode"] == 0
    client.delete(path)


def run_commands(client: Client) -> None:
    """In every task, one command that is read to its end, and one whose reader leaves while it writes."""
    for task in tasks(client, "web", "running"):
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        for command, is_cut_off in (("echo begun", False), ("echo begun; seq 200000", True)):
            made = client.post(f"/containers/{container}/exec", {"Cmd": ["sh", "-c", command], "AttachStdout": True})
            with client.hijack(f"/exec/{made['Id']}/start", {}) as stream:
                assert b"begun" in stream.readline()
                while not is_cut_off and stream.read(4096):
                    pass


def cut_streams(client: Client, chance: random.Random) -> None:
    """Leave at random moments: before the first byte, or some time after it."""
    local = client.get("/containers/json")[0]["Id"]
    followed = OUTPUT | {"follow": 1}
    streams: list[tuple[str, dict[str, Any]]] = [
        ("/events", {}),
        ("/services/web/logs", followed),
        (f"/containers/{local}/logs", followed),
        (f"/containers/{local}/stats", {}),
        (f"/containers/{local}/export", {}),
        (f"/containers/{local}/archive", {"path": "/bin"}),
        ("/images/busybox/get", {}),
        *((f"/tasks/{task['ID']}/logs", followed) for task in tasks(client, "web", "running")),
    ]
    for path, query in streams * CUT_STREAMS:
        with contextlib.closing(client.follow(path, query)):
            time.sleep(chance.choice((0, 0.002, 0.03)))


def growth(samples: list[Sample]) -> list[str]:
    """Return what has grown in the samples of one node."""
    sixth = len(samples) // 6
    grown = []
    for name in ("memory", "shoald's memory"):
        level, peak = samples[sixth - 1][name], max(each[name] for each in samples[sixth:])
        if peak > level * (1 + ALLOWED_GROWTH):
            grown.append(f"{name} from {level:.0f} to {peak:.0f} MB")
    for name in COUNTS:
        first, last = max(each[name] for each in samples[:sixth]), min(each[name] for each in samples[-sixth:])
        if last > first + ALLOWED_EXTRA:
            grown.append(f"{name} from {first:.0f} to {last:.0f}")
    return grown


def soak(lab: Lab, minutes: float) -> dict[str, list[Sample]]:
    clients = [lab.node(f"m{number + 1}").client for number in range(MANAGERS)]
    clients[0].post("/networks/create", {"Name": "backend", "Driver": "overlay", "Attachable": True})
    clients[0].post("/services/create", web_spec(clients[0], 0))
    wait_until(lambda: len(tasks(clients[0], "web", "running")) == MANAGERS + WORKERS, "the service runs")
    samples: dict[str, list[Sample]] = {node.name: [] for node in lab.nodes}
    chance, begun, taken = random.Random(1), time.monotonic(), 0
    for number in itertools.count(1):
        client = clients[number % MANAGERS]
        run_commands(client)
        cut_streams(client, chance)
        run_job(client, number)
        run_container(client)
        update(client, number)
        elapsed_minutes = (time.monotonic() - begun) / 60
        if elapsed_minutes >= minutes * (taken + 1) / SAMPLES:
            taken += 1
            for node in lab.nodes:
                samples[node.name].append(now := sample(node))
                figures = ", ".join(f"{name} {value:.0f}" for name, value in now.items())
                print(f"minute {elapsed_minutes:.0f}, round {number}, {node.name}: {figures}", flush=True)
        if elapsed_minutes >= minutes and taken >= 6:
            break
    return samples


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    minutes = parser.parse_args().minutes
    name, scratch = f"soak{secrets.token_hex(2)}", Path(tempfile.mkdtemp(prefix="shoal-soak-"))
    try:
        lab = Lab.up(managers=MANAGERS, workers=WORKERS, name=name, scratch=scratch)
        samples = soak(lab, minutes)
        errors = [line for node in lab.nodes for line in node.log().splitlines() if "level=error" in line.lower()]
    finally:
        take_down(name)
        shutil.rmtree(scratch)
    problems = [f"{node}: {grown}" for node, own in samples.items() for grown in growth(own)] + errors
    print("\n".join(problems) or "flat")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
