"""Runs the checks and tests, after installing what they need. Further arguments go to pytest.

Without a flag: formatting, lint, types, layers, documentation, the unit tests, and a real test of each feature. Tests
marked `root` are left out for other users, and in a container without privileges.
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
from tests.suite.changes import Dependencies, changed_files
from tests.suite.gate.parts import Gate
from tests.suite.programs import (
    CORES,
    NO_TESTS,
    OTHER_PROCESSES,
    QUICK_CHECKS,
    SLOW_CHECKS,
    branch_check,
    failed_checks,
    has_failed,
    run_pytest,
    variables_for_haproxy,
)
from tests.suite.shards import shard
from tests.suite.source_tree import REPOSITORY
from tests.suite.tiers import IN_CI, IN_GATE, REAL_FOLDERS, UNIT_FOLDER, may_be_default, may_be_in_ci

# real tests mostly wait; `admission.py` keeps their daemons from starving
REAL_PROCESSES = 3 * CORES


class Run(NamedTuple):
    """`needs`: the flag of scripts/setup. `folder`: has all its tests."""

    help: str
    marks: str
    needs: str = "--dev"
    folder: str = "tests/"
    has_slow_checks: bool = False


RUNS = {
    "default": Run("", "feature or not real", has_slow_checks=True),
    "named": Run("", IN_GATE, has_slow_checks=True),
    "quick": Run("formatting, lint and the unit tests; needs no root", "not root", "--quick", UNIT_FOLDER),
    "ci": Run("also all simulations and properties, and some more real tests", IN_CI, has_slow_checks=True),
    "gate": Run("all that a release needs", IN_GATE, "--gate"),
    "branches": Run("only the check that tests take the branches of core and compose", IN_CI, "--quick"),
    "search": Run("only thousands of further seeds, and the tests of the checkers", "search", "--quick"),
    "haproxy": Run("only the tests of routes, on Debian 13's HAProxy", "not hosts", "--gate", "tests/system/routes/"),
    "hosts": Run("only virtual machines; SHOAL_TEST_ACCELERATOR=kvm is faster", "real", "--hosts", "tests/hosts/"),
}
# each process takes seconds to collect all modules
MAY_HAVE_TESTS = {
    "default": may_be_default,
    "ci": may_be_in_ci,
    "branches": lambda module: not module.startswith(REAL_FOLDERS),
    "search": lambda module: not module.startswith(REAL_FOLDERS),
}


def parse_arguments() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(
        "scripts/test", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False
    )
    choice = parser.add_mutually_exclusive_group()
    for name, run in RUNS.items():
        if run.help:
            choice.add_argument(f"--{name}", dest="run", action="store_const", const=name, help=run.help)
    parser.add_argument("--changed", action="store_true", help="only what your changes need; alone, of CI's tests")
    parser.add_argument("--since", default="", metavar="COMMIT", help="like --changed, instead of since origin/main")
    parser.add_argument("--shard", type=shard, default=(1, 1), metavar="2/4", help="the second of four parts")
    parser.add_argument("--list", action="store_true", help="print the modules to look for tests in, and run nothing")
    given, further = parser.parse_known_args()
    given.changed |= bool(given.since)
    given.run = given.run or ("ci" if given.changed else "named" if further else "default")
    return given, further


def modules_of(given: argparse.Namespace) -> list[str]:
    """Return where to look for tests."""
    modules = {str(path) for path in Path(RUNS[given.run].folder).rglob("test_*.py")}
    if given.changed:
        modules &= Dependencies().needed_by(changed_files(given.since))
    found = sorted(filter(MAY_HAVE_TESTS.get(given.run), modules))
    # The gate starts many processes, and each would collect the modules of all shards.
    number, count = given.shard if given.run == "gate" else (1, 1)
    return found[number - 1 :: count]


def arguments_of(given: argparse.Namespace) -> list[str]:
    arguments = ["--shard={}/{}".format(*given.shard)]
    if given.run == "search":
        arguments += ["--dist", "load", "--maxschedchunk=1"]
    return arguments


def passes(given: argparse.Namespace, further: list[str], has_root: bool) -> bool:
    """Run the real tests beside all others, which compute while those wait."""
    run, modules = RUNS[given.run], modules_of(given)
    arguments = ["-m", run.marks if has_root else f"({run.marks}) and not root", *arguments_of(given), *further]
    if given.run == "haproxy":
        os.environ.update(variables_for_haproxy())
    names_files = any(word.partition("::")[0].endswith(".py") or Path(word).is_dir() for word in further)
    real = [] if names_files else [each for each in modules if each.startswith(REAL_FOLDERS)]
    others = [each for each in modules if each not in real]
    with ThreadPoolExecutor() as pool:
        has_checks = run.has_slow_checks and given.shard[0] == 1
        checks = pool.submit(failed_checks, SLOW_CHECKS if has_checks else {})
        is_serial = given.run == "hosts"
        beside = pool.submit(run_pytest, others, 0 if is_serial else OTHER_PROCESSES, arguments, is_live=not real)
        real_code = run_pytest(real, 0 if is_serial else min(REAL_PROCESSES, len(real)), arguments)
    codes = {"real tests": real_code, "other tests": beside.result()}
    failed = [*(part for part, code in codes.items() if has_failed(code)), *checks.result()]
    if real_code == beside.result() == NO_TESTS and not (given.changed or given.shard[1] > 1):
        failed.append("no test was found")
    print(f"test: failed: {', '.join(failed)}" if failed else "test: good", flush=True)
    return not failed


def passes_gate(given: argparse.Namespace, further: list[str]) -> bool:
    limits = {
        "tests that the changes don't need": given.changed,
        "the shards other than {}/{}".format(*given.shard): given.shard[1] > 1,
        f"tests that {' '.join(further)} leaves out": further,
    }
    left_out = [text for text, applies in limits.items() if applies]
    # a skip then fails, unless `skips.py` expects it
    os.environ["CI"] = "true"
    with tempfile.TemporaryDirectory() as scratch:
        gate = Gate(modules_of(given), further, left_out, Path(scratch))
        return gate.passes(is_first_shard=given.shard[0] == 1)


def takes_branches(given: argparse.Namespace) -> bool:
    with tempfile.TemporaryDirectory() as records:
        code = run_pytest(modules_of(given), CORES, ["-m", IN_CI], variables={"SHOAL_BRANCHES": records})
        return not has_failed(code) and not failed_checks(branch_check(Path(records)))


def main() -> int:
    os.chdir(REPOSITORY)
    given, further = parse_arguments()
    if given.list:
        print(*modules_of(given), sep="\n")
        return 0
    lacking = missing_privileges() if os.geteuid() == 0 else "they need root: run this with sudo"
    if lacking and given.run == "gate":
        print(f"test: the gate can't do without its real tests; {lacking}", file=sys.stderr)
        return 1
    needs_root = RUNS[given.run].needs != "--quick"
    if needs_root and not lacking and subprocess.call(["scripts/setup", RUNS[given.run].needs]):
        return 1
    if given.run == "gate":
        return 0 if passes_gate(given, further) else 1
    if failed_checks(QUICK_CHECKS):
        return 1
    is_good = takes_branches(given) if given.run == "branches" else passes(given, further, has_root=not lacking)
    if needs_root and lacking:
        skipped = "the tests marked root, with real daemons, containers and networks"
        print(f"test: skipped: {skipped}; {lacking}", file=sys.stderr)
    return 0 if is_good else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
