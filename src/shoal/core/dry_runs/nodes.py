"""What draining, demoting or removing a node would do. Each raises what the command would be refused with."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.cluster.sick_nodes import can_vote
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.drain import attempt_to_move
from shoal.core.data.volumes.moves.placement import leaves_by_move, with_availability
from shoal.core.data.volumes.only_copies import only_copies
from shoal.core.data.volumes.shared.lost_writers import obstacle_to_removal
from shoal.core.services.defaults import is_replicated
from shoal.core.status.host_failures import reasons_to_stop
from shoal.core.tasks.data_texts import source_text
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.language.texts import counted
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.states import Availability, NodeState, Role
from shoal.model.status.finding import listed


def drain_lines(view: SwarmView, node: Node, now_ns: int) -> list[str]:
    if is_down(node):
        return [f"Would start no task on {node_name(node, node.id)} when it is back. Its data can't move until then."]
    drained = with_availability(node, Availability.DRAIN)
    stays_down, homes = reasons_to_stop(view, node, now_ns), Homes(view)
    lines, stopped = [], []
    for task in filter(_is_present, view.tasks_of_node(node.id)):
        if (service := view.service(task.service_id)) is None:
            continue
        name = f"{service.spec.name}.{task.slot or node_name(node, node.id)}"
        if is_replicated(service.spec) and leaves_by_move(view, service, task.slot, drained):
            lines.append(_moving_line(view, service, task.slot, drained, now_ns))
        elif reason := stays_down.get(service.spec.name):
            lines.append(f"Would stop {name}, which then stays down: {reason}.")
        elif is_replicated(service.spec) and homes.waits(service, task.slot):
            lines.append(f"Would stop {name}, which then waits for the node.")
        else:
            stopped.append(name)
    if stopped:
        lines.append(f"Would stop {listed(sorted(stopped))}, and replace those that can run elsewhere.")
    return list(dict.fromkeys(lines)) or ["No task would be affected."]


def _is_present(task: Task) -> bool:
    return task.is_wanted and not task.status.state.is_terminal


def _moving_line(view: SwarmView, service: Service, slot: int, node: Node, now_ns: int) -> str:
    name, move = f"{service.spec.name}.{slot}", attempt_to_move(view, service, slot, node, [], "", now_ns)
    if move is None:
        return f"Would keep {name} running until the data that it needs has moved."
    if move.error:
        return f"Would keep {name} running on the node for now: {move.error}."
    target = node_name(view.node(move.target_id), move.target_id)
    return f"Would copy {listed(move.named_volumes)} to a node such as {target}, and then restart {name} there."


def demotion_lines(view: SwarmView, node: Node) -> list[str]:
    if node.spec.role != Role.MANAGER:
        return [f"Node {node_name(node, node.id)} is already a worker."]
    left = [each for each in view.nodes() if each.spec.role == Role.MANAGER and each.id != node.id]
    if not left:
        raise InvalidArgument("attempting to demote the last manager of the swarm")
    spare_count = sum(can_vote(view, each) for each in left) - (len(left) // 2 + 1)
    if spare_count < 0:
        outlook = "Too few of them are up for a majority."
    elif spare_count == 0:
        outlook = "Any further failure of a manager would then stop all changes."
    else:
        outlook = f"{counted(spare_count, 'manager')} could then fail."
    return [f"Would leave {counted(len(left), 'manager')}. {outlook}"]


def removal_lines(view: SwarmView, node: Node, *, is_forced: bool) -> Iterator[str]:
    name = node_name(node, node.id)
    if node.spec.role == Role.MANAGER or node.manager_status is not None:
        raise InvalidArgument(f"node {name} is a manager: first run shoal node demote {name}")
    lost, obstacle = list(map(source_text, only_copies(view, node))), obstacle_to_removal(view, node)
    if not is_forced and node.status.state == NodeState.READY:
        raise InvalidArgument(f"node {name} is not down and can't be removed")
    if not is_forced and (obstacle or lost):
        raise InvalidArgument(obstacle or f"node {name} has the only copy of {listed(lost)}: that needs --force")
    yield f"Would remove {name}, which has to join again to come back."
    if lost:
        yield f"Would give up the only copy of {listed(lost)}."
    if obstacle:
        yield f"Would override this: {obstacle}."
