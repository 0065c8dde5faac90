"""Says which release a slot should run. Restarts, drains and scaling ask here, so none of them spreads a release."""

from __future__ import annotations

from typing import Any

from shoal.core.orchestrate.blue_green import is_ahead, remaining_version
from shoal.core.orchestrate.comparison import is_same_release
from shoal.core.orchestrate.phase import IN_DOUBT, withholds
from shoal.core.orchestrate.slots import Slot, suits
from shoal.core.orchestrate.trial import has_worked_for
from shoal.core.orchestrate.update_context import UpdateContext
from shoal.core.settings.service import CANARY
from shoal.model.objects import Revision, Task
from shoal.model.rollouts import SlotKey
from shoal.model.states import Phase, TaskState


def version_for(context: UpdateContext, place: SlotKey, outdated: Task | None = None) -> int:
    """Return the revision of a slot's next task. `outdated`: the task of an earlier release that it follows, if any."""
    earlier = _stable_for(context, place) if outdated is None else _kept_revision(context, outdated)
    if earlier is None or not suits(earlier.spec, context.nodes.get(str(place))):
        return context.service.spec_version
    return earlier.spec_version


def _stable_for(context: UpdateContext, place: SlotKey) -> Revision | None:
    rollout = context.rollout
    if rollout.phase not in IN_DOUBT or place in rollout.committed:
        return None
    stable = context.lookups.revision(rollout.stable_version)
    return None if stable is None or is_same_release(stable.spec, context.service.spec) else stable


def _kept_revision(context: UpdateContext, outdated: Task) -> Revision | None:
    phase = context.rollout.phase
    # what the rollback was to return to has failed, and this task worked
    is_better = phase == Phase.ROLLBACK_PAUSED and has_worked_for(outdated, context.config.monitor, context.now_ns)
    is_kept = phase in IN_DOUBT or is_better or withholds(context.service)
    return context.revision_of(outdated) if is_kept and not outdated.withheld else None


def fields_of_new_slots(context: UpdateContext, places: list[SlotKey]) -> dict[SlotKey, dict[str, Any]]:
    """Return the fields for `Plan.create` of the first task in each of some new slots."""
    candidate = context.service.spec_version
    versions = {place: remaining_version(context, place) or version_for(context, place) for place in places}
    if context.rollout.phase == Phase.AWAITING_PROMOTION and not withholds(context.service):
        # only canaries that were all scaled away come back
        is_missing = all(map(context.has_outdated, context.all_slots))
        count = trial_size(context, len(context.all_slots) + len(places)) if is_missing else 0
        # these slots get the candidate whenever they return, so they count even while they are away
        committed = context.rollout.committed
        others = [place for place in places if place not in committed]
        versions |= dict.fromkeys(others[: max(count - len(committed), 0)], candidate)
    withheld_version = candidate if is_ahead(context) else None
    return {
        place: {"spec_version": version, "withheld": version == withheld_version} for place, version in versions.items()
    }


def version_to_restore(context: UpdateContext, slot: Slot) -> int | None:
    """Return the revision that a slot gets back because a failed update has left it with nothing that works."""
    if context.rollout.phase != Phase.PAUSED or slot.is_working or slot.latest.withheld or context.has_outdated(slot):
        return None
    may_be_starting = any(TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING for task in slot.wanted)
    if may_be_starting and not context.starts_first:
        return None
    version = version_for(context, slot.place)
    return None if version in (context.service.spec_version, slot.latest.spec_version) else version


def trial_size(context: UpdateContext, slot_count: int) -> int:
    """Return how many of some slots the canaries may have; without canaries, the first batch."""
    canary = CANARY.of(context.service.spec.labels)
    if canary is None:
        return context.config.parallelism or slot_count
    return min(canary.slots_of(slot_count), slot_count - context.rollout.spares_a_slot)


def release_ranks(context: UpdateContext, remaining_count: int) -> dict[SlotKey, int]:
    """Rank the slots for scaling down by their releases: the lowest go first.

    A candidate that is in doubt keeps no more than its trial needs, and never the last slot.
    """
    phase = context.rollout.phase
    candidates = sorted(place for place, slot in context.slots.items() if not context.has_outdated(slot))
    if phase not in (Phase.ACCEPTED, Phase.ROLLBACK_PAUSED, *IN_DOUBT):
        return dict.fromkeys(context.slots, 0) | dict.fromkeys(candidates, 1)
    ranks = {place: int(has_stable(context, slot)) for place, slot in context.slots.items()}
    if phase in (Phase.TRIAL, Phase.AWAITING_PROMOTION):
        ranks |= dict.fromkeys(candidates, -1)
        kept_count = min(trial_size(context, remaining_count), remaining_count - 1)
        ranks |= dict.fromkeys(candidates[:kept_count], 2)
    return ranks


def has_stable(context: UpdateContext, slot: Slot) -> bool:
    """Whether a slot has a task of the stable release, not only of the candidate or of one that was given up."""
    stable = context.lookups.revision(context.rollout.stable_version)
    if stable is None:
        return context.has_outdated(slot)
    return any(is_same_release(context.revision_of(task).spec, stable.spec) for task in slot.present)
