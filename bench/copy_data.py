"""Measure `shoal stack copy-data`, beside an export that is piped into an import.

Run as root: python bench/copy_data.py [MEGABYTES...]. The data is in files of 10 MB. Each command gives a running
stack the data of another, and includes its restart. Only sizes up to 1,000 MB are also copied without a snapshot, or to
the standby node. All nodes share this machine and its disk.
"""

from __future__ import annotations

import os
import shlex
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.lab import running_lab
from tests.system.standby.copies import wait_for_copy

from shoal.lab.node import LabNode
from tables import number, print_table

SIZES_MEGABYTES, MAX_SLOW_MEGABYTES, FILE_MEGABYTES = (100, 10_000), 1000, 10
PATIENCE_SECONDS = 900
FILE = """
volumes: {data: }
services:
  app:
    image: busybox
    command: sleep 99999
    restart: always
    stop_signal: SIGKILL
    volumes: [data:/data]
    deploy:
      update_config: {monitor: 100ms}
      labels: {shoal.preview: "%s"}
      placement: {constraints: [node.hostname==%s]}
"""


def deploy(manager: LabNode, stack: str, node: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        (file := Path(folder, "compose.yaml")).write_text(FILE % (str(stack != "shop").lower(), node))
        manager.shoal("deploy", "-c", str(file), "--resolve-image=never", stack)


def fill(manager: LabNode, megabytes: int) -> None:
    content = os.urandom(FILE_MEGABYTES * 10**6)
    for position in range(megabytes // FILE_MEGABYTES):
        with (manager.data_root / f"volumes/shop_data/_data/{position}").open("wb") as file:
            file.write(content)
            os.fsync(file.fileno())


def seconds_to_copy(manager: LabNode, target: str, megabytes: int, *, is_piped: bool = False) -> str:
    shoal = shlex.join([sys.executable, "-m", "shoal.cli.start", "-H", manager.host])
    line = f"{shoal} stack copy-data --accept-losses shop {target}"
    if is_piped:
        line = f"{shoal} volume export shop_data | {shoal} volume import {target}_data"
    began = time.monotonic()
    manager.execute("sh", "-c", line, timeout=PATIENCE_SECONDS)
    seconds = time.monotonic() - began
    assert len(manager.shoal("exec", f"{target}_app", "ls", "/data").stdout.split()) == megabytes // FILE_MEGABYTES
    return f"{number(seconds)} s"


def measure(megabytes: int, *, has_standby: bool) -> list[tuple[str, str]]:
    has_worker = megabytes <= MAX_SLOW_MEGABYTES
    with running_lab(1, int(has_worker)) as lab:
        manager = lab.node("m1")
        if has_standby:
            manager.shoal("swarm", "update", "--standby")
        for stack, node in {"shop": "m1", "near": "m1", **({"far": "w1"} if has_worker else {})}.items():
            deploy(manager, stack, node)
        fill(manager, megabytes)
        if has_standby and has_worker:
            wait_for_copy(manager, manager, time.time_ns(), seconds=PATIENCE_SECONDS, stack="shop")
        what = f"{megabytes:,} MB {'with' if has_standby else 'without'} standby copies"
        rows = [(f"{what}, on the same node", seconds_to_copy(manager, "near", megabytes))]
        if has_worker:
            other = "on the standby node" if has_standby else "on another node"
            rows.append((f"{what}, {other}", seconds_to_copy(manager, "far", megabytes)))
            rows.append((f"{what}, by export and import", seconds_to_copy(manager, "near", megabytes, is_piped=True)))
    return rows


def main() -> None:
    rows = []
    for megabytes in map(int, sys.argv[1:] or SIZES_MEGABYTES):
        rows += measure(megabytes, has_standby=True)
        if megabytes <= MAX_SLOW_MEGABYTES:
            rows += measure(megabytes, has_standby=False)
    print_table(["`shoal stack copy-data`", "time"], rows)


if __name__ == "__main__":
    main()
