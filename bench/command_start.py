"""Measure how long a short command takes, compared with the docker command and the same daemon.

Run: python bench/command_start.py [runs]. The total time includes the daemon's answer; user and system time are the
command's own. SHOAL_COMMAND names another `shoal` to measure, such as the one of the Debian package, whose Python is
the distribution's.
"""

from __future__ import annotations

import os
import resource
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path

from engines import shoal
from tables import print_table

COMMANDS = (("--help",), ("version",), ("service", "ls"), ("node", "ls"))


def run_once(command: list[str], environment: dict[str, str]) -> tuple[float, float]:
    """Return total time and the command's own CPU time, in milliseconds."""
    before, begun = resource.getrusage(resource.RUSAGE_CHILDREN), time.monotonic()
    subprocess.run(command, env=environment, check=True, stdout=subprocess.DEVNULL)
    wall, after = time.monotonic() - begun, resource.getrusage(resource.RUSAGE_CHILDREN)
    own = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    return wall * 1000, own * 1000


def main() -> None:
    runs = int(sys.argv[1]) if len(sys.argv) > 1 else 20
    programs = [os.environ.get("SHOAL_COMMAND") or str(Path(sys.executable).with_name("shoal"))]
    docker = shutil.which("docker")
    if docker is not None:
        programs.append(docker)
    rows = []
    with shoal() as engine:
        environment = os.environ | {"DOCKER_HOST": f"unix://{engine.path}"}
        for words in COMMANDS:
            rows.append([f"`{' '.join(words)}`"])
            for program in programs:
                # the first run reads the program and its modules from disk
                results = [run_once([program, *words], environment) for _ in range(runs + 1)][1:]
                rows[-1].append(" / ".join(f"{statistics.median(x):.0f} ms" for x in zip(*results, strict=True)))
    print_table(["duration / its own CPU time", *(f"`{Path(program).name}`" for program in programs)], rows)


if __name__ == "__main__":
    main()
