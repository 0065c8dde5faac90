"""Real Docker Engines for the benchmarks of builds: those to compare with, and a BuildKit for Shoal."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from engines import Engine

PEER_SOCKETS = Path("/var/tmp/docker-peer/sock")
# what `{"features": {"containerd-snapshotter": true}}` does, for a dockerd whose settings are somebody else's
CONTAINERD_STORE = {"TEST_INTEGRATION_USE_SNAPSHOTTER": "1", "DOCKER_DRIVER": "overlayfs"}
WAYS = {"without buildx": "0", "with buildx": "1"}
COMMAND_SECONDS = 300.0


class Hosts(NamedTuple):
    """Docker Engines that are in no swarm, and the flags with which a shoald finds its BuildKit."""

    engines: list[Engine]
    flags: tuple[str, ...]


@contextlib.contextmanager
def _without_network(program: str) -> Iterator[None]:
    """Have the `buildkitd` that a shoald finds on the PATH run in a network namespace without a way out."""
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as folder:
        wrapper = Path(folder) / "buildkitd"
        inside = f"""sh -c 'ip link set lo up && exec "$@"' - {shlex.quote(program)} "$@\""""
        wrapper.write_text(f"#!/bin/sh\nexec unshare --net {inside}\n")
        wrapper.chmod(0o755)
        with mock.patch.dict(os.environ, PATH=f"{folder}:{os.environ['PATH']}"):
            yield


@contextlib.contextmanager
def docker_hosts(count: int) -> Iterator[Hosts]:
    """Run engines through the script in DOCKER_PEER; without a `buildkitd` on the PATH, one more to build for Shoal."""
    script = os.environ.get("DOCKER_PEER")
    if not script:
        raise SystemExit("name a script that manages Docker hosts in DOCKER_PEER: see bench/README.md")

    def run(*words: str, variables: Mapping[str, str] = {}) -> None:
        environment = {**os.environ, **variables}
        subprocess.run(["bash", script, *words], env=environment, check=True, timeout=COMMAND_SECONDS)

    program = shutil.which("buildkitd")
    engines = [Engine("Docker", f"{PEER_SOCKETS}/p{k}.sock") for k in range(1, count + 1)]
    try:
        run("daemons", str(count if program else count + 1))
        if program:
            print("Shoal builds with", subprocess.check_output([program, "--version"], text=True).strip())
            with _without_network(program):
                yield Hosts(engines, ())
        else:
            print("Shoal builds with the BuildKit of a Docker Engine, which is much slower than a buildkitd")
            run("kill", str(count + 1))
            run("start", str(count + 1), variables=CONTAINERD_STORE)
            yield Hosts(engines, ("--buildkit-host", f"unix://{PEER_SOCKETS}/p{count + 1}.sock"))
    finally:
        run("down")


def docker(engine: Engine, *words: str, way: str = "with buildx") -> float:
    """Run the docker command; return the seconds that it took."""
    environment = os.environ | {"DOCKER_HOST": f"unix://{engine.path}", "DOCKER_BUILDKIT": WAYS[way]}
    begun = time.monotonic()
    done = subprocess.run(
        ["docker", *words], env=environment, capture_output=True, text=True, check=False, timeout=COMMAND_SECONDS
    )
    if done.returncode:
        raise RuntimeError(f"{engine.name}: docker {' '.join(words)}: {done.stderr[-2000:]}")
    return time.monotonic() - begun


def require_buildx() -> None:
    if subprocess.run(["docker", "buildx", "version"], capture_output=True, check=False).returncode:
        raise SystemExit("the docker command lacks buildx: put it into cli-plugins in the folder DOCKER_CONFIG")
