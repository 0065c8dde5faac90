"""Says whether the traffic of an update switches at once, and keeps a way back until the new release has stood it."""

from __future__ import annotations

from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.slots import Slot
from shoal.core.orchestrate.update_context import UpdateContext
from shoal.core.settings.service import CANARY, PRIMARY, STRATEGY, is_routed
from shoal.model.objects import Service, Task
from shoal.model.rollouts import UpdateDefaults
from shoal.model.states import Verdict


def switches_at_once(service: Service, *, is_internal: bool = False) -> bool:
    """`is_internal`: the question is about the service's name on its networks, and not about its routes and ports."""
    labels = service.spec.labels
    has_own_rule = has_members(service) or any(setting.is_set(labels) for setting in (STRATEGY, CANARY, PRIMARY))
    if has_own_rule:
        return False
    if is_internal:
        # Such a service has no data. The tasks of any other may have to find each other by name.
        return service.update_defaults == UpdateDefaults.START_FIRST
    return is_routed(labels) or service.update_defaults != UpdateDefaults.DOCKER


def keeps_last_old_task(context: UpdateContext, slot: Slot, successor: Task) -> bool:
    """Whether a slot's old task stays until its successor has passed, since it is the last of its release.

    The first new tasks have had no visitors. If visitors crash them all, the old task takes the traffic back at once.
    """
    if context.is_rollback or not switches_at_once(context.service):
        return False
    if context.is_dirty(successor) or context.judge(successor) != Verdict.MONITORED:
        return False
    others = [
        task for other in context.slots.values() if other.place != slot.place for task in other.active if task.is_ready
    ]
    return bool(others) and not any(map(context.is_dirty, others))
