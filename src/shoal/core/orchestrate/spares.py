"""Starts the candidate in the other slots during its trial, so that all monitoring periods pass at the same time.

Such a task is a spare. It is no part of its slot until the update takes it as the successor. Until then, it gets
traffic only together with its whole release (`core/dispatch/one_release.py`).
A spare that has failed or found no room is dropped. Its slot then gets an ordinary successor, with a full period.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.orchestrate.phase import is_canary_phase
from shoal.core.orchestrate.plan import NewId, Plan, task_label
from shoal.core.orchestrate.slots import Slot, age_key, must_leave
from shoal.core.orchestrate.update_context import UpdateContext
from shoal.core.orchestrate.update_progress import UpdateProgress
from shoal.core.settings.service import STRATEGY
from shoal.model.actions import SwitchTraffic
from shoal.model.base import replace
from shoal.model.objects import Task
from shoal.model.rollouts import Rollout, UpdateDefaults
from shoal.model.states import Phase, TaskState, Verdict

# each one also opens its connections to the database
MAX_SPARES = 9


def set_apart(tasks: Iterable[Task]) -> tuple[tuple[Task, ...], tuple[Task, ...]]:
    """Return the tasks that belong to slots, and the spares."""
    members, spares = list[Task](), list[Task]()
    for task in tasks:
        (spares if task.withheld and task.began_as_spare else members).append(task)
    return tuple(members), tuple(spares)


def start(plan: Plan, context: UpdateContext, progress: UpdateProgress, new_id: NewId) -> Rollout:
    """Create the spares once the first new task works: it may have migrated a database, which others mustn't do too."""
    rollout = context.rollout
    is_due = rollout.phase == Phase.TRIAL and not rollout.has_started_spares and progress.slots_with(Verdict.MONITORED)
    if not is_due or not progress.outdated or not _uses_spares(context):
        return rollout
    for slot in progress.outdated[:MAX_SPARES]:
        plan.create(
            context.service,
            new_id,
            context.now_ns,
            TaskState.RUNNING,
            "a spare for the update",
            *slot.number_and_node,
            withheld=True,
            began_as_spare=True,
        )
    return replace(rollout, has_started_spares=True)


def _uses_spares(context: UpdateContext) -> bool:
    service = context.service
    is_staged = is_canary_phase(service) or STRATEGY.is_set(service.spec.labels)
    config = service.spec.update_config
    has_own_pace = config is not None and bool(config.order or config.delay or config.parallelism != 1)
    return service.update_defaults == UpdateDefaults.START_FIRST and not is_staged and not has_own_pace


def drop_useless(plan: Plan, context: UpdateContext) -> None:
    for spare in context.spares:
        if not _is_useful(context, spare):
            plan.desire(spare, TaskState.REMOVE, "the update has no use for this spare")


def _is_useful(context: UpdateContext, spare: Task) -> bool:
    slot = context.slots.get(spare.slot or spare.node_id)
    if slot is None or context.rollout.phase not in (Phase.TRIAL, Phase.SPREADING) or not _uses_spares(context):
        return False
    is_lost = spare.status.state.is_terminal or must_leave(spare, context.nodes.get(spare.node_id), context.revision_of)
    # a successor is always the newest task of its slot
    is_newest = age_key(spare) > age_key(slot.latest)
    return spare.is_wanted and is_newest and not is_lost and not context.is_dirty(spare)


def spare_of(context: UpdateContext, slot: Slot) -> Task | None:
    """Return the spare that can become a slot's successor. One whose node hasn't admitted it yet can't."""
    own = (each for each in context.spares if (each.slot or each.node_id) == slot.place)
    return next((each for each in own if each.status.state >= TaskState.READY and _is_useful(context, each)), None)


def take(plan: Plan, context: UpdateContext, spare: Task) -> None:
    service = context.service
    action = SwitchTraffic(service_id=service.id, spec_version=service.spec_version, released_task_ids=(spare.id,))
    plan.add(action, f"{task_label(spare)}: update, with its spare")
    plan.wake(context.now_ns)
