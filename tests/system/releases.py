"""Earlier releases, taken from the repository's history, and how a lab's node is upgraded from one."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from shoal.model.base import replace
from tests.system.daemon import REPOSITORY
from tests.system.lab import nodes

PREVIOUS = "19794036"


def extract(revision: str, folder: Path, *paths: str) -> None:
    """Extract files of a revision, or skip the test in a clone without it."""
    done = subprocess.run(["git", "-C", REPOSITORY, "archive", revision, *paths], capture_output=True, check=False)
    if done.returncode:
        pytest.skip(f"the repository's history does not reach back to {revision}")
    subprocess.run(["tar", "-x", "-C", folder], input=done.stdout, check=True)


def source_of(revision: str, folder: Path) -> Path:
    """Copy a release's source with its bytecode, which each of its daemons would otherwise take seconds to compile."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "shoal-test-releases"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (compiled := cache / f"{revision}-{sys.implementation.cache_tag}").exists():
            with tempfile.TemporaryDirectory(dir=cache) as draft:
                extract(revision, Path(draft), "src")
                subprocess.run([sys.executable, "-m", "compileall", "-q", draft], check=True)
                Path(draft, "src").rename(compiled)
    return Path(shutil.copytree(compiled, folder / "src", symlinks=True))


def shoal_of(source: Path, node: LabNode, *arguments: str) -> str:
    """Run the command of an earlier release on a node."""
    return node.execute("env", f"PYTHONPATH={source}", sys.executable, "-m", "shoal.cli.main", *arguments).stdout


def upgrade(lab: Lab, node: LabNode) -> None:
    """Restart a node with the current source. Other nodes keep their release when they restart."""
    before = lab._file.read().environment
    lab._file.change(lambda state: replace(state, environment={**before, "PYTHONPATH": str(REPOSITORY / "src")}))
    try:
        node.restart()
    finally:
        lab._file.change(lambda state: replace(state, environment=before))


def all_are_well(manager: LabNode) -> bool:
    return all(
        node["Status"]["State"] == "ready" and node.get("ManagerStatus", {}).get("Reachability") in (None, "reachable")
        for node in nodes(manager).values()
    )
