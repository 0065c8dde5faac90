"""The phases of a deployment: the table of transitions."""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import replace
from shoal.model.deployments import DeploymentPhase as Phase
from shoal.model.deployments import DeploymentState


class Event(StrEnum):
    """What moves a deployment on. The values appear in the manual."""

    SUCCEED = "all its services work"
    FAIL = "it fails, and isn't undone"
    UNDO = "it fails, and `shoal deploy` has made it"
    REPLACE = "the next deployment begins"
    ROLL_BACK = "somebody rolls it back"


_ENDS = {Event.FAIL: Phase.FAILED, Event.REPLACE: Phase.REPLACED, Event.ROLL_BACK: Phase.UNDONE}

# An event that a phase doesn't list changes nothing.
TRANSITIONS: dict[Phase, dict[Event, Phase]] = {
    Phase.WATCHING: {Event.SUCCEED: Phase.LIVE, Event.UNDO: Phase.UNDOING, **_ENDS},
    Phase.UNDOING: {Event.SUCCEED: Phase.UNDONE, **_ENDS},
    Phase.LIVE: {Event.ROLL_BACK: Phase.UNDONE},
    # what it lacked, such as a node or an image, may come later
    Phase.FAILED: {Event.SUCCEED: Phase.LIVE, Event.ROLL_BACK: Phase.UNDONE},
    Phase.REPLACED: {},
    Phase.UNDONE: {},
}
RUNNING = (Phase.WATCHING, Phase.UNDOING)


def advance(state: DeploymentState, event: Event, now_ns: int) -> DeploymentState:
    phase = TRANSITIONS[state.phase].get(event)
    if phase is None:
        return state
    moved = replace(state, phase=phase, phase_since_ns=now_ns)
    if phase == Phase.LIVE:
        return replace(moved, was_live=True, failure=None)
    return moved
