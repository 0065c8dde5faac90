"""A worker that a release replaces may finish its job after the usual grace period (`core/dispatch/job_time.py`)."""

from __future__ import annotations

from shoal.lib.units import SECOND_NS
from shoal.model.objects import Task
from shoal.model.states import TaskCause, TaskState

MAX_JOB_NS = 600 * SECOND_NS
FINISHING_TEXT = "is finishing its job, for up to 10 minutes (stop_grace_period)"


def is_finishing(task: Task) -> bool:
    return task.status.state == TaskState.RUNNING and task.status.cause == TaskCause.FINISHING
