"""Measure how long it takes to start and remove services of 10, 50 and 100 replicas.

Run: python bench/start.py [--overlay] [--runtime NAME] [--bare PROGRAM] [--rounds N] [replicas…]

`--overlay`: on an overlay network, with a virtual IP. `--runtime runc`: the runtime that Shoal uses instead of its
default. `--bare runc`: also start the same containers with this runtime alone, as many at once as Shoal does; may be
repeated. With DOCKER_PEER_SOCKET set to the socket of a real Docker Swarm (with busybox:latest loaded), measure that as
well. All take turns in the same run.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from engines import Engine, engines
from tables import print_table, ratio, spread

ROUNDS = 3
POLL_SECONDS = 0.05
# how late the end may be noticed, as a part of the time until then
LATENESS = 0.05
LIMIT_SECONDS = 600.0
STARTS_PER_CPU = 2


def service(name: str, replicas: int, networks: list[str]) -> dict[str, object]:
    return {
        "Name": name,
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox:latest", "Command": ["sleep", "100000"], "StopGracePeriod": 1_000_000},
            "RestartPolicy": {"Delay": 100_000_000},
            "Networks": [{"Target": network} for network in networks],
        },
        "Mode": {"Replicated": {"Replicas": replicas}},
    }


def wait_until(look: Callable[[], bool]) -> None:
    """Poll until a condition holds, less and less often, because polling slows down what is measured."""
    begun = time.monotonic()
    while not look():
        elapsed = time.monotonic() - begun
        if elapsed > LIMIT_SECONDS:
            raise RuntimeError(f"not finished within {LIMIT_SECONDS} s")
        time.sleep(max(POLL_SECONDS, LATENESS * elapsed))


def machine_cpu_seconds() -> float:
    """Return the processor time of everything on this machine, the kernel's threads included."""
    user, nice, system, _, _, interrupts, soft_interrupts = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + interrupts + soft_interrupts) / os.sysconf("SC_CLK_TCK")


def measure(engine: Engine, replicas: int, round_: int, networks: list[str]) -> tuple[float, float, float]:
    """Return the seconds until all run, the machine's CPU time for that, and the seconds until all are removed."""
    begun, used_before = time.monotonic(), machine_cpu_seconds()
    id_ = engine.call("POST", "/services/create", service(f"bench-{replicas}-{round_}", replicas, networks))["ID"]

    def run() -> bool:
        return engine.call("GET", "/services?status=true")[0]["ServiceStatus"]["RunningTasks"] == replicas

    wait_until(run)
    started, used = time.monotonic() - begun, machine_cpu_seconds() - used_before
    begun = time.monotonic()
    engine.call("DELETE", f"/services/{id_}")
    wait_until(lambda: not engine.containers())
    return started, used, time.monotonic() - begun


class Bare:
    """Containers of a runtime without an engine, with the spec of a container of Shoal."""

    def __init__(self, program: str, spec: dict[str, Any], folder: Path) -> None:
        self.name = f"{Path(program).name} alone"
        self._spec = spec
        self._folder = folder
        self._command = [program, "--root", str(folder / "state")]

    def _make(self, name: str) -> None:
        bundle = self._folder / name
        bundle.mkdir()
        linux = self._spec["linux"]
        # new network namespaces: those of Shoal's containers are gone
        namespaces = [{"type": each["type"]} for each in linux["namespaces"]]
        linux = {**linux, "namespaces": namespaces, "cgroupsPath": f"/{self._folder.name}-{name}"}
        (bundle / "config.json").write_text(json.dumps({**self._spec, "linux": linux}))

    def _call(self, *words: str) -> None:
        null = subprocess.DEVNULL
        # not a pipe: a container keeps its standard error open as long as it runs
        with (self._folder / "errors").open("ab") as errors:
            done = subprocess.run([*self._command, *words], check=False, stdin=null, stdout=null, stderr=errors)
        if done.returncode:
            raise RuntimeError(f"{self.name} {words[0]}: {(self._folder / 'errors').read_text()}")

    def measure(self, replicas: int) -> tuple[float, float, float]:
        """Return the same as the function `measure`."""
        names = [f"bare{number}" for number in range(replicas)]
        for name in names:
            self._make(name)
        with ThreadPoolExecutor(STARTS_PER_CPU * (os.cpu_count() or 1)) as pool:
            begun, used_before = time.monotonic(), machine_cpu_seconds()
            list(
                pool.map(lambda name: self._call("run", "--detach", "--bundle", str(self._folder / name), name), names)
            )
            started, used = time.monotonic() - begun, machine_cpu_seconds() - used_before
            begun = time.monotonic()
            list(pool.map(lambda name: self._call("delete", "--force", name), names))
            removed = time.monotonic() - begun
        for name in names:
            shutil.rmtree(self._folder / name)
        return started, used, removed


