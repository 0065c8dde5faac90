"""Measure what a node with a realistic stack costs at rest: Shoal, and Docker with Traefik.

Run as root: TRAEFIK=/path/to/traefik python bench/idle_node.py [--seconds 60], with DOCKER_PEER set to a script as in
bench/README.md; see also versions.py. Three managers run 15 services with 24 tasks, each with a health check every
10 s. Four services have a route. With Shoal, three have a schedule of backups and two a readiness check.

All processes in a node's own UTS namespace count, with the programs that they have run; containers have another one.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from build_hosts import PEER_SOCKETS, docker
from changed_layer import wait_until
from engines import Engine
from tables import print_columns, spread
from versions import lab_of, versions

TASKS = 24
SETTLING_SECONDS = 15


class Reading(NamedTuple):
    cpu_seconds: float
    proportional_mb: float
    anonymous_mb: float
    sent_mb: float


def write_stack(file: Path, is_shoal: bool) -> str:
    services = {}
    for place in range(15):
        labels, host, has_data = {}, f"s{place}.localhost", place >= 12
        if place < 4 and is_shoal:
            labels = {"shoal.https": host, "shoal.https.port": "80"} | ({"shoal.ready": "true"} if place < 2 else {})
        elif place < 4:
            labels[f"traefik.http.routers.s{place}.rule"] = f"Host(`{host}`)"
            labels[f"traefik.http.services.s{place}.loadbalancer.server.port"] = "80"
        elif has_data and is_shoal:
            labels = {"shoal.backup.repository": "backups", "shoal.backup.schedule": "@daily"}
        services[f"s{place}"] = {
            "image": "busybox",
            "command": "httpd -f",
            "stop_signal": "SIGKILL",
            "healthcheck": {"test": ["CMD", "true"], "interval": "10s"},
            "volumes": [f"v{place}:/data"] if has_data else [],
            "deploy": {"replicas": 2 if place < 9 else 1, "labels": labels},
        }
    file.write_text(json.dumps({"version": "3.8", "services": services, "volumes": {"v12": {}, "v13": {}, "v14": {}}}))
    return str(file)


def read_node(pid: int) -> Reading:
    namespace, ticks, proportional, anonymous = Path(f"/proc/{pid}/ns/uts").readlink(), 0, 0, 0
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError, KeyError):
            if (process / "ns/uts").readlink() == namespace:
                ticks += sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:15]))
                fields = dict(line.split()[:2] for line in (process / "smaps_rollup").read_text().splitlines())
                proportional += int(fields["Pss:"])
                anonymous += int(fields["Anonymous:"])
    devices = (line.split() for line in Path(f"/proc/{pid}/net/dev").read_text().splitlines())
    sent = next(int(fields[9]) for fields in devices if fields[0] == "eth0:")
    return Reading(ticks / os.sysconf("SC_CLK_TCK"), proportional / 1024, anonymous / 1024, sent / 1e6)


def measure(manager: Engine, pids: list[int], seconds: float) -> dict[str, str]:
    def running() -> int:
        return sum(each["Status"]["State"] == "running" for each in manager.call("GET", "/tasks"))

    time.sleep(SETTLING_SECONDS)
    wait_until(lambda: running() == TASKS, f"{manager.name} runs all tasks", 1.0)
    time.sleep(SETTLING_SECONDS)
    first = list(map(read_node, pids))
    time.sleep(seconds)
    pairs = list(zip(first, map(read_node, pids), strict=True))
    return {
        "proportional memory, MB": spread([last.proportional_mb for _, last in pairs]),
        "anonymous memory, MB": spread([last.anonymous_mb for _, last in pairs]),
        "% of a core": spread([(last.cpu_seconds - each.cpu_seconds) * 100 / seconds for each, last in pairs]),
        "MB sent a day": spread([(last.sent_mb - each.sent_mb) * 86400 / seconds for each, last in pairs]),
    }


def with_shoal(programs: Path, folder: Path, seconds: float) -> dict[str, str]:
    with lab_of(programs, 3, 0) as lab:
        node, repository = lab.node("m1"), tempfile.mkdtemp(dir=folder)
        node.docker("secret", "create", "backups", "-", input=f"RESTIC_REPOSITORY={repository}\nRESTIC_PASSWORD=word\n")
        node.docker("stack", "deploy", "--resolve-image=never", "-c", write_stack(folder / "stack", True), "shop")
        return measure(Engine("Shoal", str(node.socket_path)), [each.pid for each in lab.nodes], seconds)


def with_docker(script: str, folder: Path, seconds: float) -> dict[str, str]:
    with contextlib.ExitStack() as stack:
        stack.callback(subprocess.run, ["bash", script, "down"], check=True)
        subprocess.run(["bash", script, "up", "3"], check=True)
        pids = [int(subprocess.check_output(["bash", script, "dpid", str(k)])) for k in (1, 2, 3)]
        for k, pid in enumerate(pids if "TRAEFIK" in os.environ else (), 1):
            flags = [f"--providers.swarm.endpoint=unix://{PEER_SOCKETS}/p{k}.sock", "--entrypoints.web.address=:443"]
            flags += ["--global.checknewversion=false", "--global.sendanonymoususage=false"]
            command = ["nsenter", f"--target={pid}", "--net", "--uts", os.environ["TRAEFIK"], *flags]
            stack.callback(stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL)).kill)
        manager = Engine("Docker", f"{PEER_SOCKETS}/p1.sock")
        docker(manager, "stack", "deploy", "--resolve-image=never", "-c", write_stack(folder / "stack", False), "shop")
        return measure(manager, pids, seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=60)
    seconds = parser.parse_args().seconds
    if "DOCKER_PEER" not in os.environ:
        parser.error("set DOCKER_PEER, and TRAEFIK if you have it")
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as folder:
        columns = {name: with_shoal(programs, Path(folder), seconds) for name, programs in versions().items()}
        name = "Docker with Traefik" if "TRAEFIK" in os.environ else "Docker without a proxy"
        columns[name] = with_docker(os.environ["DOCKER_PEER"], Path(folder), seconds)
    print_columns("each of three managers", columns)


if __name__ == "__main__":
    main()
