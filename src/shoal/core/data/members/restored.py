"""When no member has its data any more, one is restored from a backup, and the others start empty beside it.

Normally a member starts empty only while a majority works, or empty members could outvote the data. After a total loss
that would be for ever. If `db.2` is restored then, it is the *seed*. `db.1` and `db.3` are *unseeded*, and may start
empty as soon as the seed has started.
"""

from __future__ import annotations

from shoal.core.cluster.recovery import holds_backups
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.members.homes import members_of
from shoal.core.members.quorum import has_members
from shoal.core.services.data_sources import has_source, planned_slots
from shoal.core.settings.service import BACKUP_EXTERNAL
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.members import MEMBERS, Members
from shoal.model.objects import Service
from shoal.model.states import TaskState
from shoal.model.volumes.moves import Move
from shoal.model.volumes.records import CopyState


def has_other_data(view: SwarmView, service: Service, slot: int) -> bool:
    """Whether another member has a current copy. After a recovery, the hosts that are down won't return."""
    catalog = Catalog(view)
    for user in catalog.firm_bindings_of_service(service.spec.name):
        is_given_up = holds_backups(view) and is_down(view.node(user.node_id))
        is_mounted = has_source(service, user.slot, user.source)
        if user.slot != slot and is_mounted and catalog.copy_of(user).state == CopyState.CURRENT and not is_given_up:
            return True
    return False


def restores_itself(view: SwarmView, service: Service, slot: int) -> bool:
    """Whether all members may start empty: the service has a backup of its own, and there is no copy to outvote."""
    if not BACKUP_EXTERNAL.of(service.spec.labels):
        return False
    return slot in members_of(view, service).unseeded or not has_other_data(view, service, slot)


def seeded_by(members: Members, service: Service, slot: int) -> Members:
    return replace(members, seed_slot=slot, unseeded=tuple(other for other in planned_slots(service) if other != slot))


def plan_seed(view: SwarmView, move: Move) -> list[Action]:
    """Return what the entry that completes a restore writes about the members that it concerns."""
    if not move.is_restore:
        return []
    actions = []
    for name, slot in dict(move.slots).items():
        service = view.service_named(name)
        if service is not None and has_members(service) and not has_other_data(view, service, slot):
            actions.append(MEMBERS.put(view, service.id, seeded_by(members_of(view, service), service, slot)))
    return actions


def can_copy_from_seed(view: SwarmView, service: Service, slot: int) -> bool:
    """Whether the restored member has started. It may need a second member before it can become ready."""
    members = members_of(view, service)
    if slot not in members.unseeded:
        return False
    for task in view.tasks_of_service(service.id):
        state, container = task.status.state, task.status.container
        is_starting = state == TaskState.STARTING and container is not None and bool(container.pid)
        is_seed = task.slot == members.seed_slot and task.is_wanted and not is_down(view.node(task.node_id))
        if is_seed and (is_starting or state == TaskState.RUNNING):
            return True
    return False
