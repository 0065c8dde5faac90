"""Nodes that have become too small for their tasks, as a virtual machine that was given less memory and rebooted.

The scheduler never gives a node more than it has, so only a node whose resources have changed need be looked at.
"""

from __future__ import annotations

from shoal.core.allocate.attachments import is_attachment
from shoal.core.orchestrate.slots import age_key
from shoal.core.placement.nodes import NodeInfo
from shoal.core.placement.resources import needs_of
from shoal.core.view import SwarmView
from shoal.model.objects import Node
from shoal.model.states import TaskState


def find_crowded_out(
    node: Node,
    view: SwarmView,
) -> frozenset[str]:
    """Return the ids of the tasks whose reservations the node cannot keep any more; the oldest tasks stay.

    Tasks that are stopping leave their room. A successor that is only prepared has the room of the task it replaces.
    """
    info = NodeInfo(node)
    crowded_out = []
    for task in sorted(view.tasks_of_node(node.id), key=age_key):
        is_there = TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING and not is_attachment(task)
        if not is_there or not task.is_wanted or task.desired_state == TaskState.READY:
            continue
        needs = needs_of(view.revision_of(task).spec, view.service(task.service_id))
        if info.has_resources(needs) and info.has_named(task.generic_resources):
            info.add(task.service_id, needs, claimed=task.generic_resources)
        else:
            crowded_out.append(task.id)
    return frozenset(crowded_out)
