"""Starts the programs of a run: the checks, and pytest."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.sim.hash_seed import HASH_SEED

CORES = len(os.sched_getaffinity(0))
# one more than cores, since some tests without daemons wait for timeouts or for git
OTHER_PROCESSES = CORES + 1
NO_TESTS = 5
FOLDERS = ("src", "tests", "docs", "examples", "bench")
QUICK_CHECKS = {"format": ("ruff", "format", "--check", *FOLDERS), "lint": ("ruff", "check", *FOLDERS)}
SLOW_CHECKS = {"types": ("mypy",), "layers": ("lint-imports",), "documentation": ("scripts/docs", "{scratch}")}


def branch_check(records: Path) -> dict[str, tuple[str, ...]]:
    return {"branches": ("python", "-m", "tests.suite.branches", str(records))}


def failed_checks(checks: dict[str, tuple[str, ...]]) -> list[str]:
    """Print a check's output only if it fails."""
    failed = []
    for name, words in checks.items():
        with tempfile.TemporaryDirectory() as scratch:
            command = ["nice", "-n19", *(word.format(scratch=scratch) for word in words)]
            done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        print(f"{done.stdout}\n{name}: failed" if done.returncode else f"{name}: good", flush=True)
        if done.returncode:
            failed.append(name)
    return failed


def run_pytest(
    modules: list[str],
    processes: int,
    arguments: list[str],
    is_live: bool = True,
    variables: dict[str, str] | None = None,
) -> int:
    """Return pytest's exit code. Unless `is_live`, its output is held back until it ends."""
    if not modules:
        return NO_TESTS
    # A module stays on one process, so that its tests can share a lab.
    spread = ["-n", str(processes), "--dist", "loadfile", "--no-loadscope-reorder"]
    environment = os.environ | {"PYTHONHASHSEED": HASH_SEED, "SHOAL_TEST_MODULES": " ".join(modules)}
    environment |= variables or {}
    output = {} if is_live else {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    # In their usual folder, two runs that end together both remove the files of earlier runs, and one fails at that.
    scratch = Path(tempfile.mkdtemp(prefix="shoal-pytest-"))
    command = ["pytest", *spread, f"--basetemp={scratch}", *arguments]
    done = subprocess.run(command, env=environment, text=True, check=False, **output)
    if not is_live:
        print(f"\nBeside the real tests:\n{done.stdout}", flush=True)
    if has_failed(done.returncode):
        print(f"The tests' temporary files are in {scratch}", flush=True)
    else:
        shutil.rmtree(scratch, ignore_errors=True)
    return done.returncode


def has_failed(pytest_code: int) -> bool:
    return pytest_code not in (0, NO_TESTS)


def variables_for_haproxy() -> dict[str, str]:
    """Return the variables with which tests find Debian 13's HAProxy."""
    unpacked = subprocess.run(["scripts/unpack-haproxy"], stdout=subprocess.PIPE, text=True, check=True)
    return {"PATH": f"{unpacked.stdout.strip()}:{os.environ['PATH']}"}
