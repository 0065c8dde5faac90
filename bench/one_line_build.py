"""Measure `shoal stack build` after one changed line, and of an unchanged project, beside BuildKit alone.

Run as root: python bench/one_line_build.py [--rounds 5]. Needs `buildkitd` and `buildctl`; see also versions.py.

The project is that of `edit_loop.py`. Shoal gets a fresh checkout each time, in which every file has a new time. For
`buildctl`, only the changed file is new. It stores its image without compression, and doesn't unpack it.
"""

from __future__ import annotations

import argparse
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from changed_layer import wait_until
from edit_loop import DOCKERFILE, Figures, cells_of, check_out, write_project
from tables import print_columns
from versions import lab_of, versions

FIRST, CHANGED = "the first build, s", "one changed line, s"


def seconds_of(folder: Path, *command: object) -> float:
    begun = time.monotonic()
    subprocess.run(list(map(str, command)), cwd=folder, check=True, capture_output=True)
    return time.monotonic() - begun


def with_shoal(programs: Path, folder: Path, rounds: int) -> Iterator[Figures]:
    with lab_of(programs, 2, 0) as lab:

        def build(manager: str, version: str) -> float:
            check_out(folder, version, {"build": "."})
            return seconds_of(folder, programs / "shoal", "-H", lab.node(manager).host, "stack", "build", "shop")

        yield {FIRST: build("m1", "first")}
        yield from ({CHANGED: build("m1", str(number))} for number in range(rounds))
        last = str(rounds - 1)
        yield from ({"unchanged, s": build("m1", last)} for _ in range(rounds))
        yield {"unchanged, first time on another manager, s": build("m2", last)}
        yield from ({"unchanged, again on that manager, s": build("m2", last)} for _ in range(rounds))


def with_buildctl(folder: Path, rounds: int) -> Iterator[Figures]:
    address = f"unix://{folder.parent}/buildkit.sock"
    (folder / "Dockerfile").write_text(DOCKERFILE.replace("busybox", "scratch"))
    daemon = ["unshare", "--net", "buildkitd", f"--root={folder.parent}/buildkit", f"--addr={address}"]
    command = ["buildctl", f"--addr={address}", "build", "--frontend=dockerfile.v0", "--local=context=."]
    command += ["--local=dockerfile=.", "--output=type=image,name=shop,compression=uncompressed,unpack=false"]
    with subprocess.Popen(daemon, stderr=subprocess.DEVNULL) as buildkit:
        try:
            wait_until((folder.parent / "buildkit.sock").exists, "BuildKit listens", 0.1)
            yield {FIRST: seconds_of(folder, *command)}
            for number in range(rounds):
                (folder / "version").write_text(f"alone {number}")
                subprocess.run(["sync"], check=True)
                yield {CHANGED: seconds_of(folder, *command)}
        finally:
            buildkit.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    rounds, columns = parser.parse_args().rounds, {}
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as scratch:
        write_project(folder := Path(scratch) / "shop")
        for name, programs in versions().items():
            columns[name] = cells_of(with_shoal(programs, folder, rounds))
        columns["buildctl"] = cells_of(with_buildctl(folder, rounds))
    print_columns("shoal stack build", columns)


if __name__ == "__main__":
    main()
