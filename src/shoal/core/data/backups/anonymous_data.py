"""Finds the data in anonymous volumes, and the changes that leave it behind. Pure.

An image may declare a volume that no file mentions, as PostgreSQL's does. That volume belongs to one task. Unless the
next task inherits it, an update starts with an empty database, and the old files go with the old task.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from shoal.core.data.volumes.inheritance import anonymous_targets, may_hand_over
from shoal.core.orchestrate.slots import is_dirty
from shoal.core.services.data_sources import all_mounts, keeps_data, may_hold_data
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.services.stack import follows_compose
from shoal.core.settings.service import BACKUP_SKIP
from shoal.core.tasks.as_in_compose import previous_task_with_volumes, still_anonymous
from shoal.core.view import SwarmView
from shoal.model.objects import Service, Task, node_name

NAMING = "mount a named volume exactly there, which starts empty, and copy the files as the update's warning says"


def abandoned_data(view: SwarmView, after: Service) -> list[str]:
    """Return a warning for each path at which an update or a rollback hides the files of an anonymous volume."""
    holders = {}
    for task, target in _of_replaced_tasks(view, after):
        if not _is_kept(view, task, target, after):
            holders[target] = task
    warnings = []
    for target, task in holders.items():
        old_files = shlex.quote(f"{task.id}:{target}/.")
        warnings.append(
            f"service {after.spec.name} starts without its files at {target}, which are in an anonymous volume and are "
            f"deleted with the old task. To keep them, mount a named volume there, deploy, and then run `shoal cp "
            f"{old_files} - | shoal volume import VOLUME`. If you don't need them, list "
            f"{target} in the label {BACKUP_SKIP.label}"
        )
    return warnings


def notice_of_left_files(view: SwarmView, task: Task, node_id: str) -> str:
    """Return what is said about a task that would have inherited files on another node; empty for other tasks.

    A notice suspends backups. So a service with named data gets none here, wherever that data is stored.
    """
    spec = view.revision_of(task).spec
    before = previous_task_with_volumes(view, task)
    if before is None or before.node_id == node_id or task.inherited_volumes:
        return ""
    if any(map(may_hold_data, all_mounts(spec))) or keeps_data(spec):
        return ""
    targets = [target for target in anonymous_targets(before, spec) if target in still_anonymous(view, before, spec)]
    if not targets:
        return ""
    node = node_name(view.node(before.node_id), before.node_id)
    return f"started without the files of its anonymous volume at {', '.join(targets)}, which were on node {node}"


def emptied_targets(view: SwarmView, after: Service) -> tuple[str, ...]:
    """Return where a deployment would empty an anonymous volume, although its file leaves that mount as it is."""
    targets = {
        target
        for task, target in _of_replaced_tasks(view, after)
        if target in still_anonymous(view, task, after.spec) and not may_hand_over(view, task, after)
    }
    return tuple(sorted(targets))


def _of_replaced_tasks(view: SwarmView, after: Service) -> Iterator[tuple[Task, str]]:
    """Yield the tasks that a change replaces, with each path at which they have anonymous data."""
    if is_meant_to_end(after):
        return
    for task in view.tasks_of_service(after.id):
        has_volumes = task.is_wanted and task.status.anonymous_volumes
        if has_volumes and is_dirty(task, after, view.revision_of, view.node(task.node_id)):
            for target in anonymous_targets(task, after.spec):
                yield task, target


def _is_kept(view: SwarmView, task: Task, target: str, after: Service) -> bool:
    hands_over = follows_compose(view, after.spec) and may_hand_over(view, task, after)
    return hands_over and target in still_anonymous(view, task, after.spec)
