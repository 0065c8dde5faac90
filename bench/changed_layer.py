"""Measure the time from `docker build` until three nodes serve a changed layer: Shoal, and Docker with a registry.

Run as root: python bench/changed_layer.py [--megabytes 20] [--rounds 5], with DOCKER_PEER set to a script as in
bench/README.md. Needs docker-registry, and the same as `build.py`.

Each swarm has a manager, which builds, and two workers. The commands are `docker build`, for Docker `docker push`, and
`docker service update`, which replaces all three tasks at once. The layer has random bytes. The time ends when the web
server on every node has answered with the new version. Docker's registry costs no network and no TLS: each node has it
on its loopback, with one directory for all. Its workers are told to pull, both at once, just before the update, since
these hosts are set up to run only images that they have.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from build_hosts import WAYS, docker, docker_hosts, require_buildx
from engines import Engine
from tables import print_table, ratio, spread

NODES = 3
PORT = 8080
REGISTRY = "127.0.0.1:5000"
POLL_SECONDS = 0.02
LIMIT_SECONDS = 300.0
DOCKERFILE = """FROM busybox
COPY site /www
CMD ["sh", "-c", "trap exit TERM; httpd -f -p 80 -h /www & wait"]
"""


class Swarm(NamedTuple):
    """`nodes`: the address of each, and the words that run a command on it."""

    manager: Engine
    nodes: dict[str, list[str]]
    registry: str = ""
    pulling: tuple[Engine, ...] = ()


def wait_until(is_so: Callable[[], object], what: str, poll_seconds: float = POLL_SECONDS) -> None:
    deadline = time.monotonic() + LIMIT_SECONDS
    while not is_so():
        if time.monotonic() > deadline:
            raise RuntimeError(f"not in {LIMIT_SECONDS:.0f} s: {what}")
        time.sleep(poll_seconds)


def fetch(on_node: list[str], url: str) -> str:
    command = [*on_node, "busybox", "wget", "-q", "-O", "-", url]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=LIMIT_SECONDS).stdout


@contextlib.contextmanager
def docker_swarm(engines: list[Engine], folder: Path, *other_hosts: list[str]) -> Iterator[Swarm]:
    """`other_hosts` get the registry, too."""
    nodes = {f"10.99.0.{k}": ["nsenter", f"--net=/run/netns/p{k}"] for k in range(1, len(engines) + 1)}
    first, *others = nodes
    engines[0].call("POST", "/swarm/init", {"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": first})
    token = engines[0].call("GET", "/swarm")["JoinTokens"]["Worker"]
    for engine, address in zip(engines[1:], others, strict=True):
        request = {"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": address, "RemoteAddrs": [first], "JoinToken": token}
        engine.call("POST", "/swarm/join", request)
    settings = folder / "registry.yml"
    storage = {"filesystem": {"rootdirectory": str(folder / "registry")}}
    settings.write_text(json.dumps({"version": 0.1, "storage": storage, "http": {"addr": REGISTRY}}))
    with contextlib.ExitStack() as stack:
        for on_node in (*nodes.values(), *other_hosts):
            command = [*on_node, "docker-registry", "serve", str(settings)]
            server = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            stack.enter_context(server)
            stack.callback(server.kill)
            wait_until(lambda on_node=on_node: fetch(on_node, f"http://{REGISTRY}/v2/"), "the registry answers")
        yield Swarm(engines[0], nodes, f"{REGISTRY}/", tuple(engines[1:]))


def roll_out(swarm: Swarm, folder: Path, version: str, way: str) -> tuple[float, float]:
    """Return the seconds of the build, and those until every node serves the version."""
    manager, image = swarm.manager, f"{swarm.registry}site:{version}"
    exists = bool(manager.call("GET", "/services"))
    os.sync()
    begun = time.monotonic()
    built = docker(manager, "build", "-t", image, str(folder), way=way)
    if swarm.registry:
        docker(manager, "push", image)
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda worker: worker.call("POST", f"/images/create?fromImage={image}"), swarm.pulling))
    if exists:
        docker(manager, "service", "update", "--detach", "--image", image, "site")
    else:
        flags = ("--mode", "global", "--update-parallelism", "0", "--update-monitor", "1ms")
        port = f"mode=host,published={PORT},target=80"
        docker(manager, "service", "create", "--detach", "--name", "site", "--publish", port, *flags, image)

    def running() -> int:
        tasks = manager.call("GET", "/tasks")
        statuses = [task["Status"] for task in tasks if task["Spec"]["ContainerSpec"]["Image"].startswith(image)]
        for status in statuses:
            if status["State"] in ("rejected", "failed"):
                raise RuntimeError(f"{manager.name}: {status}")
        return sum(status["State"] == "running" for status in statuses)

    # asking the manager takes less of the processor than asking the servers
    wait_until(lambda: running() == NODES, f"{manager.name} runs {image}")
    for address, on_node in swarm.nodes.items():
        url = f"http://{address}:{PORT}/version"
        wait_until(lambda on_node=on_node, url=url: fetch(on_node, url) == version, f"{url} is new")
    served = time.monotonic() - begun

    def state() -> str:
        return str((manager.call("GET", "/services/site").get("UpdateStatus") or {}).get("State"))

    wait_until(lambda: not exists or state() == "completed", f"{manager.name} completes the update")
    return built, served


def measure(swarms: list[Swarm], folder: Path, megabytes: int, rounds: int) -> Iterator[tuple[str, ...]]:
    (folder / "site").mkdir(parents=True)
    (folder / "Dockerfile").write_text(DOCKERFILE)
    for way in WAYS:
        results = defaultdict[str, list[tuple[float, float]]](list)
        for _ in range(rounds + 1):
            version = str(time.time_ns())
            (folder / "site/version").write_text(version)
            (folder / "site/filling").write_bytes(os.urandom(megabytes << 20))
            for swarm in swarms:
                results[swarm.manager.name].append(roll_out(swarm, folder, version, way))
            print(way, {name: round(each[-1][1], 2) for name, each in results.items()}, flush=True)
        # the first round starts the builder and the service
        for row, part in (("in all", lambda _, served: served), ("after the build", lambda built, end: end - built)):
            ours, theirs = ([part(*each) for each in results[name][1:]] for name in ("Shoal", "Docker"))
            yield f"{way}, {row}", spread(ours, "s"), spread(theirs, "s"), ratio(ours, theirs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=20)
    parser.add_argument("--rounds", type=int, default=5)
    given = parser.parse_args()
    require_buildx()
    # `engines` has put the repository on the path
    from tests.system.lab import running_lab

    with (
        tempfile.TemporaryDirectory(prefix="shoal-bench-") as scratch,
        docker_hosts(NODES) as hosts,
        docker_swarm(hosts.engines, Path(scratch)) as theirs,
        running_lab(1, NODES - 1, flags=hosts.flags) as lab,
    ):
        manager = Engine("Shoal", str(lab.node("m1").socket_path))
        ours = Swarm(manager, {node.address: node.command_line() for node in lab.nodes})
        rows = list(measure([ours, theirs], Path(scratch) / "context", given.megabytes, given.rounds))
    title = f"from `docker build` until three nodes serve a new layer of {given.megabytes} MB"
    print_table((title, "Shoal", "Docker with a registry", "ratio"), rows)


if __name__ == "__main__":
    main()
