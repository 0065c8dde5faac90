"""Decides for each task whether it serves, keeps its connections or is reset, and why. Pure.

The rules apply in this order: the task's own state, the primary, last resorts, stalled disks, one release at a time,
and nodes that are away.
"""

from __future__ import annotations

from collections.abc import Container

from shoal.core.cluster.shutdown import has_said_goodbye, shutdown_stage
from shoal.core.cluster.sick_nodes import stalled_node_ids
from shoal.core.dispatch.ingress import is_serving
from shoal.core.dispatch.one_release import with_one_release
from shoal.core.dispatch.open_ports import with_last_resorts, with_last_resorts_by_node
from shoal.core.dispatch.traffic_reasons import Reason, Traffic, own_traffic, serving_tasks
from shoal.core.members.primary import primary_of
from shoal.core.members.quorum import has_members
from shoal.core.paths.reports import nodes_that_still_reach
from shoal.core.services.stateful import has_no_data
from shoal.core.settings.service import INGRESS_POLICY, PRIMARY
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.silent_nodes import is_lost, is_silent
from shoal.core.view import SwarmView
from shoal.model.objects import Node, Service, Task
from shoal.model.states import HostState, ShutdownStage


def traffic_of(
    view: SwarmView, service_id: str, *, is_internal: bool = False, kept_ids: Container[str] = ()
) -> list[Traffic]:
    """Return the decision about each task of a service.

    Args:
        view: has the tasks and their nodes.
        service_id: of the service, which may have been removed.
        is_internal: for traffic between containers. The last requests on a host that shuts down may still need the
            database beside them, whereas requests from outside have to cease.
        kept_ids: tasks that must stop, but serve until those that depend on them have stopped.
    """
    service, primary = view.service(service_id), primary_of(view, service_id)
    has_primary_check = service is not None and PRIMARY.is_set(service.spec.labels)
    present: list[Traffic] = []
    away: list[tuple[Traffic, Node]] = []
    for task in view.tasks_of_service(service_id):
        node = view.node(task.node_id)
        away_node = node if node is not None and _is_away(node) else None
        traffic = own_traffic(task, is_kept=away_node is None and task.id in kept_ids)
        if has_primary_check and _is_standby(view, task, primary):
            traffic = traffic.held_back(Reason.NOT_PRIMARY)
        if away_node is None:
            present.append(traffic)
        else:
            away.append((traffic, away_node))
    stays_on_node = not is_internal and service is not None and INGRESS_POLICY.of(service.spec.labels) == "local"
    present = with_last_resorts_by_node(view, present) if stays_on_node else with_last_resorts(view, present)
    if len(present) > 1 and (stalled := stalled_node_ids(view)):
        present = _avoiding(stalled, present)
    if len(present) > 1 and service is not None and not stays_on_node:
        present = with_one_release(view, service, present, is_internal=is_internal)
    if not away:
        return present
    is_quorum = service is not None and has_members(service)
    needed_ids = {traffic.task.id for traffic, _ in away if is_quorum or traffic.task is primary}
    return present + _on_absent_nodes(view, away, serving_tasks(present), needed_ids, is_internal=is_internal)


def _on_absent_nodes(
    view: SwarmView, away: list[tuple[Traffic, Node]], others: list[Task], needed_ids: set[str], *, is_internal: bool
) -> list[Traffic]:
    """Such a task gets no new connections, unless it may still run and none of the `others` could take them.

    `needed_ids`: the members of a quorum and the primary, whose peers must find them by name.
    """
    decisions, has_others = [traffic for traffic, _ in away], bool(others)
    serving_node_ids, found = {task.node_id for task in others}, list[Traffic]()
    if not has_others:
        decisions = with_last_resorts(view, decisions)
    for traffic, (_, node) in zip(decisions, away, strict=True):
        task = traffic.task
        reaching_ids = {other.id for other in nodes_that_still_reach(view, node)} if is_silent(node) else set()
        # the managers may have lost a node that its peers and clients still reach
        is_last_resort = not has_others and not has_said_goodbye(node)
        may_still_run = node.status.host != HostState.LOST if is_down(node) else is_internal
        if _is_given_up(view, task, node, has_others=has_others, is_reached=bool(reaching_ids)):
            decided = Traffic(task, Reason.NODE_GONE)
        elif task.is_wanted and reaching_ids and reaching_ids.isdisjoint(serving_node_ids):
            # Either side of the broken path may be the one that works, so each node chooses for itself.
            decided = traffic
        elif task.id in needed_ids or is_last_resort or may_still_run:
            decided = traffic.held_back(Reason.NODE_AWAY) if has_others else traffic
        else:
            decided = Traffic(task, Reason.NODE_LEAVING)
        found.append(decided)
        if decided.serves:
            serving_node_ids.add(task.node_id)
    return found


def surely_serves_outside(view: SwarmView, service: Service, node_ids: set[str]) -> bool:
    """Whether `traffic_of` is certain to have a serving task on another node. This stops at the first one."""
    if PRIMARY.is_set(service.spec.labels):
        return False
    excluded_ids = node_ids | stalled_node_ids(view)
    for task in filter(is_serving, view.tasks_of_service(service.id)):
        node = view.node(task.node_id)
        if node is not None and node.id not in excluded_ids and not _is_away(node):
            return True
    return False


def _is_away(node: Node) -> bool:
    return is_down(node) or shutdown_stage(node) >= ShutdownStage.DRAINING


def _avoiding(node_ids: set[str], decisions: list[Traffic]) -> list[Traffic]:
    """Hold the tasks of these nodes back if another task serves."""
    if not any(each.serves for each in decisions if each.task.node_id not in node_ids):
        return decisions
    return [each.held_back(Reason.STALLED_DISK) if each.task.node_id in node_ids else each for each in decisions]


def _is_standby(view: SwarmView, task: Task, primary: Task | None) -> bool:
    """Tasks from before the service had the check go on serving until there is a primary."""
    return task is not primary and (primary is not None or PRIMARY.is_set(view.revision_of(task).spec.labels))


def _is_given_up(view: SwarmView, task: Task, node: Node, *, has_others: bool, is_reached: bool) -> bool:
    """Whether a task's clients are better off connecting again than waiting for its node."""
    if shutdown_stage(node) == ShutdownStage.STOPPED:
        return True
    # A host without its daemon still sends its own clients to the task, which needs its peers to answer them.
    if not is_silent(node):
        return False
    # the attachment of a standalone container has no revision
    is_stateless = task.container is None and has_no_data(view.revision_of(task).spec)
    # A host that only the leader has lost still sends its visitors to a task behind a route or a published port.
    is_in_mesh = any(not attachment.driver for attachment in task.attachments)
    if is_stateless and is_in_mesh and is_reached:
        return False
    if not task.is_wanted:
        return True
    return has_others and is_stateless and is_lost(view, node)
