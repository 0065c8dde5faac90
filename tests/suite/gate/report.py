"""The gate's report: the tree, each part's count and time, and what didn't run."""

from __future__ import annotations

import xml.etree.ElementTree as ET
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

MAX_SHOWN_FAILURES = 20


class Outcome(NamedTuple):
    """`result`: passed, failed or skipped. `reason`: why it was skipped."""

    test: str
    result: str
    reason: str = ""
    seconds: float = 0.0


def read_outcomes(junit_file: Path) -> list[Outcome]:
    outcomes = []
    for case in ET.parse(junit_file).iter("testcase") if junit_file.exists() else ():
        result, reason = "passed", ""
        if case.find("failure") is not None or case.find("error") is not None:
            result = "failed"
        elif (skip := case.find("skipped")) is not None and skip.get("type") != "pytest.xfail":
            result, reason = "skipped", skip.get("message", "")
        outcomes.append(
            Outcome(f"{case.get('classname')}::{case.get('name')}", result, reason, float(case.get("time")))
        )
    return outcomes


def report(
    tree: str, minutes: float, parts: Mapping[str, Sequence[Outcome]], left_out: Sequence[str], faults: Sequence[str]
) -> str:
    """`faults`: what has gone wrong apart from single tests, such as a module that can't be imported."""
    outcomes = [outcome for part in parts.values() for outcome in part]
    failures = [*faults, *(outcome.test for outcome in outcomes if outcome.result == "failed")]
    lines = [
        f"gate: {'failed' if failures else 'good'}: {tree}, in {minutes:.0f} minutes",
        f"{'':20} {'passed':>7} {'failed':>7} {'skipped':>8} {'minutes':>8}  (tests overlap)",
        *(_row(name, part) for name, part in parts.items() if part),
    ]
    reasons = Counter(outcome.reason for outcome in outcomes if outcome.result == "skipped")
    not_run = [
        *(name for name, part in parts.items() if not part),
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
