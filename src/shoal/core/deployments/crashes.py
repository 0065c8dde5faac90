"""Tells the crashes of a service's release from the other ways in which its tasks end. Pure.

A queue worker that exits with 0 after each thousand jobs, and is restarted, only renews itself. The same exit after one
second is a crash.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from shoal.core.orchestrate.trial import has_failed, has_worked_for
from shoal.core.services.defaults import update_config
from shoal.lib.units import SECOND_NS
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState

# a first task may well crash until its database answers
MAX_CRASHES = 3
# older crashes say nothing about the present
CRASH_WINDOW_NS = 600 * SECOND_NS
# a service that has been up or down for less than this may be between two states
SETTLED_NS = 60 * SECOND_NS


class Crashes:
    """Looks at the tasks of the present release, oldest first, that have ended since `since_ns`.

    Attributes:
        ended: all that have ended by themselves, although they should run.
        recent: those of them that have crashed lately.
    """

    def __init__(self, service: Service, tasks: Sequence[Task], since_ns: int, now_ns: int) -> None:
        self._service, self._now_ns = service, now_ns
        self._config = update_config(service.spec, rollback=False)
        self.ended = [task for task in tasks if task.status.applied_at_ns >= since_ns and has_failed(task, service)]
        lately = [task for task in self.ended if now_ns - task.status.applied_at_ns < CRASH_WINDOW_NS]
        self.recent = [task for task in lately if task.status.state != TaskState.COMPLETE or not self._had_passed(task)]

    def are_too_many(self, *, after_trials: bool) -> bool:
        """`after_trials`: count only the tasks that had run for the monitoring period."""
        counted = [task for task in self.recent if self._had_passed(task) or not after_trials]
        return _most_in_one_slot(counted) >= MAX_CRASHES

    def looping_slot_count(self) -> int:
        """Return in how many slots tasks keep crashing soon after their starts."""
        by_slot: dict[int | str, list[Task]] = {}
        for task in self.recent:
            by_slot.setdefault(task.slot or task.node_id, []).append(task)
        return sum(len(crashed) >= 2 and self._is_unsettled(crashed[-1]) for crashed in by_slot.values())

    def _is_unsettled(self, crashed: Task) -> bool:
        ended_at_ns = crashed.status.applied_at_ns
        ran_ns = ended_at_ns - (crashed.running_since_ns or ended_at_ns)
        return ran_ns < SETTLED_NS and self._now_ns - ended_at_ns < SETTLED_NS

    def late_one(self, written_at_ns: int, wanted_count: int) -> Task | None:
        """Return a new task that has crashed when its rollout no longer watched it, unless the user tolerates that."""
        status = self._service.update_status
        finished_at_ns = status.completed_at_ns if status is not None else 0
        late = []
        for task in self.recent:
            is_new = task.meta.created_at_ns >= written_at_ns
            has_outlived_rollout = 0 < finished_at_ns < task.status.applied_at_ns
            if is_new and (self._had_passed(task) or has_outlived_rollout):
                late.append(task)
        slot_count = len({task.slot or task.node_id for task in late})
        tolerated_count = self._config.max_failure_ratio * wanted_count
        if self._config.failure_action == "continue" or slot_count <= tolerated_count:
            return None
        return late[-1]

    def _had_passed(self, task: Task) -> bool:
        return has_worked_for(task, self._config.monitor, self._now_ns)


def _most_in_one_slot(tasks: Iterable[Task]) -> int:
    return max(Counter(task.slot or task.node_id for task in tasks).values(), default=0)
