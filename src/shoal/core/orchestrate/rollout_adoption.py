"""Derives the rollout of a service that has none: a new one, or one that Shoal 0.4 or earlier has written last.

Only here are a rollout's facts guessed from the history of tasks. Trials and deadlines begin anew.
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.orchestrate.phase import FINISHED, shown_phase, stored_rollout
from shoal.core.orchestrate.slots import RevisionOf, age_key, is_dirty
from shoal.core.orchestrate.trial import has_started, has_worked_for
from shoal.core.services.defaults import UPDATE_MONITOR_NS
from shoal.core.services.update_order import updates_start_first
from shoal.model.base import replace
from shoal.model.objects import Service, Task
from shoal.model.rollouts import Rollout
from shoal.model.states import Phase


def rollout_of(service: Service, tasks: Collection[Task], revision_of: RevisionOf) -> Rollout:
    """Return the stored rollout of a service, or the one that its status and its tasks suggest."""
    if (stored := stored_rollout(service)) is not None:
        return stored
    rollout = rollout_from_status(service)
    if rollout.phase in FINISHED or service.spec_version == 1:
        return rollout
    started = sorted(filter(has_started, tasks), key=age_key)
    outdated = {task.id: task for task in started if is_dirty(task, service, revision_of, None)}
    worked = (task for task in outdated.values() if has_worked_for(task, UPDATE_MONITOR_NS, service.meta.updated_at_ns))
    earlier_versions = [task.spec_version for task in worked if task.spec_version <= service.previous_spec_version]
    last_started = {task.slot or task.node_id: task for task in started}
    committed = tuple(place for place, task in last_started.items() if task.id not in outdated)
    return replace(
        rollout,
        stable_version=max(earlier_versions, default=0),
        committed=() if updates_start_first(service.spec, service.update_defaults) else committed,
    )


def rollout_from_status(service: Service) -> Rollout:
    status, phase = service.update_status, shown_phase(service)
    rollout = Rollout(phase=phase, first_version=service.spec_version, candidate_version=service.spec_version)
    if status is None:
        return rollout
    return replace(
        rollout,
        is_trusted=phase == Phase.ROLLING_BACK,
        is_promoted=phase == Phase.SPREADING,
        spares_a_slot=phase == Phase.AWAITING_PROMOTION,
        started_at_ns=status.started_at_ns,
        completed_at_ns=status.completed_at_ns,
        message=status.message,
        cause=status.cause,
    )
