"""Runs the checks and tests, after installing what they need. Further arguments go to pytest.

Without a flag: formatting, lint, types, layers, documentation, most unit tests, the simulated swarm, and a real test of
each feature. Tests marked `root` are left out for other users, and in a container without privileges.

With SHOAL_TEST_RESULTS=DIRECTORY, a run can finish in parts: it leaves out what has passed with the same source tree.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from shoal.lib.host_privileges import missing_privileges
from tests.sim.hash_seed import HASH_SEED
from tests.suite.changes import Dependencies, changed_files
from tests.suite.order import shard
from tests.suite.source_tree import REPOSITORY
from tests.suite.tiers import REAL_FOLDERS, is_quick, may_be_default

CORES = len(os.sched_getaffinity(0))
# real tests mostly wait; `admission.py` keeps their daemons from starving
REAL_PROCESSES = 2 * CORES
NO_TESTS = 5
FOLDERS = ("src", "tests", "docs", "examples", "bench")
QUICK_CHECKS = {"format": ("ruff", "format", "--check", *FOLDERS), "lint": ("ruff", "check", *FOLDERS)}
SLOW_CHECKS = {"types": ("mypy",), "layers": ("lint-imports",), "documentation": ("scripts/docs", "{scratch}")}
IN_CI = "feature or not (long or search or hosts)"


class Run(NamedTuple):
    """`needs`: the flag of scripts/setup. `folder`: has all its tests."""

    help: str
    marks: str
    needs: str = "--dev"
    folder: str = "tests/"
    has_slow_checks: bool = False


RUNS = {
    "default": Run("", "feature or quick", has_slow_checks=True),
    "quick": Run("formatting, lint, most unit tests and the simulated swarm; needs no root", "quick", "--quick"),
    "ci": Run("also conformance, faults, properties and simulations", IN_CI, has_slow_checks=True),
    "rest": Run("only what --ci adds", f"({IN_CI}) and not (feature or quick)"),
    "long": Run("--ci, the tests that take minutes, and --haproxy", "not (search or hosts)", "--long", "tests/", True),
    "search": Run(
        "only thousands of further seeds, and the whole checker of releases", "search", "--quick", "tests/sim/"
    ),
    "haproxy": Run("only the tests of routes, on Debian 13's HAProxy", "not hosts", "--long", "tests/system/routes/"),
    "hosts": Run("only virtual machines; SHOAL_TEST_ACCELERATOR=kvm is faster", "not quick", "--hosts", "tests/hosts/"),
}


def parse_arguments() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(
        "scripts/test", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False
    )
    choice = parser.add_mutually_exclusive_group()
    for name, run in RUNS.items():
        if run.help:
            choice.add_argument(f"--{name}", dest="run", action="store_const", const=name, help=run.help)
    parser.add_argument("--changed", action="store_true", help="only what your changes need, of --ci or another run")
    parser.add_argument("--since", default="", metavar="COMMIT", help="like --changed, instead of since origin/main")
    parser.add_argument("--shard", type=shard, default=(1, 1), metavar="2/4", help="the second of four equal parts")
    parser.add_argument("--list", action="store_true", help="print the modules to look for tests in, and run nothing")
    given, further = parser.parse_known_args()
    given.changed |= bool(given.since)
    # a test that is named runs, whichever tier of CI it belongs to
    given.run = given.run or ("ci" if further or given.changed else "default")
    return given, further


def modules_of(name: str, given: argparse.Namespace) -> list[str]:
    """Return where to look for tests, since each process takes seconds to collect all."""
    modules = {str(path) for path in Path(RUNS[name].folder).rglob("test_*.py")}
    if given.changed:
        modules &= Dependencies().needed_by(changed_files(given.since))
    return sorted(filter({"quick": is_quick, "default": may_be_default}.get(name), modules))


def passes_checks(checks: dict[str, tuple[str, ...]]) -> bool:
    """Print a check's output only if it fails."""
    failed = []
    for name, words in checks.items():
        with tempfile.TemporaryDirectory() as scratch:
            command = ["nice", "-n19", *(word.format(scratch=scratch) for word in words)]
            done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        print(f"{done.stdout}\n{name}: failed" if done.returncode else f"{name}: good", flush=True)
        if done.returncode:
            failed.append(name)
    return not failed


