"""The gate's report: the commit, each part's count and time, and what didn't run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath

from tests.suite.gate.outcomes import Outcome
from tests.suite.tiers import REAL_FOLDERS, TIERS_OF_CI

CI_WITHOUT_DAEMONS, CI_REAL, LONG = "CI without daemons", "CI with daemons", "long tests"
UPGRADES, DRILL, MACHINE = "upgrades", "the drill", "virtual machine"
CHECKS, HAPROXY, NEW_SEEDS = "checks", "routes on HAProxy 3", "new seeds"
PARTS = (CHECKS, CI_WITHOUT_DAEMONS, CI_REAL, LONG, UPGRADES, DRILL, MACHINE, HAPROXY, NEW_SEEDS)
WORDS_OF_UPGRADES = ("upgrade", "previous", "earlier")
MAX_SHOWN_FAILURES = 20


def part_of(outcome: Outcome) -> str:
    module = PurePosixPath(outcome.test.partition("::")[0])
    if outcome.tier in TIERS_OF_CI:
        return CI_REAL if outcome.test.startswith(REAL_FOLDERS) else CI_WITHOUT_DAEMONS
    if module.is_relative_to("tests/hosts"):
        return MACHINE
    if any(word in module.name for word in WORDS_OF_UPGRADES):
        return UPGRADES
    return DRILL if module.name == "test_drill.py" else LONG


def report(
    tree: str, minutes: float, parts: Mapping[str, Sequence[Outcome]], left_out: Sequence[str], faults: Sequence[str]
) -> str:
    """`faults`: what has gone wrong apart from single tests, such as a module that can't be imported."""
    outcomes = [outcome for part in parts.values() for outcome in part]
    failures = [*faults, *(outcome.test for outcome in outcomes if outcome.result == "failed")]
    lines = [
        f"gate: {'failed' if failures else 'good'}: {tree}, in {minutes:.0f} minutes",
        f"{'':20} {'passed':>7} {'failed':>7} {'skipped':>8} {'minutes':>8}  (tests overlap)",
        *(_row(name, parts[name]) for name in PARTS if parts.get(name)),
    ]
    reasons = Counter(outcome.reason for outcome in outcomes if outcome.result == "skipped")
    not_run = [
        *(name for name in PARTS if not parts.get(name)),
        *left_out,
        *(f"{count} skipped: {reason}" for reason, count in sorted(reasons.items())),
    ]
    lines += [f"not run: {each}" for each in not_run]
    lines += [f"failed: {each}" for each in failures[:MAX_SHOWN_FAILURES]]
    return "\n".join(lines)


def _row(name: str, outcomes: Sequence[Outcome]) -> str:
    counts = Counter(outcome.result for outcome in outcomes)
    minutes = sum(outcome.seconds for outcome in outcomes) / 60
    return f"{name:20} {counts['passed']:7} {counts['failed']:7} {counts['skipped']:8} {minutes:8.1f}"
