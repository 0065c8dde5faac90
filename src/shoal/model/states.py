"""The states of tasks and nodes, with Docker Swarm's numbers and names."""

from __future__ import annotations

from enum import IntEnum, StrEnum


class TaskState(IntEnum):
    """The state of a task, observed or desired. A task only moves to higher states."""

    NEW = 0
    PENDING = 64
    ASSIGNED = 192
    ACCEPTED = 256
    PREPARING = 320
    READY = 384
    STARTING = 448
    RUNNING = 512
    COMPLETE = 576
    SHUTDOWN = 640
    FAILED = 704
    REJECTED = 768
    REMOVE = 800
    ORPHANED = 832

    @property
    def word(self) -> str:
        """The state's name in Docker's API."""
        return self.name.lower()

    @property
    def is_terminal(self) -> bool:
        """Whether a task in this observed state has ended."""
        return self > TaskState.RUNNING


TASK_STATE_BY_WORD = {state.word: state for state in TaskState}


class NodeState(StrEnum):
    """Whether a node is connected to a manager."""

    UNKNOWN = "unknown"
    DOWN = "down"
    READY = "ready"
    DISCONNECTED = "disconnected"


class HostState(StrEnum):
    """What is known about the host of a node that is down. LOST: it has gone silent, or has shut down."""

    LOST = "lost"
    UNKNOWN = "unknown"
    UP = "up"


class ShutdownStage(IntEnum):
    """How far the orderly shutdown of a host has come; `agent/shutdown.py` describes the stages."""

    NONE = 0
    HANDING_OVER = 1
    DRAINING = 2
    STOPPED = 3


class NodeCause(StrEnum):
    """What the message of a node's status says, where decisions depend on it. Stored as text, so more can be added."""

    HANDING_OVER = "handing-over"
    DRAINING = "draining"
    STOPPED = "stopped"
    LEFT = "left"
    LEADER_CHANGED = "leader-changed"
    # its daemon keeps asking for a session, and gets none
    REFUSED = "refused"


class TaskCause(StrEnum):
    """Like `NodeCause`, for the error or the message of a task's status."""

    # it has exited with an error, and nothing more is known
    EXIT_CODE = "exit-code"
    OUT_OF_MEMORY = "out-of-memory"
    # it had not reached its own limit when its node ran out of memory
    KILLED_BELOW_LIMIT = "killed-below-limit"
    # it was told to stop, and was killed at the end of its grace period
    OUT_OF_GRACE = "out-of-grace"
    # it is past its usual grace period, and may go on; see core/dispatch/job_time.py
    FINISHING = "finishing"
    MISSING_BIND_SOURCE = "missing-bind-source"
    NOT_LISTENING = "not-listening"
    # it has opened other ports than those that are awaited
    LISTENS_ELSEWHERE = "listens-elsewhere"


class Availability(StrEnum):
    """Whether a node may run tasks, as set by the operator."""

    ACTIVE = "active"
    PAUSE = "pause"
    DRAIN = "drain"


class Role(StrEnum):
    """The role of a node."""

    WORKER = "worker"
    MANAGER = "manager"


class Phase(StrEnum):
    """How far the candidate, which is the release in the service's spec, has come (`core/orchestrate/phase.py`)."""

    # no task has had to be replaced so far
    ACCEPTED = "accepted"
    # only the first batch, the canaries, or tasks without traffic run the candidate
    TRIAL = "trial"
    # the trial waits until the service has a slot again
    UNTRIED = "untried"
    AWAITING_PROMOTION = "awaiting_promotion"
    # a canary has failed, so only a person can promote the candidate
    HELD = "held"
    SPREADING = "spreading"
    PAUSED = "paused"
    COMPLETED = "completed"
    ROLLING_BACK = "rolling_back"
    ROLLBACK_PAUSED = "rollback_paused"
    ROLLED_BACK = "rolled_back"
    # the outcome is no longer shown, as in Docker after any later change
    STABLE = "stable"


class Verdict(StrEnum):
    """What a task says about its version."""

    # it doesn't work at present, but the task or its replacement still may
    PENDING = "pending"
    # it works, but isn't known to have done so for the monitoring period
    MONITORED = "monitored"
    PASSED = "passed"
    FAILED = "failed"

    @property
    def is_working(self) -> bool:
        return self in (Verdict.MONITORED, Verdict.PASSED)


# the message of an update that leaves a scheduled run alone
AWAITS_NEXT_RUN = "takes effect with the next run"


class UpdateState(StrEnum):
    """The state of a rolling update."""

    UPDATING = "updating"
    PAUSED = "paused"
    COMPLETED = "completed"
    ROLLBACK_STARTED = "rollback_started"
    ROLLBACK_PAUSED = "rollback_paused"
    ROLLBACK_COMPLETED = "rollback_completed"


class Promotion(StrEnum):
    """Whether an update with a canary may continue with the remaining tasks (shoal.update.canary)."""

    NONE = ""
    AWAITED = "awaited"
    # awaited, and only a user can give it: a canary failed
    HELD = "held"
    GIVEN = "given"


class LocalNodeState(StrEnum):
    """A daemon's own state in a swarm."""

    INACTIVE = "inactive"
    PENDING = "pending"
    ACTIVE = "active"
    ERROR = "error"
    LOCKED = "locked"


class Lifetime(StrEnum):
    """Whether a task without a restart policy has finished when it exits with 0 (core/tasks/identity.py)."""

    UNKNOWN = ""
    MAY_FINISH = "may-finish"
    ENDLESS = "endless"
