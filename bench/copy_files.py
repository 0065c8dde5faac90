"""Measure fetching a folder of small files from a container, with each side's own `cp`.

Run as root: python bench/copy_files.py [FILES...]; see versions.py. With DOCKER_PEER_SOCKET, it measures Docker too.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from engines import Engine, shoal
from tables import print_columns, spread
from versions import versions

COUNTS, RUNS, FILES_PER_FOLDER = (5000, 50_000), 3, 100
WRITER = """for d in $(seq %d); do mkdir -p /files/$d; for f in $(seq %d); do echo $d $f >/files/$d/$f; done; done"""


def seconds_to_copy(engine: Engine, program: str, count: int) -> list[float]:
    script = WRITER % (count // FILES_PER_FOLDER, FILES_PER_FOLDER)
    container = {"Image": "busybox:latest", "Cmd": ["sh", "-c", script], "HostConfig": {"NetworkMode": "none"}}
    engine.call("POST", "/containers/create?name=files", container)
    engine.call("POST", "/containers/files/start")
    engine.call("POST", "/containers/files/wait")
    times = []
    # the copies stay until the end, since ext4 is slow to create files where it has just deleted some
    with tempfile.TemporaryDirectory() as scratch:
        for run in range(RUNS):
            target = Path(scratch, str(run))
            os.sync()
            begun = time.monotonic()
            subprocess.run([program, "-H", f"unix://{engine.path}", "cp", "files:/files", target], check=True)
            times.append(time.monotonic() - begun)
            if len(list(target.glob("*/*"))) != count:
                raise RuntimeError(f"{program} hasn't copied {count} files")
    engine.call("DELETE", "/containers/files")
    return times


def measure(engine: Engine, program: str, counts: list[int]) -> dict[str, str]:
    return {f"{count:,} files": spread(seconds_to_copy(engine, program, count), "s") for count in counts}


def main() -> None:
    counts, columns = list(map(int, sys.argv[1:])) or list(COUNTS), {}
    for name, programs in versions().items():
        with shoal(name=name, program=str(programs / "shoald")) as engine:
            columns[name] = measure(engine, str(programs / "shoal"), counts)
    if peer := os.environ.get("DOCKER_PEER_SOCKET"):
        columns["Docker"] = measure(Engine("Docker", peer), "docker", counts)
    print_columns("`cp` from a container", columns)


if __name__ == "__main__":
    main()
