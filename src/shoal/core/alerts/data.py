"""Finds tasks that run without their data. To everything else, such a service looks healthy. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.alerts.alert import Alert
from shoal.core.orchestrate.slots import age_key
from shoal.core.services.extensions import STATEFUL
from shoal.core.view import SwarmView
from shoal.model.objects import Service
from shoal.model.states import TaskState

DATA = "data"


def data_alerts(view: SwarmView, service: Service) -> Iterator[Alert]:
    """Yield the alert of a service, unless its label says that it may start anywhere."""
    tasks = (task for task in view.tasks_of_service(service.id) if task.data_notice and task.is_wanted)
    task = max((task for task in tasks if task.status.state >= TaskState.STARTING), key=age_key, default=None)
    if task is None or service.spec.labels.get(STATEFUL) == "false":
        return
    name = service.spec.name
    yield Alert(
        kind=DATA,
        subject_id=service.id,
        subject=name,
        text=f"task {name}.{task.slot} {task.data_notice}",
        remedy="return to the data as `shoal doctor` says, or restore a backup; "
        f"if the present data is right, `shoal service update --force {name}`",
        over_text=f"the task of service {name} that started without its data has ended; "
        "`shoal doctor` shows whether a volume is still left behind",
    )
