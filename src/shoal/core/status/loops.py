"""Finds leader loops that keep failing. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import Struct
from shoal.model.records import RecordKind
from shoal.model.status.finding import Finding
from shoal.model.status.kinds import LOOP

LASTING_SECONDS = 120.0


class LoopFailure(Struct):
    reason: str


FAILING_LOOPS = RecordKind("failing-loop", LoopFailure)


def plan_loop_failures(view: SwarmView, failures: Mapping[str, tuple[float, str]]) -> list[Action]:
    """Store the failures that last. `failures`: for how many seconds each loop has failed, and why."""
    stored, failing = FAILING_LOOPS.all(view), {name: each for name, each in failures.items() if each[1]}
    return [FAILING_LOOPS.remove(view, name) for name in stored if name not in failing] + [
        FAILING_LOOPS.put(view, name, LoopFailure(reason=reason))
        for name, (seconds, reason) in failing.items()
        if seconds >= LASTING_SECONDS and name not in stored
    ]


def loop_findings(view: SwarmView) -> Iterator[Finding]:
    for name, failure in FAILING_LOOPS.all(view).items():
        yield Finding(
            kind=LOOP,
            subject_id=name,
            subject=name,
            since_ns=FAILING_LOOPS.created_at_ns(view, name),
            text=f'the leader keeps failing at "{name}": {failure.reason}',
            remedy="read `journalctl -u shoald` on the leader",
            over_text=f'the leader no longer fails at "{name}"',
            may_pass=True,
        )
