"""Finds the data in anonymous volumes, and the changes that leave it behind. Pure."""

from __future__ import annotations

import shlex

from shoal.core.orchestrate.slots import is_dirty
from shoal.core.services.data_sources import is_listed_in, runs_once
from shoal.core.settings.service import BACKUP_SKIP
from shoal.core.tasks.as_in_compose import keeps_anonymous_volumes
from shoal.core.view import SwarmView
from shoal.model.containers.spec import Mount
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec

NAMING = "mount a named volume exactly there, which starts empty, and copy the files as the update's warning says"


def anonymous_targets(task: Task, spec: ServiceSpec) -> list[str]:
    """Return where a task has an anonymous volume, unless that is known to be empty or declared dispensable."""
    used = (each for each in task.anonymous_volumes if each not in task.status.unused_volumes)
    return [each for each in used if not is_listed_in(BACKUP_SKIP, spec, Mount(target=each))]


def abandoned_data(view: SwarmView, before: Service, after: Service) -> list[str]:
    """Return a warning for each path at which an update or a rollback hides the files of an anonymous volume."""
    holders = {
        target: task
        for task in view.tasks_of_service(before.id)
        if task.status.anonymous_volumes and _loses_volumes(view, task, after)
        for target in anonymous_targets(task, after.spec)
    }
    return [
        f"service {after.spec.name} starts without its files at {target}, which are in an anonymous volume and are "
        f"deleted with the old task. To keep them, mount a named volume there, deploy, and then run `shoal cp "
        f"{shlex.quote(f'{task.id}:{target}/.')} - | shoal volume import VOLUME`. If you don't need them, list "
        f"{target} in the label {BACKUP_SKIP.label}"
        for target, task in holders.items()
    ]


def _loses_volumes(view: SwarmView, task: Task, after: Service) -> bool:
    is_replaced = task.is_wanted and is_dirty(task, after, view.revision_of, view.node(task.node_id))
    return is_replaced and not runs_once(after.spec) and not keeps_anonymous_volumes(view, task, after.spec)
