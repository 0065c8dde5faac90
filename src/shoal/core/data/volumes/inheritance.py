"""Predicts whether an update's new task gets the anonymous volumes of the old one. Pure.

Redis keeps its data in an anonymous volume, which the next task takes over only on the same node. An update that asks
for more memory than that node has would lose the data, and its plan should say so beforehand.
"""

from __future__ import annotations

from shoal.core.data.volumes.first_decision import labelled_home
from shoal.core.data.volumes.homes import Homes
from shoal.core.placement.filters import fits_beside
from shoal.core.placement.requests import request_of
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import is_listed_in, sources_of
from shoal.core.settings.service import BACKUP_SKIP
from shoal.core.tasks.as_in_compose import may_inherit
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.objects import Node, Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState


def anonymous_targets(task: Task, spec: ServiceSpec) -> list[str]:
    """Return where a task has an anonymous volume, unless that is known to be empty or declared dispensable."""
    used = (target for target in task.anonymous_volumes if target not in task.status.unused_volumes)
    return [target for target in used if not is_listed_in(BACKUP_SKIP, spec, Mount(target=target))]


def may_hand_over(view: SwarmView, task: Task, after: Service) -> bool:
    """Whether a task's successor inherits, and stays on the node. Presupposes that the stack follows Compose."""
    node = view.node(task.node_id)
    if node is None or not may_inherit(after, after.spec) or not may_run_on(after.spec, node):
        return False
    if not task.slot:
        return True  # a task of a global service never changes its node
    home_ids = _home_ids(view, task, after)
    if home_ids:
        return node.id in home_ids
    return _has_capacity(view, node, after)


def _home_ids(view: SwarmView, task: Task, after: Service) -> tuple[str, ...]:
    """Return the nodes to which other data draws the successor."""
    homes, spec = Homes(view), after.spec
    sources = sources_of(spec, after.id, task.slot)
    home = homes.of_data(task, after, spec, sources) or homes.of_reader(spec, after.id, task.slot)
    if home is not None:
        return home.node_ids
    labelled = labelled_home(spec, view) if sources else None
    return (labelled.id,) if labelled is not None else ()


def _has_capacity(view: SwarmView, node: Node, after: Service) -> bool:
    # a node that is connecting is waited for, and one that is down must not block a release
    ready = replace(node, status=replace(node.status, state=NodeState.READY))
    request = request_of(after.spec, None, after.id, after.spec_version)
    return fits_beside(request, ready, view, 0, lambda task: task.is_wanted and task.service_id != after.id)
