"""Shows findings as lines of `shoal doctor`."""

from __future__ import annotations

from shoal.core.status.finding import FAILURE, Finding
from shoal.model.diagnosis import NOTE, PROBLEM, CheckResult


def as_check(finding: Finding) -> CheckResult:
    """Return the line for a finding. Its text doesn't repeat the label."""
    check = finding.check or f"{finding.kind} {finding.subject}"
    text = finding.text.removeprefix(f"{check}: ").removeprefix(f"{finding.subject}: ")
    level = PROBLEM if finding.severity == FAILURE or finding.fails_doctor else NOTE
    return CheckResult(check=check, level=level, text=text, remedy=finding.remedy)
