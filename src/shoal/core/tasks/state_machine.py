"""The state machine of a task on its node, as a table.

The observed state only moves forward. The desired state limits how far a task may go: a task that should be READY is
prepared and waits; one that should be SHUTDOWN or removed is stopped.
"""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Struct, replace
from shoal.model.containers.spec import ImagePin
from shoal.model.objects import ContainerStatus, TaskStatus
from shoal.model.specs import PortConfig
from shoal.model.states import TaskState


class TaskEvent(StrEnum):
    """What happened to a task on its node."""

    PROCEED = "proceed"
    PREPARED = "prepared"
    STARTED = "started"
    REFUSED = "refused"
    EXITED_CLEANLY = "exited cleanly"
    EXITED_WITH_ERROR = "exited with error"
    STOPPED = "stopped"


class Instruction(StrEnum):
    """What the node must do next."""

    PROCEED = "proceed"
    PREPARE = "prepare"
    START = "start"
    WAIT = "wait"
    STOP = "stop"
    CLEAN = "clean"
    NOTHING = "nothing"


_S, _E, _I = TaskState, TaskEvent, Instruction

TRANSITIONS: dict[tuple[TaskState, TaskEvent], tuple[TaskState, Instruction]] = {
    (_S.ASSIGNED, _E.PROCEED): (_S.ACCEPTED, _I.PROCEED),
    (_S.ACCEPTED, _E.PROCEED): (_S.PREPARING, _I.PREPARE),
    (_S.PREPARING, _E.PROCEED): (_S.PREPARING, _I.PREPARE),
    (_S.PREPARING, _E.PREPARED): (_S.READY, _I.PROCEED),
    (_S.PREPARING, _E.REFUSED): (_S.REJECTED, _I.CLEAN),
    (_S.READY, _E.PROCEED): (_S.STARTING, _I.START),
    (_S.STARTING, _E.PROCEED): (_S.STARTING, _I.START),
    (_S.STARTING, _E.STARTED): (_S.RUNNING, _I.WAIT),
    (_S.STARTING, _E.REFUSED): (_S.FAILED, _I.CLEAN),
    # until its first successful health check, or until it listens
    (_S.STARTING, _E.EXITED_WITH_ERROR): (_S.FAILED, _I.CLEAN),
    (_S.STARTING, _E.EXITED_CLEANLY): (_S.COMPLETE, _I.CLEAN),
    (_S.RUNNING, _E.PROCEED): (_S.RUNNING, _I.WAIT),
    (_S.RUNNING, _E.EXITED_CLEANLY): (_S.COMPLETE, _I.CLEAN),
    (_S.RUNNING, _E.EXITED_WITH_ERROR): (_S.FAILED, _I.CLEAN),
} | {
    (state, _E.STOPPED): (_S.SHUTDOWN, _I.CLEAN)
    for state in (_S.ASSIGNED, _S.ACCEPTED, _S.PREPARING, _S.READY, _S.STARTING, _S.RUNNING)
}

MESSAGES: dict[TaskState, str] = {
    _S.ACCEPTED: "accepted",
    _S.PREPARING: "preparing",
    _S.READY: "prepared",
    _S.STARTING: "starting",
    _S.RUNNING: "started",
    _S.COMPLETE: "finished",
    _S.SHUTDOWN: "shutdown",
}


class Detail(Struct):
    """Data that comes with an event."""

    err: str = ""
    container: ContainerStatus | None = None
    host_ports: tuple[PortConfig, ...] | None = None
    image: ImagePin | None = None
    health_output: str = ""
    cause: str = ""


def decide(state: TaskState, desired: TaskState) -> Instruction:
    """Return what to do with a task, given its observed and desired states."""
    if state.is_terminal:
        return Instruction.NOTHING
    if desired >= TaskState.SHUTDOWN:
        return Instruction.STOP
    if state >= TaskState.READY and desired < TaskState.RUNNING:
        return Instruction.NOTHING
    return Instruction.PROCEED


def advance(
    status: TaskStatus, event: TaskEvent, now_ns: int, detail: Detail | None = None
) -> tuple[TaskStatus, Instruction]:
    """Return the status after an event, and what to do next.

    Args:
        status: the current status.
        event: what happened.
        now_ns: the node's time, for display.
        detail: error, container, image and ports of the event; anything it leaves out stays the same.

    Raises:
        ValueError: the event is impossible in this state, which is a bug in the caller.
    """
    key = (status.state, event)
    if key not in TRANSITIONS:
        raise ValueError(f"event {event.value!r} is impossible for a task that is {status.state.word}")
    state, instruction = TRANSITIONS[key]
    assert state >= status.state, "the state of a task only moves forward"
    detail = detail or Detail()
    changed = replace(
        status,
        state=state,
        timestamp_ns=now_ns,
        health_output=detail.health_output,
        # a failed task keeps the message about its last step; the error explains the rest
        message=MESSAGES.get(state, status.message),
        err=detail.err,
        cause=detail.cause,
        wait=None,
        container=detail.container or status.container,
        image=detail.image or status.image,
        host_ports=status.host_ports if detail.host_ports is None else detail.host_ports,
    )
    return changed, instruction
