"""Why volumes can't go to a node, or not yet. Each function returns a reason with its remedy, or nothing.

An *obstacle* refuses or ends a move, as when the target has a volume of that name. A *reason to wait* only delays the
stop of its tasks, as when a job is still running.
"""

from __future__ import annotations

from shoal.core.data.copies.dead_pools import has_lost_data
from shoal.core.data.members.homes import nodes_of_other_members
from shoal.core.data.volumes.moves.groups import (
    Group,
    anonymous_beside,
    direct_users,
    group_of,
    has_volume,
    must_finish,
    tasks_using,
)
from shoal.core.data.volumes.moves.outdated import is_outdated_on
from shoal.core.members.quorum import reason_to_keep_any
from shoal.core.orchestrate.phase import is_under_way
from shoal.core.placement.filters import first_failure
from shoal.core.placement.nodes import survey
from shoal.core.placement.requests import request_of
from shoal.core.services.data_sources import MAX_VOLUMES_REPORTED, has_slots, overlap, sources_of
from shoal.core.services.defaults import is_job
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import HOME, ONE_OFF
from shoal.core.tasks.data_texts import removal_advice, source_text
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Node, Service, node_name
from shoal.model.states import NodeState, TaskState
from shoal.model.volumes.moves import MOVES, Move


def node_obstacle(node: Node) -> str:
    """Return why a node can't be asked to work on its volumes."""
    name = node_name(node, node.id)
    if node.status.state != NodeState.READY:
        return f"node {name} is {'down' if node.status.state == NodeState.DOWN else 'not connected'}"
    if node.volumes is None:
        return f"node {name} has more than {MAX_VOLUMES_REPORTED} volumes, and doesn't list them: remove some"
    return ""


def slot_obstacle(service: Service, slot: int, *, is_restore: bool = False) -> str:
    """Return what ties a slot to its node, besides volumes that can be moved."""
    # without the label, what it only reads is no source; the new node checks that it has that
    spec = replace(service.spec, labels=HOME.removed_from(service.spec.labels))
    for source in sources_of(spec, service.id, slot):
        if not (source.can_be_saved if is_restore else source.is_portable):
            return (
                f"service {spec.name} also writes to {source_text(source.name)}, and Shoal moves no directories of the "
                "system, volumes with options, or names that depend on the node: keep that data in a plain volume"
            )
    return ""


def placement_obstacle(
    view: SwarmView, group: Group, source_id: str, target: Node, now_ns: int, *, is_restore: bool = False
) -> str:
    """Return why the slots of a group couldn't run on another node."""
    for task in direct_users(view, group.volumes, source_id):
        spec = view.revision_of(task).spec
        if not has_slots(spec):
            return f"the global service {spec.name} uses the volume on its node: remove that service or its mount"
    info = survey([target], view, now_ns)[target.id]
    for user in group.users:
        service = user.service
        if ONE_OFF.is_set(service.spec.labels):
            continue  # the move waits for its end
        if obstacle := slot_obstacle(service, user.slot, is_restore=is_restore):
            return obstacle
        if target.id in nodes_of_other_members(view, service, user.slot):
            return (
                f"node {node_name(target, target.id)} has another member of service {service.spec.name}: choose another"
            )
        tasks = [task for task in view.tasks_of_service(service.id) if task.slot == user.slot and task.is_wanted]
        is_encrypted = any(attachment.encrypted for task in tasks for attachment in task.attachments)
        request = request_of(service.spec, service, service.id, service.spec_version, is_encrypted=is_encrypted)
        failure = first_failure(request, info)
        if failure is not None:
            lack = failure.reason
            return f"node {node_name(target, target.id)} can't run service {service.spec.name} ({lack}): choose another"
        # the next slot must fit beside this one
        info.add(service.id, request.needs)
    return ""


def late_obstacle(view: SwarmView, move: Move, now_ns: int) -> str:
    """Return what has changed during the copy, so that the tasks must not be stopped."""
    target, source = view.node(move.target_id), view.node(move.source_id)
    if target is None or source is None or source is target:
        return ""
    group = group_of(view, move.volumes, source.id, is_failover=move.is_failover)
    for name in group.volumes:
        if name not in move.volumes and has_volume(view, source, name) and not move.is_restore:
            return f"its service has got the volume {name} meanwhile: try again"
    if not move.is_restore and not set(anonymous_beside(view, move.volumes, source.id)) <= set(move.anonymous):
        return "its task was replaced meanwhile, and has other anonymous volumes: try again"
    return placement_obstacle(
        view, group, source.id, target, now_ns, is_restore=move.is_restore and not move.is_failover
    )


def name_obstacle(view: SwarmView, volumes: tuple[str, ...], target: Node) -> str:
    """Return why a node can't get volumes of these names. A move only replaces outdated data."""
    name = node_name(target, target.id)
    for volume in volumes:
        if volume in (target.volumes or ()) and not is_outdated_on(view, volume, target.id):
            return (
                f"node {name} has a volume {volume} already; if you don't need it, on {name}: {removal_advice(volume)}"
            )
    return ""


def conflicting_move(view: SwarmView, volumes: tuple[str, ...], node_ids: tuple[str, ...]) -> Move | None:
    """Return a move of one of these volumes that is under way, or has yet to tidy up on one of these nodes."""
    for move in MOVES.all(view).values():
        is_in_the_way = not move.has_ended or (not move.is_tidy and move.spare_id in node_ids)
        if is_in_the_way and overlap(move.volumes, volumes):
            return move
    return None


def unfinished_work(view: SwarmView, volumes: tuple[str, ...], node_id: str) -> str:
    """Name a job that is using these volumes, and whose work a stop would cut short."""
    for task in tasks_using(view, volumes, node_id):
        if must_finish(view, task) and not has_lost_data(view, node_id):
            spec = view.revision_of(task).spec
            is_declared = is_job(spec) or has_scheduled_runs(spec) or ONE_OFF.is_set(spec.labels)
            if is_declared:
                return f"job {spec.name} is running"
            return f"job {spec.name} is running; if it is no job, give it a restart policy"
    return ""


def reason_to_wait(view: SwarmView, volumes: tuple[str, ...], node_id: str) -> str:
    """Return why the tasks that use volumes on a node shouldn't be stopped just now."""
    if reason := unfinished_work(view, volumes, node_id):
        return reason
    for task in tasks_using(view, volumes, node_id):
        service = view.service(task.service_id)
        if service is None or not task.is_wanted:
            continue
        name, tasks = service.spec.name, view.tasks_of_service(service.id)
        wanted_in_slot = sum(other.slot == task.slot and other.is_wanted for other in tasks)
        if is_under_way(service) or (has_slots(service.spec) and wanted_in_slot > 1):
            return f"service {name} is being updated"
        for other in tasks:
            # members of a cluster are away one at a time
            is_coming = other.replaces and other.is_wanted and other.status.state < TaskState.RUNNING
            if is_coming and other.slot != task.slot:
                return f"slot {other.slot} of service {name} is starting"
    return reason_to_keep_any(view, tasks_using(view, volumes, node_id))
