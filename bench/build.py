"""Measure `docker build` beside Docker: a Dockerfile of ten lines with and without the cache, and a large context.

Run as root: python bench/build.py [--rounds 5] [--large 300] [--large-rounds 3], with DOCKER_PEER set to a script as in
bench/README.md. Needs the docker command with buildx. Shoal uses the `buildkitd` on the PATH, or else the BuildKit
of a second Docker Engine. The large context is one file of random bytes, which is new in each round.
"""

from __future__ import annotations

import argparse
import os
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from build_hosts import WAYS, docker, docker_hosts, require_buildx
from engines import Engine, shoal
from tables import print_table, ratio, spread

DOCKERFILE = """FROM busybox
ENV ROUND={round}
WORKDIR /app
COPY hello.txt .
RUN cat hello.txt > copy.txt
RUN mkdir /data
LABEL kind=bench
ENV B=2
EXPOSE 80
CMD ["cat", "copy.txt", "{last}"]
"""

# by row and engine
Seconds = dict[str, dict[str, list[float]]]


def measure_steps(found: list[Engine], way: str, rounds: int, folder: Path, seconds: Seconds) -> None:
    (folder / "hello.txt").write_text("hello\n")
    for number in range(rounds + 1):
        # taking turns, so that other work on the machine affects both alike
        for engine in found:
            unique = time.time_ns()
            for row, last in (("all ten steps", "a"), ("from the cache", ""), ("only the last step is new", "b")):
                if last:
                    (folder / "Dockerfile").write_text(DOCKERFILE.format(round=unique, last=last))
                # the hosts have no way out, and a bridge would only add the same time to both sides
                taken = docker(engine, "build", "--network", "none", "-t", "bench", str(folder), way=way)
                if number:  # the first round starts the builder
                    seconds[f"{row}, {way}"][engine.name].append(taken)


def measure_large(found: list[Engine], way: str, rounds: int, megabytes: int, folder: Path, seconds: Seconds) -> None:
    (folder / "Dockerfile").write_text("FROM busybox\nCOPY large .\n")
    (folder / "large").write_bytes(os.urandom(megabytes << 20))
    for _ in range(rounds):
        with (folder / "large").open("r+b") as file:
            file.write(os.urandom(16))
        for engine in found:
            # neither side pays for writing what the other has left in memory
            os.sync()
            taken = docker(engine, "build", "-t", "large", str(folder), way=way)
            seconds[f"a context of {megabytes} MB, {way}"][engine.name].append(taken)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--large", type=int, default=300, metavar="MB", help="size of the large context")
    parser.add_argument("--large-rounds", type=int, default=3)
    given = parser.parse_args()
    require_buildx()
    seconds: Seconds = defaultdict(lambda: defaultdict(list))
    with docker_hosts(1) as hosts, shoal(*hosts.flags) as ours:
        found = [ours, *hosts.engines]
        for way in WAYS:
            with tempfile.TemporaryDirectory(prefix="shoal-bench-") as folder:
                measure_steps(found, way, given.rounds, Path(folder), seconds)
        for way in WAYS:
            with tempfile.TemporaryDirectory(prefix="shoal-bench-") as folder:
                measure_large(found, way, given.large_rounds, given.large, Path(folder), seconds)
    print_table(
        ("`docker build`", "Shoal", "Docker", "ratio"),
        (
            (row, spread(each["Shoal"], "s"), spread(each["Docker"], "s"), ratio(each["Shoal"], each["Docker"]))
            for row, each in seconds.items()
        ),
    )


if __name__ == "__main__":
    main()
