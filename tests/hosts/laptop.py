"""The user's machine, from which `shoal fleet` and `shoal migrate` reach machines by their names."""

from __future__ import annotations

import contextlib
import itertools
import json
import shlex
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.hosts.machine import Machine, wait_for
from tests.system.daemon import REPOSITORY
from tests.system.fleet.laptop import Laptop
from tests.system.releases import extract

WRITE_PERIOD_SECONDS = 3.0
# asks for as long as /run/asking exists, and repeats no request
ASK = r"""
import json, os, sys, time, urllib.request
sent, failures = 0, []
while os.path.exists("/run/asking"):
    for url in sys.argv[1:]:
        sent += 1
        try:
            urllib.request.urlopen(url, timeout=120).read()
        except OSError as error:
            failures.append(f"{time.strftime('%X')} {url}: {error}")
    time.sleep(0.3)
print(json.dumps({"sent": sent, "failures": failures}))
"""


def laptop_for(directory: Path, *machines: Machine) -> Laptop:
    entries = (
        f"Host {machine._name}\nHostName 127.0.0.1\nPort {machine._forwards[22]}\nIdentityFile {machine._image.key}\n"
        for machine in machines
    )
    return Laptop(directory, "".join(entries))


def package_of(revision: str, directory: Path) -> Path:
    """Build the package of an earlier release, with the libraries that this checkout has downloaded."""
    directory.mkdir()
    extract(revision, directory)
    (directory / ".cache").symlink_to(REPOSITORY / ".cache")
    command = [sys.executable, str(directory / "packaging" / "build_package.py")]
    environment = ["env", f"PYTHONPATH={directory / 'src'}", "SOURCE_DATE_EPOCH=1700000000"]
    return Path(subprocess.run([*environment, *command], capture_output=True, text=True, check=True).stdout.strip())


def begin_asking(machine: Machine, *urls: str) -> None:
    command = shlex.join(["python3", "-c", ASK, *urls])
    machine.run(f"touch /run/asking; rm -f /run/asked; setsid {command} >/run/asked 2>&1 </dev/null &")


def end_asking(machine: Machine) -> dict:
    machine.run("rm /run/asking")
    return dict(json.loads(machine.wait_for("grep sent /run/asked", "the last request has ended")))


@contextlib.contextmanager
def writing(machine: Machine, port: int, method: str, path: str) -> Iterator[list[int]]:
    """Send numbers to a published port from outside, before, during and after the block; yield the acknowledged."""
    acknowledged: list[int] = []
    ended = threading.Event()

    def write() -> None:
        for number in itertools.count(1):
            if machine.answer_from_outside(port, path.format(number), method):
                acknowledged.append(number)
            if ended.wait(WRITE_PERIOD_SECONDS):
                return

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            wait_for_writes(acknowledged)
            yield acknowledged
            wait_for_writes(acknowledged)
        finally:
            ended.set()
            writer.result()
    print(f"{len(acknowledged)} of {acknowledged[-1]} writes were acknowledged")


def wait_for_writes(acknowledged: list[int]) -> None:
    """Wait for two more: the first may have been on its way."""
    wanted = len(acknowledged) + 2
    wait_for(lambda: "yes" if len(acknowledged) >= wanted else "", "writes are acknowledged", 600)