def spec_of_shoal(engine: Engine, folder: Path) -> dict[str, Any]:
    """Return the OCI spec of a container of Shoal, with a root filesystem in `folder`."""
    id_ = engine.call("POST", "/services/create", service("bench-spec", 1, []))["ID"]
    wait_until(lambda: any(task["Status"]["State"] == "running" for task in engine.tasks(id_)))
    (container,) = engine.call("GET", "/containers/json")
    bundle = engine.exec_root / "bundles" / container["Id"]
    spec: dict[str, Any] = json.loads((bundle / "config.json").read_text())
    files = engine.call("GET", f"/containers/{container['Id']}/export")
    # the tarfile of Debian 12 has no filters, and later ones need one for absolute links
    (folder / "rootfs").mkdir()
    subprocess.run(["tar", "-x", "-C", folder / "rootfs"], input=files, check=True)
    spec["root"]["path"] = str(folder / "rootfs")
    for mount in spec["mounts"]:
        if mount["type"] == "bind":
            # the original is gone with its container
            mount["source"] = shutil.copy(mount["source"], folder)
    engine.call("DELETE", f"/services/{id_}")
    wait_until(lambda: not engine.containers())
    return spec


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--overlay", action="store_true")
    parser.add_argument("--runtime")
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--bare", action="append", default=[])
    parser.add_argument("replicas", type=int, nargs="*", default=[10, 50, 100])
    asked = parser.parse_args()
    networks = ["bench"] if asked.overlay else []
    flags = ("--default-runtime", asked.runtime) if asked.runtime else ()
    with engines(*flags) as found, tempfile.TemporaryDirectory(prefix="shoal-bare-", dir="/dev/shm") as name:
        for engine in found if networks else ():
            engine.call("POST", "/networks/create", {"Name": networks[0], "Driver": "overlay"})
        spec = spec_of_shoal(found[0], Path(name)) if asked.bare else {}
        bare = [Bare(program, spec, Path(name)) for program in asked.bare]
        rows = []
        for replicas in asked.replicas:
            results: dict[str, list[tuple[float, ...]]] = {each.name: [] for each in (*found, *bare)}
            for round_ in range(asked.rounds):
                for engine in found:
                    results[engine.name].append(measure(engine, replicas, round_, networks))
                for runtime in bare:
                    results[runtime.name].append(runtime.measure(replicas))
            for column, what in enumerate(("running", "running, CPU time", "removed")):
                values = [[each[column] for each in rounds] for rounds in results.values()]
                cells = [*(spread(each, "s") for each in values), *(ratio(values[0], each) for each in values[1:])]
                rows.append([f"{replicas:,} {what}", *cells])
        print_table(["replicas", *results, *(f"Shoal to {name}" for name in list(results)[1:])], rows)
        for engine in found:
            if engine.pid:
                print(f"{engine.name}: {engine.memory_mb():.0f} MB resident after this")


if __name__ == "__main__":
    main()
