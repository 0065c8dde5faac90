"""What a task gets from the network, and why. `traffic.py` chooses the reason."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, StrEnum, auto
from typing import NamedTuple

from shoal.model.objects import Task
from shoal.model.states import TaskState


class Share(Enum):
    SERVES = auto()
    # it gets no new connections
    KEEPS_CONNECTIONS = auto()
    IS_RESET = auto()


class Reason(StrEnum):
    """Each value continues "it gets no traffic, because", or "it gets traffic, because"."""

    WORKS = "it works"
    LAST_RESORT = "it has opened some of its ports, and no other task works"
    NOT_READY = "it isn't ready"
    SPARE = "it has started early, and waits for the other tasks of its release"
    BEFORE_SWITCH = "its update hasn't switched to the new tasks yet"
    OTHER_RELEASE = "more tasks of another release work"
    NOT_PRIMARY = "it isn't the primary"
    STALLED_DISK = "the disk of its node hangs"
    NODE_AWAY = "its node is away, and other tasks serve"
    STOPPING = "it is stopping"
    NODE_LEAVING = "its node is shutting down or lost"
    NODE_GONE = "its node is gone"


_SHARES = dict.fromkeys(Reason, Share.KEEPS_CONNECTIONS) | {
    Reason.WORKS: Share.SERVES,
    Reason.LAST_RESORT: Share.SERVES,
    Reason.NODE_GONE: Share.IS_RESET,
}
_ENDING = frozenset({Reason.STOPPING, Reason.NODE_LEAVING, Reason.NODE_GONE})


class Traffic(NamedTuple):
    task: Task
    reason: Reason

    @property
    def share(self) -> Share:
        return _SHARES[self.reason]

    @property
    def serves(self) -> bool:
        return self.share is Share.SERVES

    @property
    def is_ending(self) -> bool:
        """Whether it won't serve again as things stand, and so loses its own name too."""
        return self.reason in _ENDING

    @property
    def counts_as_running(self) -> bool:
        return self.task.status.state == TaskState.RUNNING or self.reason is Reason.LAST_RESORT

    def held_back(self, reason: Reason) -> Traffic:
        return self if self.is_ending else Traffic(self.task, reason)


def own_traffic(task: Task, *, is_kept: bool = False) -> Traffic:
    """Decide by the task alone. `is_kept`: it must stop, but serves until those that depend on it have stopped."""
    if not task.is_wanted and not is_kept:
        return Traffic(task, Reason.STOPPING)
    if task.withheld:
        return Traffic(task, Reason.SPARE if task.began_as_spare else Reason.BEFORE_SWITCH)
    return Traffic(task, Reason.WORKS if task.is_ready else Reason.NOT_READY)


def serving_tasks(decisions: Iterable[Traffic]) -> list[Task]:
    return [each.task for each in decisions if each.serves]
