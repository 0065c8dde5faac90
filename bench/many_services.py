"""Measure the CPU time of three managers for a deployment that changes one variable of every service.

Run as root: python bench/many_services.py [SERVICES...]; see versions.py. Each service has a connection to a database.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from engines import Engine
from shoal.lab.lab import Lab
from tables import number, print_columns
from versions import lab_of, versions

COUNTS = (15, 60)
BOX = {"image": "busybox", "init": True, "restart": "always"}


def project(count: int, release: str) -> str:
    client = BOX | {"command": ["sh", "-c", "sleep 9999 | nc db 80; sleep 9999"], "environment": {"RELEASE": release}}
    database = BOX | {"command": ["httpd", "-f"]}
    return json.dumps({"services": {"db": database, **{f"app{position}": client for position in range(count)}}})


def daemons_cpu_seconds(lab: Lab) -> float:
    return sum(Engine(node.name, str(node.host).removeprefix("unix://"), node.pid).cpu_seconds() for node in lab.nodes)


def measure(programs: Path, count: int) -> dict[str, str]:
    with lab_of(programs, 3, 0) as lab, tempfile.TemporaryDirectory() as folder:

        def deploy(release: str) -> None:
            Path(folder, "compose.yaml").write_text(project(count, release))
            command = [programs / "shoal", "-H", str(lab.node("m1").host), "deploy", "--resolve-image", "never", "shop"]
            subprocess.run(command, cwd=folder, check=True, stdout=subprocess.DEVNULL)

        deploy("old")
        begun, used_seconds = time.monotonic(), daemons_cpu_seconds(lab)
        deploy("new")
        return {
            f"{count} services: CPU time of the daemons": f"{number(daemons_cpu_seconds(lab) - used_seconds)} s",
            f"{count} services: until the verdict": f"{number(time.monotonic() - begun)} s",
        }


def main() -> None:
    columns: dict[str, dict[str, str]] = {name: {} for name in versions()}
    for count in list(map(int, sys.argv[1:])) or COUNTS:
        for name, programs in versions().items():
            columns[name] |= measure(programs, count)
    print_columns("one variable changes", columns)


if __name__ == "__main__":
    main()
