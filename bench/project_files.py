"""Measure what a project's writable folder with many files costs: the first fill, a changed file, and other starts.

Run as root: python bench/project_files.py [--files 50000] [--rounds 3] [--earlier-files N]; see versions.py.
The times are the node's: the files are sent beforehand, and the service gets their label.

A first fill lasts from the creation of the service until its task runs. During one more, other containers are
started one after the other. A service is away from the end of one container until the start of the next. The earlier
version gets one round, since Shoal 0.6 flushes each file.
"""

from __future__ import annotations

import argparse
import io
import json
import os
import subprocess
import tarfile
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from typing import Any

from engines import Engine, shoal
from tables import print_columns, spread
from versions import EARLIER, versions

FILES_PER_FOLDER, FILE_BYTES = 200, 2000
POLL_SECONDS, PAUSE_SECONDS = 0.05, 0.25
IDLE_STARTS = 5
MAX_WAIT_SECONDS = 900
Figures = dict[str, list[float]]


def write_archive(path: Path, count: int, release: int) -> None:
    """Only the first file differs between releases."""
    with tarfile.open(path, "w", format=tarfile.GNU_FORMAT) as archive:
        for number in range(count):
            entry = tarfile.TarInfo(f"files/{number // FILES_PER_FOLDER}/{number}.php")
            entry.size = FILE_BYTES
            archive.addfile(entry, io.BytesIO(f"{number or -release}".encode().ljust(FILE_BYTES)))


def unpack(archive: Path, folder: Path) -> float:
    folder.mkdir(parents=True, exist_ok=True)
    os.sync()
    begun = time.monotonic()
    subprocess.run(["tar", "--warning=no-timestamp", "--strip-components=1", "-xf", archive, "-C", folder], check=True)
    os.sync()
    return time.monotonic() - begun


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + MAX_WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError("the task doesn't start")
        time.sleep(POLL_SECONDS)


def start_seconds(engine: Engine) -> float:
    """Return how long it takes to create and start a container that has no project."""
    begun = time.monotonic()
    body = {"Image": "busybox", "Cmd": ["true"], "HostConfig": {"NetworkMode": "none", "AutoRemove": True}}
    container = engine.call("POST", "/containers/create", body)["Id"]
    engine.call("POST", f"/containers/{container}/start")
    return time.monotonic() - begun


class Site:
    """A service that mounts a project's folder."""

    def __init__(self, engine: Engine, folder: Path, images: list[str]) -> None:
        self._engine, self._folder, self._images = engine, folder, images
        self._id = ""
        self.release = self.variable = 0

    def _spec(self) -> dict[str, Any]:
        files = {"Name": "app", "Content": str(self.release), "Image": self._images[self.release]}
        mount = {"Type": "bind", "Source": str(self._folder), "Target": "/app"}
        container = {
            "Image": "busybox",
            "Args": ["sleep", "9999"],
            "StopSignal": "SIGKILL",
            "Env": [f"VARIABLE={self.variable}"],
            "Labels": {"io.shoal.files:/app": json.dumps(files)},
            "Mounts": [mount | {"BindOptions": {"CreateMountpoint": True}}],
        }
        update = {"Order": "stop-first", "Monitor": 1}
        return {"Name": self._folder.name, "TaskTemplate": {"ContainerSpec": container}, "UpdateConfig": update}

    def create(self) -> None:
        self._id = self._engine.call("POST", "/services/create", self._spec())["ID"]

    def container(self) -> str:
        """Return the id of the container that runs, or nothing."""
        statuses = (task["Status"] for task in self._engine.tasks(self._id))
        return next((each["ContainerStatus"]["ContainerID"] for each in statuses if each["State"] == "running"), "")

    def seconds_away(self) -> float:
        """Update the service to its release and variable."""
        old = self.container()
        version = self._engine.call("GET", f"/services/{self._id}")["Version"]["Index"]
        os.sync()
        self._engine.call("POST", f"/services/{self._id}/update?version={version}", self._spec())
        wait_until(lambda: self.container() not in ("", old))
        if (self._folder / "0/0.php").read_text().strip() != str(-self.release):
            raise RuntimeError(f"{self._engine.name}: the folder has another release")
        return (self._moment(self.container(), "StartedAt") - self._moment(old, "FinishedAt")).total_seconds()

    def _moment(self, container: str, name: str) -> datetime:
        return datetime.fromisoformat(self._engine.call("GET", f"/containers/{container}/json")["State"][name])


def send(engine: Engine, archive: Path) -> str:
    """Return the reference of an image with these files."""
    path = f"/shoal/build/files?t=files-{archive.stem}"
    return str(engine.call("POST", path, archive.read_bytes(), "application/x-tar")["Image"])


def fill_seconds(site: Site) -> float:
    os.sync()
    begun = time.monotonic()
    site.create()
    wait_until(site.container)
    return time.monotonic() - begun


def starts_during_fill(engine: Engine, site: Site) -> list[float]:
    is_over = threading.Event()

    def start_others() -> list[float]:
        own, starts = Engine(engine.name, engine.path), []
        while not is_over.wait(PAUSE_SECONDS):
            starts.append(start_seconds(own))
        return starts

    with ThreadPoolExecutor(1) as thread:
        others = thread.submit(start_others)
        try:
            fill_seconds(site)
        finally:
            is_over.set()
        return others.result()


def measure(engine: Engine, archives: list[Path], folder: Path, rounds: int) -> Figures:
    figures: Figures = defaultdict(list)
    images = [send(engine, archive) for archive in archives]
    figures["another container's start, on the idle node"] = [start_seconds(engine) for _ in range(IDLE_STARTS)]
    for number in range(rounds):
        figures["`tar x` and `sync`"].append(unpack(archives[0], folder / f"tar{number}"))
        site = Site(engine, folder / f"site{number}", images)
        figures["first fill"].append(fill_seconds(site))
        site.variable += 1
        figures["away for a changed variable"].append(site.seconds_away())
        site.release += 1
        figures["away for one changed file"].append(site.seconds_away())
    # a fill of its own, since tar has no such company either
    other_site = Site(engine, folder / "other", images)
    figures["another container's start, during a first fill"] = starts_during_fill(engine, other_site)
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--files", type=int, default=50_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--earlier-files", type=int, help="fewer for the earlier version, which may take minutes")
    given = parser.parse_args()
    columns = {}
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as scratch:
        for number, (name, programs) in enumerate(versions().items()):
            count, rounds = (given.earlier_files or given.files, 1) if name == EARLIER else (given.files, given.rounds)
            archives = [Path(scratch, f"{release}.tar") for release in range(2)]
            for release, archive in enumerate(archives):
                write_archive(archive, count, release)
            with shoal(name=name, program=str(programs / "shoald")) as engine:
                figures = measure(engine, archives, Path(scratch, str(number)), rounds)
            columns[f"{name}, {count:,} files"] = {
                row: spread(values, "s") for row, values in figures.items() if values
            }
        print_columns("a project's folder", columns)


if __name__ == "__main__":
    main()
