"""Measure the memory of an idle node: all processes of a new manager, before and with one task on an overlay network.

Run as root: python bench/memory.py. SHOALD_COMMAND names another `shoald` to measure, such as the Debian package's.
Resident memory counts shared libraries once for each process; proportional memory divides them among their users.
"""

from __future__ import annotations

import contextlib
import time
from pathlib import Path

from engines import Engine, shoal
from tables import print_table

SETTLE_SECONDS = 5.0


def report(engine: Engine, title: str) -> None:
    time.sleep(SETTLE_SECONDS)
    rows = {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            words = (process / "cmdline").read_text().split("\0")
            if str(engine.exec_root) in words:
                fields = dict(line.split()[:2] for line in (process / "smaps_rollup").read_text().splitlines())
                name = "shoald" if int(process.name) == engine.pid else words[words.index("-m") + 1]
                rows[name] = [int(fields[key]) / 1024 for key in ("Rss:", "Pss:", "Anonymous:")]
    rows["all"] = [sum(column) for column in zip(*rows.values(), strict=True)]
    cells = ([name, *(f"{size:.0f}" for size in sizes)] for name, sizes in rows.items())
    print_table([f"{title}, MB", "resident", "proportional", "anonymous"], cells)


def main() -> None:
    with shoal() as engine:
        report(engine, "a new manager")
        engine.call("POST", "/networks/create", {"Name": "net", "Driver": "overlay"})
        container = {"Image": "busybox:latest", "Command": ["sleep", "1000"], "StopSignal": "KILL"}
        task = {"ContainerSpec": container, "Networks": [{"Target": "net"}]}
        engine.call("POST", "/services/create", {"Name": "one", "TaskTemplate": task})
        report(engine, "with one task")


if __name__ == "__main__":
    main()
