"""Shows findings as lines of `shoal doctor`."""

from __future__ import annotations

from shoal.model.status.diagnosis import NOTE, PROBLEM, CheckResult
from shoal.model.status.finding import FOREVER_NS, Finding


def as_check(finding: Finding) -> CheckResult:
    """Return the line for a finding. Its text doesn't repeat the label."""
    check = finding.check or f"{finding.kind} {finding.subject}"
    text = finding.text.removeprefix(f"{check}: ").removeprefix(f"{finding.subject}: ")
    level = PROBLEM if finding.needs_person or (finding.fails_doctor and not finding.silenced_until_ns) else NOTE
    if finding.silenced_until_ns:
        text += " (accepted)" if finding.silenced_until_ns == FOREVER_NS else " (silenced)"
    return CheckResult(check=check, level=level, text=text, remedy=finding.remedy)
