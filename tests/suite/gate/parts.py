"""Runs the gate's parts. The real tests mostly wait, so all other parts run beside them."""

from __future__ import annotations

import random
import subprocess
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests import standby_switch
from tests.suite import with_standby
from tests.suite.gate.report import Outcome, read_outcomes, report
from tests.suite.programs import (
    CORES,
    OTHER_PROCESSES,
    QUICK_CHECKS,
    SLOW_CHECKS,
    failed_checks,
    has_failed,
    run_pytest,
    variables_for_haproxy,
)
from tests.suite.source_tree import REPOSITORY, tree_id
from tests.suite.tiers import IN_GATE, REAL_FOLDERS

# `admission.py` decides how many of them have a lab at a time
REAL_PROCESSES = 7 * CORES
# each pool reserves a part of the disk
POOL_PROCESSES = 2
NEW_SEEDS_SECONDS = 120
MAX_SEED = 1_000_000_000
ROUTES = "tests/system/routes/"
FOR_OTHER_DAYS = "what --hosts, --search and --branches run"
DIFFERING = "with standby copies, the tests that tests/suite/with_standby.py excepts"
CHECKS, WITHOUT_DAEMONS, REAL = "checks", "without daemons", "with daemons"
HAPROXY, NEW_SEEDS = "routes on HAProxy 3", "new seeds"
WITH_STANDBY = "with standby copies"


class Gate:
    """`modules`: where to look for tests. `arguments`: for each pytest. `left_out`: why some tests don't run.

    Of several shards, only the first runs the checks and the new seeds.
    """

    def __init__(self, modules: Sequence[str], arguments: Sequence[str], left_out: Sequence[str], scratch: Path):
        self._real = [each for each in modules if each.startswith(REAL_FOLDERS)]
        self._others = [each for each in modules if each not in self._real]
        self._arguments, self._scratch = arguments, scratch
        self._left_out = [FOR_OTHER_DAYS, DIFFERING, *left_out]
        self._parts: dict[str, list[Outcome]] = {
            name: [] for name in (CHECKS, WITHOUT_DAEMONS, REAL, WITH_STANDBY, HAPROXY, NEW_SEEDS)
        }
        self._faults: list[str] = []
        self._is_interrupted = False

    def passes(self, *, is_first_shard: bool) -> bool:
        began_at, tree, description = time.monotonic(), tree_id(), _describe_tree()
        with ThreadPoolExecutor() as pool:
            beside = [pool.submit(self._run_without_daemons, is_first_shard), pool.submit(self._run_on_other_haproxy)]
            try:
                self._run(self._real, REAL_PROCESSES, ["-m", IN_GATE, *self._arguments], REAL, is_live=True)
                self._run_with_standby(self._real, POOL_PROCESSES)
                for each in beside:
                    each.result()
            except KeyboardInterrupt:
                # Ctrl-C reaches the running programs, but not the threads that would start the next
                self._is_interrupted = True
                raise
        if tree_id() != tree:
            self._faults.append("files have changed during the run")
        minutes = (time.monotonic() - began_at) / 60
        print(
            f"\n{report(f'{description} (tree {tree})', minutes, self._parts, self._left_out, self._faults)}",
            flush=True,
        )
        results = {outcome.result for outcomes in self._parts.values() for outcome in outcomes}
        return not self._faults and "failed" not in results

    def _run_without_daemons(self, is_first_shard: bool) -> None:
        if is_first_shard:
            self._check(QUICK_CHECKS | SLOW_CHECKS)
        self._run(self._others, OTHER_PROCESSES, ["-m", IN_GATE, *self._arguments], WITHOUT_DAEMONS)
        self._run_with_standby(self._others, OTHER_PROCESSES)
        if is_first_shard:
            self._try_new_seeds()

    def _run_with_standby(self, modules: list[str], processes: int) -> None:
        about_data = [each for each in modules if each.startswith(with_standby.MODULES)]
        variables = {standby_switch.VARIABLE: "1"}
        self._run(about_data, processes, ["-m", IN_GATE, *self._arguments], WITH_STANDBY, variables)

    def _run_on_other_haproxy(self) -> None:
        if routes := [each for each in self._real if each.startswith(ROUTES)]:
            self._run(routes, 1, self._arguments, HAPROXY, variables_for_haproxy())

    def _check(self, checks: dict[str, tuple[str, ...]]) -> None:
        for name, words in checks.items():
            began_at = time.monotonic()
            result = "failed" if failed_checks({name: words}) else "passed"
            self._parts[CHECKS].append(Outcome(name, result, seconds=time.monotonic() - began_at))

    def _try_new_seeds(self) -> None:
        """Run as many rounds as fit into the time, and at least one. Each round gives every random test a few seeds."""
        modules = [each for each in self._others if _draws_at_random(each)]
        deadline = time.monotonic() + NEW_SEEDS_SECONDS
        round_seconds = 0.0
        while modules and (began_at := time.monotonic()) + round_seconds < deadline:
            seed = random.SystemRandom().randrange(1, MAX_SEED)
            variables = {"SHOAL_SEED": str(seed)}
            if not self._run(modules, CORES, ["-m", "seeded or hypothesis"], NEW_SEEDS, variables):
                self._faults.append(f"new seeds: repeat the test with SHOAL_SEED={seed}")
                return
            round_seconds = time.monotonic() - began_at

    def _run(
        self,
        modules: list[str],
        processes: int,
        arguments: list[str],
        part: str,
        variables: dict[str, str] | None = None,
        *,
        is_live: bool = False,
    ) -> bool:
        """Run pytest once, and return whether it has passed."""
        if self._is_interrupted:
            raise KeyboardInterrupt
        path = Path(tempfile.mkdtemp(dir=self._scratch), "junit.xml")
        needed_processes = min(processes, len(modules))
        code = run_pytest(modules, needed_processes, [*arguments, f"--junitxml={path}"], is_live, variables)
        outcomes = read_outcomes(path)
        self._parts[part] += outcomes
        if has_failed(code) and not any(outcome.result == "failed" for outcome in outcomes):
            self._faults.append(f"pytest has ended with {code}: see its output above")
        return not has_failed(code)


def _draws_at_random(module: str) -> bool:
    text = (REPOSITORY / module).read_text()
    return "from tests.seeds import" in text or "from hypothesis" in text


def _describe_tree() -> str:
    command = ["git", "describe", "--always", "--abbrev=8", "--dirty= with uncommitted changes"]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
