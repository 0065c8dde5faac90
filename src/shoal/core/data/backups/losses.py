"""Keeps a slot that has lost its data from becoming the newest backup, until a user settles that.

Only the first task after a loss has a notice, and a few restarts push it out of the history. So the slot's record
remembers it.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.data.backups.subject import Subject
from shoal.core.data.volumes.homes import Homes
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.model.backups import BackupState
from shoal.model.base import replace
from shoal.model.objects import Task


def tasks_of_writers(view: SwarmView, homes: Homes, subject: Subject) -> Iterator[Task]:
    for name, slot in subject.writers:
        if (service := view.service_named(name)) is not None:
            yield from homes.slots_of(service.id).get(slot, ())


def with_loss(view: SwarmView, homes: Homes, subject: Subject, state: BackupState) -> BackupState:
    """Return the state with the last time that one of the writers started without its data."""
    for task in tasks_of_writers(view, homes, subject):
        if task.data_notice and task.meta.created_at_ns > state.lost_at_ns:
            state = replace(
                state, lost_at_ns=task.meta.created_at_ns, loss=task.data_notice, has_started_empty=task.starts_empty
            )
    return state


def refuse_after_loss(view: SwarmView, homes: Homes, subject: Subject, state: BackupState) -> None:
    """Raise Conflict unless the data was restored since its loss, or accepted by a backup by hand."""
    state = with_loss(view, homes, subject, state)
    if state.lost_at_ns > max(state.succeeded_at_ns, state.restored_at_ns) and not state.is_by_hand:
        raise Conflict(
            f"its task {state.loss}. Get the data back with shoal volume restore {subject.names[0]}, or "
            "make a backup by hand if the present data is right"
        )
