"""What clients read about a task's container."""

from __future__ import annotations

import pytest

from shoal.api.views.task import _status_view
from shoal.model.objects import ContainerStatus, Task, TaskStatus
from shoal.model.states import TaskState


@pytest.mark.parametrize(
    ("state", "pid", "is_shown"),
    [
        (TaskState.READY, 0, False),
        (TaskState.STARTING, 0, True),
        (TaskState.STARTING, 12, True),
        (TaskState.RUNNING, 12, True),
        (TaskState.FAILED, 0, True),
    ],
)
def test_a_container_is_shown_from_its_start_on(state: TaskState, pid: int, is_shown: bool) -> None:
    status = TaskStatus(state=state, container=ContainerStatus(container_id="c1", pid=pid))
    assert (
        "ContainerStatus" in _status_view(Task(id="t1", service_id="s1", spec_version=1, status=status))
    ) is is_shown
