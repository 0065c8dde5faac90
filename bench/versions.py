"""The versions of Shoal that a benchmark compares: this checkout, and the one whose programs are in EARLIER_SHOAL."""

from __future__ import annotations

import contextlib
import os
import resource
import secrets
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from shoal.lab.lab import Lab

EARLIER = "earlier Shoal"


def versions() -> dict[str, Path]:
    """Return the folders that have `shoal`, `shoald` and their `python`, by the name of their column."""
    earlier = os.environ.get("EARLIER_SHOAL")
    return {"Shoal": Path(sys.executable).parent} | ({EARLIER: Path(earlier)} if earlier else {})


def children_cpu_seconds() -> float:
    """Return the CPU time of all programs that this process has waited for."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@contextlib.contextmanager
def lab_of(programs: Path, managers: int, workers: int) -> Iterator[Lab]:
    """Run a lab whose daemons are of one version."""
    # `start.py` also runs with a Python that has no Shoal, to measure the package
    from shoal.lab.lab import Lab

    name = f"bench{secrets.token_hex(2)}"
    try:
        sizes = (f"--managers={managers}", f"--workers={workers}")
        subprocess.run([programs / "shoal", "lab", "up", "--name", name, *sizes], check=True, stdout=subprocess.DEVNULL)
        yield Lab(name)
    finally:
        subprocess.run([programs / "shoal", "lab", "down", "--name", name], check=False, stdout=subprocess.DEVNULL)
