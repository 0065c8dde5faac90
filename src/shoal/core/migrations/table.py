"""The list of migrations, and which of them are due.

A new leader runs those that its predecessor can live with before it serves anybody, so none of its decisions sees an
old shape. Once the swarm is upgraded, it runs the whole list, and stores how far it has got.

A migration changes nothing when it runs again, starts and stops no task, and writes only what the predecessor reads.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from shoal.core.migrations import bindings, half_written, missing_facts, saved_data, sentences, unsafe_defaults
from shoal.core.versions import is_upgraded
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import Struct
from shoal.model.records import RecordKind


class Migration(NamedTuple):
    """`is_repeated`: a leader of the predecessor writes the old shape again, also after `fleet upgrade --undo`.

    `awaits_upgrade`: a leader of the predecessor would restart tasks for the new shape.
    """

    plan: Callable[[SwarmView], list[Action]]
    is_repeated: bool = False
    awaits_upgrade: bool = False


class Progress(Struct):
    """`count`: so many of the list's migrations are done."""

    count: int = 0


PROGRESS, PROGRESS_KEY = RecordKind("migrations", Progress), "swarm"
# Only ever append: swarms and their backups have stored positions in this list.
MIGRATIONS = (
    Migration(bindings.from_lists, is_repeated=True),
    Migration(sentences.task_facts),
    Migration(sentences.node_causes),
    Migration(sentences.empty_starts),
    Migration(missing_facts.deployment_states),
    Migration(missing_facts.rollouts),
    Migration(missing_facts.tags),
    Migration(unsafe_defaults.stateful_by_default),
    Migration(bindings.from_tasks),
    Migration(unsafe_defaults.leases_on_file_servers, awaits_upgrade=True),
    Migration(saved_data.from_slots, is_repeated=True),
    Migration(half_written.deployments, is_repeated=True),
)


def due_at_election(view: SwarmView) -> list[Migration]:
    """Return the migrations that a new leader runs one after the other, before anything else."""
    done = _count_done(view)
    due = (each for position, each in enumerate(MIGRATIONS) if position >= done or each.is_repeated)
    return [each for each in due if not each.awaits_upgrade]


def plan_next_migration(view: SwarmView) -> list[Action]:
    """Return the writes of the next migration that finds something, and the progress. Nothing during an upgrade."""
    done = _count_done(view)
    # the first leader begins before the swarm's first entry
    if view.cluster() is None or done >= len(MIGRATIONS) or not is_upgraded(view):
        return []
    actions: list[Action] = []
    while not actions and done < len(MIGRATIONS):
        actions, done = MIGRATIONS[done].plan(view), done + 1
    return [*actions, PROGRESS.put(view, PROGRESS_KEY, Progress(count=done))]


def progress_of_new_swarm() -> Action:
    return PROGRESS.create(PROGRESS_KEY, Progress(count=len(MIGRATIONS)))


def _count_done(view: SwarmView) -> int:
    return (PROGRESS.get(view, PROGRESS_KEY) or Progress()).count
