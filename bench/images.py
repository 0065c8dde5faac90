"""Measure how long an image takes from one node to four others: through the swarm, and through a registry.

Run as root: python bench/images.py [--megabytes 300] [--rounds 3]. Needs busybox-static and docker-registry. Each round
makes a new image and waits until a global service runs it on all five nodes. The registry runs on the first node, and
its time includes the push. The two ways take turns.
"""

from __future__ import annotations

import argparse
import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "src"))

from shoal.lab.image import busybox_archive
from shoal.lab.lab import Lab, take_down
from shoal.lab.swarm import import_image
from tables import print_table, ratio, spread

REGISTRY_PORT = 5000
FLAGS = ("--insecure-registry", "0.0.0.0/0")
ENVIRONMENT = {"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "0"}
POLL_SECONDS = 0.05


def archive(megabytes: int) -> bytes:
    content = io.BytesIO(busybox_archive())
    with tarfile.open(fileobj=content, mode="a") as tar:
        member = tarfile.TarInfo("filling")
        member.size = megabytes << 20
        tar.addfile(member, io.BytesIO(os.urandom(member.size)))
    return content.getvalue()


def run_everywhere(manager: Any, image: str, nodes: int) -> None:
    manager.docker("service", "create", "-d", "--mode", "global", "--name", "web", image, "sleep", "1000")
    while sum(task["Status"]["State"] == "running" for task in manager.request("GET", "/tasks")[1]) < nodes:
        time.sleep(POLL_SECONDS)


def clean(lab: Any, manager: Any) -> None:
    manager.docker("service", "rm", "web")
    for node in lab.nodes:
        for container in node.docker("ps", "-aq").stdout.split():
            node.docker("rm", "-f", container, check=False)
        node.docker("image", "prune", "-af")


def serve_registry(manager: Any, directory: Path) -> subprocess.Popen[bytes]:
    config = directory / "registry.yml"
    storage = {"filesystem": {"rootdirectory": str(directory / "registry")}}
    config.write_text(json.dumps({"version": 0.1, "storage": storage, "http": {"addr": f":{REGISTRY_PORT}"}}))
    command = manager.command_line("docker-registry", "serve", str(config))
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=300)
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    scratch = Path(tempfile.mkdtemp(prefix="shoal-bench-"))
    times: dict[str, list[float]] = {"swarm": [], "registry": []}
    try:
        lab = Lab.up(managers=1, workers=4, name="bench", scratch=scratch, flags=FLAGS, environment=ENVIRONMENT)
        manager = lab.node("m1")
        registry = serve_registry(manager, scratch)
        try:
            for _ in range(given.rounds):
                import_image(manager.client, "app", archive(given.megabytes))
                started = time.monotonic()
                run_everywhere(manager, "app", 5)
                times["swarm"].append(time.monotonic() - started)
                clean(lab, manager)

                import_image(manager.client, "app", archive(given.megabytes))
                named = f"{manager.address}:{REGISTRY_PORT}/app"
                started = time.monotonic()
                manager.docker("tag", "app", named)
                manager.docker("push", named)
                run_everywhere(manager, named, 5)
                times["registry"].append(time.monotonic() - started)
                clean(lab, manager)
        finally:
            registry.kill()
            registry.wait()
    finally:
        take_down("bench")
        shutil.rmtree(scratch)
    ours, theirs = times["swarm"], times["registry"]
    print_table(
        ("an image of one node runs on five", "through the swarm", "through a registry", "ratio"),
        [(f"{given.megabytes} MB", spread(ours, "s"), spread(theirs, "s"), ratio(ours, theirs))],
    )


if __name__ == "__main__":
    main()
