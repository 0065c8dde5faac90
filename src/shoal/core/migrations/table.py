"""The list of migrations, and which of them are due.

A new leader runs them before it serves anybody, so none of its decisions sees an old shape. Then it stores how far it
has got.

A migration changes nothing when it runs again, starts and stops no task, and writes only what the predecessor reads.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.core.migrations import bindings, half_written, missing_facts, saved_data, sentences, unsafe_defaults
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import Struct
from shoal.model.records import RecordKind

Migration = Callable[[SwarmView], list[Action]]


class Progress(Struct):
    """`count`: so many of the list's migrations are done."""

    count: int = 0


PROGRESS, PROGRESS_KEY = RecordKind("migrations", Progress), "swarm"
# Only ever append: swarms and their backups have stored positions in this list.
MIGRATIONS: tuple[Migration, ...] = (
    bindings.from_lists,
    sentences.task_facts,
    sentences.node_causes,
    sentences.empty_starts,
    missing_facts.deployment_states,
    missing_facts.rollouts,
    missing_facts.tags,
    unsafe_defaults.stateful_by_default,
    bindings.from_tasks,
    unsafe_defaults.leases_on_file_servers,
    saved_data.from_slots,
    half_written.deployments,
    # A state has these old shapes again, behind its stored position, if its upgrade to Shoal 0.9 was undone.
    bindings.from_lists,
    saved_data.from_slots,
    half_written.deployments,
)


def due_at_election(view: SwarmView) -> tuple[Migration, ...]:
    """Return the migrations that a new leader runs one after the other, before anything else."""
    return MIGRATIONS[_count_done(view) :]


def plan_next_migration(view: SwarmView) -> list[Action]:
    """Return the writes of the next migration that finds something, and the progress."""
    done = _count_done(view)
    # the first leader begins before the swarm's first entry
    if view.cluster() is None or done >= len(MIGRATIONS):
        return []
    actions: list[Action] = []
    while not actions and done < len(MIGRATIONS):
        actions, done = MIGRATIONS[done](view), done + 1
    return [*actions, PROGRESS.put(view, PROGRESS_KEY, Progress(count=done))]


def progress_of_new_swarm() -> Action:
    return PROGRESS.create(PROGRESS_KEY, Progress(count=len(MIGRATIONS)))


def _count_done(view: SwarmView) -> int:
    return (PROGRESS.get(view, PROGRESS_KEY) or Progress()).count
