"""Give one node years of work, and show whether its memory, its disk use and the time of a deployment level off.

Run as root, with a `buildkitd` on the PATH: python bench/years.py [--releases 300] [--runs 3000]. Each release builds
an image with 200 kB of new content and changes a config of 180 kB. Scheduled jobs run all the while. The logs of
removed tasks get 4 MB instead of 1 GB, so that the run reaches their limit; all other settings are the defaults.
"""

from __future__ import annotations

import argparse
import os
import secrets
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.lab import running_lab
from tests.system.resource_use import sample
from tests.waiting import wait_for

from shoal.lab.node import LabNode

ROWS = 10
JOBS = 4
WAIT_SECONDS = 300
PARTS = ("images", "buildkit", "swarm", ".")
HEADINGS = (
    *("releases", "runs", "deployment, median s", "shoald's CPU per release, s", "memory, MiB", "images"),
    *("cache records", "images, MiB", "build cache, MiB", "swarm's state, MiB", "rest of DATA, MiB"),
)
COMPOSE = """
services:
  web:
    build: web
    command: sleep 1d
    stop_signal: SIGKILL
    configs: [board]
    deploy: {update_config: {monitor: 1s}}
configs: {board: {file: ./board}}
"""


def release(node: LabNode, project: Path) -> float:
    """Build and deploy new content; return the seconds that it took."""
    (project / "web" / "app").write_bytes(secrets.token_bytes(200_000))
    (project / "board").write_text(secrets.token_hex(90_000))
    began_at = time.monotonic()
    node.shoal("stack", "deploy", "--build", "--wait", "-q", "-c", str(project / "compose.yaml"), "shop")
    return time.monotonic() - began_at


def schedule_jobs(node: LabNode, tally: Path) -> None:
    """Each run adds a byte to `tally`."""
    tally.touch()
    flags = ("--detach", "--no-resolve-image", "--mode", "replicated-job", "--cron-schedule", "@every 2s")
    mount = ("--mount", f"type=bind,src={tally},dst=/tally")
    for number in range(JOBS):
        node.shoal(
            "service", "create", f"--name=job{number}", *flags, *mount, "busybox", "sh", "-c", "date; echo >>/tally"
        )


def processor_seconds(node: LabNode) -> float:
    user, system = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def holdings(node: LabNode) -> list[float]:
    """Return the columns from the memory on. A file that images and the cache share counts for the images."""
    usage = node.client.get("/system/df")
    # files come and go meanwhile
    listed = subprocess.run(["du", "-skx", *PARTS], cwd=node.data_root, capture_output=True, text=True, check=False)
    sizes = [int(line.split()[0]) / 1024 for line in listed.stdout.splitlines()]
    return [sample(node)["memory"], len(usage["Images"]), len(usage["BuildCache"]), *sizes]


def age(node: LabNode, project: Path, releases: int, runs: int) -> None:
    (project / "web").mkdir()
    (project / "web" / "Dockerfile").write_text("FROM busybox\nCOPY app /app\n")
    (project / "compose.yaml").write_text(COMPOSE)
    schedule_jobs(node, tally := project / "tally")
    print("|", " | ".join(HEADINGS), "|\n" + "|---" * len(HEADINGS) + "|", flush=True)
    seconds: list[float] = []
    used_before = processor_seconds(node)
    for number in range(1, releases + 1):
        seconds.append(release(node, project))
        wait_for(lambda due=runs * number / releases: tally.stat().st_size >= due, "the jobs keep up", WAIT_SECONDS)
        if len(seconds) >= releases / ROWS:
            used = processor_seconds(node)
            times = (statistics.median(seconds), (used - used_before) / len(seconds))
            row = (number, tally.stat().st_size, *times, *holdings(node))
            print("|", " | ".join(f"{round(each, 1):g}" for each in row), "|", flush=True)
            seconds, used_before = [], used


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--releases", type=int, default=300)
    parser.add_argument("--runs", type=int, default=3000)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as project, running_lab(1, 0, flags=("--task-log-max-size", "4m")) as lab:
        age(lab.node("m1"), Path(project), given.releases, given.runs)


if __name__ == "__main__":
    main()
