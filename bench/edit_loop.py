"""Measure a deployment after one changed line, over a slow link: Shoal, and Docker's build, push and deploy.

Run as root: python bench/edit_loop.py [--rounds 3] [--earlier-rounds 1] [--link 10mbit]. Needs `buildkitd`, `tc`, and
what `changed_layer.py` needs; see also versions.py.

The project has 33 MB in 5,000 files, which compress to a third, and three services with `build: .`. One of them is a
web server on each of three nodes. Updates have the default settings. Each round is a fresh checkout, with new times.
Shoal's laptop has a token. Docker's laptop has its own engine with a warm cache; it builds once, and only its push
takes the slow link. Docker's nodes pull at the same time, just before the deployment.

For the time until the verdict, the web server has one or three replicas behind the routing mesh instead. The commands
are `shoal deploy` and `docker stack deploy --detach=false`.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import random
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from build_hosts import docker, docker_hosts, require_buildx
from changed_layer import NODES, PORT, REGISTRY, Swarm, docker_swarm, fetch, wait_until
from engines import Engine
from tables import print_columns, spread
from versions import children_cpu_seconds, lab_of, versions

FILES, FILE_BYTES = 5000, 6600
DOCKERFILE = 'FROM busybox\nCOPY . /www\nSTOPSIGNAL KILL\nCMD ["httpd", "-f", "-h", "/www"]\n'
HOST_ADDRESS, LAPTOP_ADDRESS = "192.0.2.1", "192.0.2.2"
SERVED, BYTES = "until three nodes serve it, s", "on the link, both ways, MB"
REPLICA_COUNTS = (1, 3)
Figures = dict[str, float]


def run(*words: object) -> str:
    return subprocess.check_output(list(map(str, words)), text=True)


def write_project(folder: Path) -> None:
    chance = random.Random(1)
    words = [chance.randbytes(chance.randint(2, 5)).hex() for _ in range(1000)]
    for number in range(FILES):
        (package := folder / f"package{number // 50}").mkdir(parents=True, exist_ok=True)
        (package / f"module{number}.py").write_text(" ".join(chance.choices(words, k=FILE_BYTES // 7))[:FILE_BYTES])
    (folder / "Dockerfile").write_text(DOCKERFILE)
    (folder / ".dockerignore").write_text(".git\n**/__pycache__\n**/*.pyc\nDockerfile\ncompose.yaml\n")


def check_out(folder: Path, version: str, source: dict[str, str], replicas: int = 0) -> None:
    web: dict[str, object] = {
        "deploy": {"mode": "global"},
        "ports": [{"mode": "host", "published": PORT, "target": 80}],
    }
    if replicas:
        web = {"deploy": {"replicas": replicas}, "ports": [f"{PORT + 1}:80"]}
    services = {"site" if replicas else "web": {**source, **web}, "worker": source, "clock": source}
    (folder / "compose.yaml").write_text(json.dumps({"version": "3.8", "services": services}))
    (folder / "version").write_text(version)
    for path in folder.rglob("*"):
        os.utime(path)
    os.sync()


def slow_down(inside: list[str], device: str, rate: str) -> None:
    run(*inside, "tc", "qdisc", "add", "dev", device, "root", "tbf", "rate", rate, "burst", "32k", "latency", "200ms")


def link_megabytes(inside: list[str], device: str) -> float:
    counts = json.loads(run(*inside, "ip", "-j", "-s", "link", "show", device))[0]["stats64"]
    return float(counts["tx"]["bytes"] + (counts["rx"]["bytes"] if device != "lo" else 0)) / 1e6


def wait_until_served(swarm: Swarm, version: str) -> None:
    for address, on_node in swarm.nodes.items():
        url = f"http://{address}:{PORT}/version"
        wait_until(lambda on_node=on_node, url=url: fetch(on_node, url) == version, f"{url} is new", 0.15)


def wait_until_updated(swarm: Swarm) -> None:
    def states() -> set[str]:
        return {(each.get("UpdateStatus") or {}).get("State", "") for each in swarm.manager.call("GET", "/services")}

    wait_until(lambda: "updating" not in states(), "the updates are complete", 0.5)


@contextlib.contextmanager
def laptop_beside(on_host: list[str]) -> Iterator[list[str]]:
    name = f"laptop{os.getpid()}"
    on_laptop = ["nsenter", f"--net=/run/netns/{name}"]
    run("ip", "netns", "add", name)
    try:
        run(*on_host, "ip", "link", "add", "slow", "type", "veth", "peer", "name", "slow", "netns", name)
        for inside, address in ((on_host, HOST_ADDRESS), (on_laptop, LAPTOP_ADDRESS)):
            run(*inside, "ip", "address", "add", f"{address}/30", "dev", "slow")
            run(*inside, "ip", "link", "set", "slow", "up")
        run(*on_laptop, "ip", "route", "add", "default", "via", HOST_ADDRESS)
        yield on_laptop
    finally:
        run("ip", "netns", "delete", name)


def verdicts(seconds_of: Callable[[int], float], rounds: int) -> Iterator[Figures]:
    for replicas in REPLICA_COUNTS:
        # this one only changes the number of replicas
        seconds_of(replicas)
        for _ in range(rounds):
            yield {f"until the verdict, {replicas} replica{'s' * (replicas > 1)}, s": seconds_of(replicas)}


def with_shoal(programs: Path, folder: Path, rate: str, rounds: int) -> Iterator[Figures]:
    with lab_of(programs, 1, NODES - 1) as lab, laptop_beside(lab.node("m1").command_line()) as on_laptop:
        node = lab.node("m1")
        manager = Engine("Shoal", str(node.socket_path), node.pid)
        swarm = Swarm(manager, {each.address: each.command_line() for each in lab.nodes})
        admin = (programs / "shoal", "-H", node.host)
        run(*admin, "swarm", "update", "--api-port=2376")
        grants = ("--role=deploy", "--stack=shop", f"--port={PORT}", f"--port={PORT + 1}", f"--endpoint={node.address}")
        variables = os.environ | {"SHOAL_TOKEN": run(*admin, "token", "create", "ci", "--base64", *grants)}
        wait_until(lambda: ":2376" in node.execute("ss", "-ltn").stdout, "the port is open")

        def deploy(flag: str) -> Figures:
            check_out(folder, version := str(time.time_ns()), {"build": "."})
            sent, daemon, laptop = link_megabytes(on_laptop, "slow"), manager.cpu_seconds(), children_cpu_seconds()
            command = [*on_laptop, programs / "shoal", "stack", "deploy", "-c", "compose.yaml", "--build", flag, "shop"]
            begun = time.monotonic()
            subprocess.run(command, cwd=folder, env=variables, check=True, stdout=subprocess.DEVNULL)
            figures = {
                "until the nodes can fetch it, s": time.monotonic() - begun,
                "CPU time of the laptop, s": children_cpu_seconds() - laptop,
                "CPU time of the building daemon until then, s": manager.cpu_seconds() - daemon,
            }
            wait_until_served(swarm, version)
            figures = {SERVED: time.monotonic() - begun, **figures, BYTES: link_megabytes(on_laptop, "slow") - sent}
            wait_until_updated(swarm)
            print(flag, figures, flush=True)
            return figures

        def until_verdict(replicas: int) -> float:
            check_out(folder, str(time.time_ns()), {"build": "."}, replicas)
            command, begun = [*on_laptop, programs / "shoal", "deploy", "--prune", "shop"], time.monotonic()
            subprocess.run(command, cwd=folder, env=variables, check=True, stdout=subprocess.DEVNULL)
            return time.monotonic() - begun

        yield {"the first deployment, MB": deploy("--detach")[BYTES]}
        yield {"with `--wait`, MB": deploy("--wait")[BYTES]}
        for inside in (on_laptop, node.command_line()):
            slow_down(inside, "slow", rate)
        yield from (deploy("--detach") for _ in range(rounds))
        yield from verdicts(until_verdict, rounds)


def with_docker(folder: Path, rate: str, rounds: int) -> Iterator[Figures]:
    on_laptop = ["nsenter", f"--net=/run/netns/p{NODES + 1}"]
    with (
        docker_hosts(NODES + 1) as hosts,
        docker_swarm(hosts.engines[:NODES], folder.parent, on_laptop) as swarm,
        ThreadPoolExecutor() as pool,
    ):
        *nodes, laptop = hosts.engines

        def deploy(replicas: int = 0) -> Figures:
            version = str(time.time_ns())
            check_out(folder, version, {"image": (image := f"{REGISTRY}/shop:{version}")}, replicas)
            sent, begun = link_megabytes(on_laptop, "lo"), time.monotonic()
            docker(laptop, "build", "-t", image, str(folder))
            docker(laptop, "push", image)
            pushed = time.monotonic() - begun
            list(pool.map(lambda node: node.call("POST", f"/images/create?fromImage={image}"), nodes))
            flags = (f"--detach={not replicas}", "--prune", "-c", str(folder / "compose.yaml"))
            docker(swarm.manager, "stack", "deploy", *flags, "shop")
            if replicas:
                return {SERVED: time.monotonic() - begun}
            wait_until_served(swarm, version)
            figures = {SERVED: time.monotonic() - begun, BYTES: link_megabytes(on_laptop, "lo") - sent}
            wait_until_updated(swarm)
            return figures | {"until the nodes can fetch it, s": pushed}

        yield {"the first deployment, MB": deploy()[BYTES]}
        run(*on_laptop, "ip", "link", "set", "lo", "mtu", "1500")
        slow_down(on_laptop, "lo", rate)
        yield from (deploy() for _ in range(rounds))
        yield from verdicts(lambda replicas: deploy(replicas)[SERVED], rounds)


def cells_of(results: Iterator[Figures]) -> dict[str, str]:
    values: dict[str, list[float]] = {}
    for figures in reversed(list(results)):
        for row, value in figures.items():
            values.setdefault(row, []).append(value)
    return {row: spread(each) for row, each in values.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--earlier-rounds", type=int, default=1)
    parser.add_argument("--link", default="10mbit")
    given, columns = parser.parse_args(), {}
    if "DOCKER_PEER" in os.environ:
        require_buildx()
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as scratch:
        write_project(folder := Path(scratch) / "shop")
        for name, programs in versions().items():
            rounds = given.rounds if name == "Shoal" else given.earlier_rounds
            columns[name] = cells_of(with_shoal(programs, folder, given.link, rounds))
        if "DOCKER_PEER" in os.environ:
            columns["Docker"] = cells_of(with_docker(folder, given.link, given.rounds))
    print_columns("one changed line", columns)


if __name__ == "__main__":
    main()