def run_pytest(modules: list[str], processes: int, arguments: list[str], is_live: bool = True) -> int:
    if not modules:
        return NO_TESTS
    # A module stays on one process, so that its tests can share a lab.
    spread = ["-n", str(processes), "--dist", "loadfile", "--no-loadscope-reorder"]
    environment = {**os.environ, "PYTHONHASHSEED": HASH_SEED, "SHOAL_TEST_MODULES": " ".join(modules)}
    output = {} if is_live else {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    done = subprocess.run(["pytest", *spread, *arguments], env=environment, text=True, check=False, **output)
    if not is_live:
        print(f"\nThe tests without daemons:\n{done.stdout}", flush=True)
    return done.returncode


def arguments_of(name: str, given: argparse.Namespace, has_root: bool) -> list[str]:
    marks = RUNS[name].marks
    arguments = ["-m", marks if has_root else f"({marks}) and not root", "--shard={}/{}".format(*given.shard)]
    if name != "haproxy":
        arguments.append("--record-durations")
    if name == "search":
        arguments += ["--dist", "load", "--maxschedchunk=1"]
    if results := os.environ.get("SHOAL_TEST_RESULTS"):
        # the same tests have passed with the other HAProxy
        arguments.append(f"--results={Path(results, 'haproxy') if name == 'haproxy' else results}")
    return arguments


def passes(name: str, given: argparse.Namespace, further: list[str], has_root: bool) -> bool:
    """Run the real tests beside all others, which compute while those wait."""
    modules, arguments = modules_of(name, given), [*arguments_of(name, given, has_root), *further]
    if name == "haproxy" and modules:
        unpacked = subprocess.run(["scripts/unpack-haproxy"], stdout=subprocess.PIPE, text=True, check=True)
        os.environ["PATH"] = f"{unpacked.stdout.strip()}:{os.environ['PATH']}"
    names_files = any(word.partition("::")[0].endswith(".py") or Path(word).is_dir() for word in further)
    real = [] if names_files else [each for each in modules if each.startswith(REAL_FOLDERS)]
    others = [each for each in modules if each not in real]
    with ThreadPoolExecutor() as pool:
        has_checks = RUNS[name].has_slow_checks and given.shard[0] == 1
        checks = pool.submit(passes_checks, SLOW_CHECKS if has_checks else {})
        is_serial = name == "hosts"
        beside = pool.submit(run_pytest, others, 0 if is_serial else CORES, arguments, is_live=not real)
        real_code = run_pytest(real, 0 if is_serial else min(REAL_PROCESSES, len(real)), arguments)
    codes = {"real tests": real_code, "other tests": beside.result(), "checks": 0 if checks.result() else 1}
    failed = [part for part, code in codes.items() if code not in (0, NO_TESTS)]
    if real_code == beside.result() == NO_TESTS and not (given.changed or given.shard[1] > 1):
        failed.append("no test was found")
    print(f"test: failed: {', '.join(failed)}" if failed else "test: good", flush=True)
    return not failed


def main() -> int:
    os.chdir(REPOSITORY)
    given, further = parse_arguments()
    if given.list:
        print(*modules_of(given.run, given), sep="\n")
        return 0
    lacking = missing_privileges() if os.geteuid() == 0 else "they need root: run this with sudo"
    needs_root = RUNS[given.run].needs != "--quick"
    if needs_root and not lacking and subprocess.call(["scripts/setup", RUNS[given.run].needs]):
        return 1
    if not passes_checks(QUICK_CHECKS):
        return 1
    if given.run == "long":
        os.environ["SHOAL_RANDOM_EXAMPLES"] = "1"
    is_good = passes(given.run, given, further, has_root=not lacking)
    if given.run == "long" and not further and not lacking:
        is_good &= passes("haproxy", given, further, has_root=True)
    if needs_root and lacking:
        skipped = "the tests marked root, with real daemons, containers and networks"
        print(f"test: skipped: {skipped}; {lacking}", file=sys.stderr)
    return 0 if is_good else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
