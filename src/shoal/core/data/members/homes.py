"""The nodes of a service's members, which the next service of its name inherits with the data.

For example, a stack with three members of etcd is removed and deployed again. The new service has another id, but each
slot must return to its node. So the old record stays while some of the data does.
"""

from __future__ import annotations

from shoal.core.data.copies.catalog import Catalog
from shoal.core.members.quorum import has_members, ready_members, stored_members
from shoal.core.services.data_sources import sources_of
from shoal.core.services.defaults import wanted_replicas
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.members import MEMBERS, MemberHome, Members
from shoal.model.objects import Service, node_name
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.records import CopyState


def members_of(view: SwarmView, service: Service) -> Members:
    members = stored_members(view, service)
    if members.homes:
        return members
    return replace(members, homes=_inherited(view, service))


def _inherited(view: SwarmView, service: Service) -> dict[int, MemberHome]:
    """Return the homes of the removed service whose data this one takes up."""
    newest_first = sorted(view.records(MEMBERS.topic), key=lambda record: -record.meta.version)
    for members in map(MEMBERS.decode, newest_first):
        if members.service_name == service.spec.name:
            sources = {source.name for slot in members.homes for source in sources_of(service.spec, service.id, slot)}
            if sources & surviving_data(view, members):
                return members.homes
    return {}


def surviving_data(view: SwarmView, members: Members) -> set[str]:
    catalog = Catalog(view)
    return {
        binding.source
        for binding in catalog.firm_bindings_of_service(members.service_name)
        if catalog.copy_of(binding).state != CopyState.LOST
    }


def is_kept_for_next_service(view: SwarmView, members: Members) -> bool:
    """Whether the record of a removed service must stay for the next service of its name."""
    next_service = view.service_named(members.service_name)
    has_inherited = next_service is not None and bool(stored_members(view, next_service).homes)
    return not has_inherited and bool(surviving_data(view, members))


def nodes_of_other_members(view: SwarmView, service: Service, slot: int) -> set[str]:
    """Return the nodes that a slot must keep off: those with another member's task or data, or about to get it."""
    if not has_members(service):
        return set()
    other_slots = set(range(1, wanted_replicas(service) + 1)) - {slot}
    node_ids = {task.node_id for task in view.tasks_of_service(service.id) if task.slot != slot and task.is_wanted}
    for other, home in members_of(view, service).homes.items():
        if other in other_slots:
            node_ids.add(home.node_id)
    for move in MOVES.all(view).values():
        moves_other = any((service.spec.name, other) in move.slots for other in other_slots)
        if moves_other and not move.is_tidy and not move.error:
            node_ids.add(move.target_id)
    return node_ids


def plan_homes(view: SwarmView, service: Service) -> list[Action]:
    """Record the nodes on which members run."""
    before = members_of(view, service)
    homes = dict(before.homes)
    for task in view.tasks_of_service(service.id):
        node, home = view.node(task.node_id), homes.get(task.slot)
        if node is not None and task.is_wanted and task.running_since_ns:
            rank = home.rank if home and home.node_id == node.id else task.meta.created_version
            if home is None or rank >= home.rank:
                homes[task.slot] = MemberHome(node_id=node.id, hostname=node_name(node, node.id), rank=rank)
    unseeded = tuple(slot for slot in before.unseeded if slot not in ready_members(view, service))
    after = replace(before, homes=homes, service_name=service.spec.name, unseeded=unseeded)
    if not homes or after == MEMBERS.get(view, service.id):
        return []
    return [MEMBERS.put(view, service.id, after)]
