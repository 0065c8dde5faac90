"""Decides when a member whose data is lost may start empty, so that the others rebuild it, and on which nodes.

For example, the node of `db.3` is removed. If `db.1` and `db.2` work, `db.3` starts on a node that has neither another
member nor a volume of its name. Without a majority it waits, since empty members could outvote the one with the data.
Only one member is rebuilt at a time.
"""

from __future__ import annotations

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.members.homes import members_of, nodes_of_other_members
from shoal.core.data.members.restored import can_copy_from_seed, restores_itself, seeded_by
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import has_volume
from shoal.core.members.primary import primary_of
from shoal.core.members.quorum import has_majority
from shoal.core.placement.filters import takes_tasks
from shoal.core.services.data_sources import is_folder, is_volume_name, sources_of
from shoal.core.services.defaults import wanted_replicas
from shoal.core.settings.service import QUORUM, REPLACE_AFTER
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.silent_nodes import down_since_ns
from shoal.core.tasks.waits import new_wait
from shoal.core.view import SwarmView
from shoal.language.texts import duration_text
from shoal.model.actions import Action, PatchTask
from shoal.model.base import Struct, replace
from shoal.model.members import MEMBERS, MemberHome
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.states import TaskState
from shoal.model.status.waits import Wait, WaitKind
from shoal.model.volumes.records import Binding


class Rebuild(Struct):
    """Either the nodes on which a lost member may start, or what it waits for."""

    lost: MemberHome
    node_ids: tuple[str, ...] = ()
    waits_for: Wait | None = None
    wake_at_ns: int | None = None


def plan_rebuild(view: SwarmView, homes: Homes, task: Task, service: Service, now_ns: int) -> Rebuild | None:
    """Return how to go on with a member that can't return to its data; None if it can, or never had any."""
    home = members_of(view, service).homes.get(task.slot)
    names = [source.name for source in sources_of(view.revision_of(task).spec, service.id, task.slot)]
    bindings = list(filter(None, (homes.catalog.newest_binding(service.spec.name, task.slot, name) for name in names)))
    if home is None or any(_has_moved(homes.catalog, home, binding) for binding in bindings):
        return None
    node = view.node(home.node_id)
    if node is not None and not is_down(node):
        if home.is_rebuilding and all(has_volume(view, node, name) or is_folder(name) for name in names):
            return Rebuild(lost=home, node_ids=(node.id,))
        # The home may be inherited from an earlier service of this name. If the owner has removed the volume between
        # the two services, no record says so.
        is_inherited = home.rank < service.meta.created_version
        is_given_up = is_inherited and not bindings and not any(has_volume(view, node, name) for name in names)
        if not home.is_rebuilding and not is_given_up and not any(map(homes.catalog.is_gone, bindings)):
            return None
    taken = nodes_of_other_members(view, service, task.slot)
    free = [other for other in view.nodes() if other.id not in taken]
    # nodes that have the member's volumes already, so that it needn't start empty
    provided = []
    for other in free:
        has_all_volumes = bool(names) and set(names) <= set(other.volumes or ())
        if is_down(other) or not has_all_volumes or _has_old_copy(homes.catalog, other, service, task.slot):
            continue
        has_joined_again = other.description.hostname == home.hostname
        is_provided_by_hand = node is None and not has_majority(view, service)
        if has_joined_again or is_provided_by_hand:
            provided.append(other.id)
    if provided:
        return Rebuild(lost=home, node_ids=tuple(provided))
    if node is not None and is_down(node) and (wait := _wait_for_node(view, task, service, node, now_ns)):
        for_node, due_ns = wait
        return Rebuild(lost=home, waits_for=for_node, wake_at_ns=due_ns)
    usable = filter(takes_tasks, free)
    empty = tuple(other.id for other in usable if not any(has_volume(view, other, name) for name in names))
    if reason := _obstacle(view, service, task.slot, names, bool(empty)):
        return Rebuild(lost=home, waits_for=reason)
    return Rebuild(lost=home, node_ids=empty)


def _has_moved(catalog: Catalog, home: MemberHome, binding: Binding) -> bool:
    """Whether a member's data has got another node since its home was recorded: by a move, a restore or a new join."""
    if binding.is_provisional or binding.node_id == home.node_id:
        return False
    return binding.rank > home.rank or catalog.holder(binding.source, home.node_id) == binding.node_id


def _has_old_copy(catalog: Catalog, node: Node, service: Service, slot: int) -> bool:
    return any(
        (user.node_id, user.slot) == (node.id, slot) for user in catalog.firm_bindings_of_service(service.spec.name)
    )


def _wait_for_node(
    view: SwarmView, task: Task, service: Service, node: Node, now_ns: int
) -> tuple[Wait, int | None] | None:
    """Return the wait for a node that is down, and its end; None once it is over. A primary's wait has no end."""
    name, after_ns = node_name(node, node.id), REPLACE_AFTER.of(service.spec.labels)
    due_ns = down_since_ns(view, node) + after_ns
    primary = primary_of(view, service.id)
    if not after_ns or (primary is not None and primary.slot == task.slot):
        return new_wait(WaitKind.MEMBER_NODE, service.spec.name, node=name), None
    wait = new_wait(WaitKind.NODE_RETURN, service.spec.name, node=name, limit=duration_text(after_ns))
    return (wait, due_ns) if due_ns > now_ns else None


def _obstacle(view: SwarmView, service: Service, slot: int, names: list[str], has_empty_node: bool) -> Wait | None:
    """Return why a member must not start empty now, or None."""
    if has_empty_node and restores_itself(view, service, slot):
        return None
    if not has_majority(view, service) and not can_copy_from_seed(view, service, slot):
        volumes = " and ".join(filter(is_volume_name, names))
        by_hand = f"restore or create the volume {volumes} on a free node" if volumes else f"remove the label {QUORUM}"
        return new_wait(WaitKind.MAJORITY, service.spec.name, step=by_hand)
    for other, home in members_of(view, service).homes.items():
        node = view.node(home.node_id)
        if other != slot and other <= wanted_replicas(service) and home.is_rebuilding and node and takes_tasks(node):
            return new_wait(WaitKind.REBUILD, service.spec.name, slot=str(other))
    if not has_empty_node:
        return new_wait(WaitKind.EMPTY_NODE, service.spec.name)
    return None


def plan_new_home(view: SwarmView, task: Task, service: Service, node: Node) -> list[Action]:
    """Return what gives a member its new node for good: a task on the old one must not go on if that returns."""
    before = members_of(view, service)
    if task.slot not in before.unseeded and restores_itself(view, service, task.slot):
        before = seeded_by(before, service, task.slot)
    home = MemberHome(
        node_id=node.id, hostname=node_name(node, node.id), rank=task.meta.created_version, is_rebuilding=True
    )
    actions = [MEMBERS.put(view, service.id, replace(before, homes=before.homes | {task.slot: home}))]
    for other in view.tasks_of_service(service.id):
        is_elsewhere = other.node_id not in ("", node.id)
        if other.slot == task.slot and other.is_wanted and is_elsewhere:
            actions.append(PatchTask(id=other.id, desired_state=TaskState.SHUTDOWN))
    return actions
