"""Checks whether new or changed services would find nodes for all of their tasks, without assigning anything.

`stack plan` asks this. If three replicas reserve 2 GB each, and two nodes have 3 GB free, it says that two of three
tasks have a node, and why.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.placement.filters import Request, first_failure, is_ready
from shoal.core.placement.nodes import NodeInfo
from shoal.core.placement.place import explain, place
from shoal.core.placement.requests import request_of
from shoal.core.placement.resources import needs_of
from shoal.core.services import constraint
from shoal.core.services.defaults import replicas_of
from shoal.core.settings.service import HOME, STATEFUL
from shoal.core.view import SwarmView
from shoal.model.base import Spec
from shoal.model.objects import Service, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState


class Fit(Spec):
    """How many of a service's tasks would get a node; `explanation` says why not all, otherwise it is empty."""

    name: str
    wanted: int
    placed: int
    explanation: str = ""


def plan_fit(
    specs: Iterable[ServiceSpec],
    infos: dict[str, NodeInfo],
    view: SwarmView,
    encrypted: Collection[str] = (),
) -> list[Fit]:
    """Place each service in turn, next to what is running and to the services before it.

    A service's current tasks are removed first, since they will be replaced. During the update itself, both may need
    room.

    Args:
        specs: the new specs.
        infos: the nodes from `survey`; modified.
        view: has the existing services and their tasks.
        encrypted: the encrypted networks, as the specs call them.
    """
    return [_fit(spec, infos, view, encrypted) for spec in specs]


def release_tasks(service: Service, infos: dict[str, NodeInfo], view: SwarmView) -> None:
    """Take the tasks of a service out of the load of their nodes."""
    needs = needs_of(service.spec, service)
    for task in view.tasks_of_service(service.id):
        is_counted = task.is_wanted and TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING
        if is_counted and task.node_id in infos:
            infos[task.node_id].release(service.id, needs, task.generic_resources)


def _fit(
    spec: ServiceSpec,
    infos: dict[str, NodeInfo],
    view: SwarmView,
    encrypted: Collection[str],
) -> Fit:
    present = view.service_named(spec.name)
    service_id = present.id if present is not None else f"new {spec.name}"
    if present is not None:
        release_tasks(present, infos, view)
    is_encrypted = any(network.target in encrypted for network in spec.task_template.networks)
    request = request_of(spec, None, service_id, 0, is_encrypted=is_encrypted)
    mode = spec.mode
    if mode.global_ is not None or mode.global_job is not None:
        return _fit_global(spec.name, request, infos)
    if mode.replicated_job is not None:
        total = mode.replicated_job.total_completions or 1
        count = min(mode.replicated_job.max_concurrent or total, total)
    else:
        count = replicas_of(spec)
    home = HOME.of(spec.labels) if STATEFUL.of(spec.labels) is not False else ""
    at_home = {id_: info for id_, info in infos.items() if home and home in (id_, info.node.description.hostname)}
    found = place(request, count, at_home or infos)
    explanation = found.explanation
    if at_home and explanation:
        names = ", ".join(node_name(info.node, node_id) for node_id, info in at_home.items())
        explanation = f"its data is on node {names}: {explanation}"
    return Fit(name=spec.name, wanted=count, placed=len(found.node_ids), explanation=explanation)


def _fit_global(name: str, request: Request, infos: dict[str, NodeInfo]) -> Fit:
    """Check every node that the service targets: those matching its constraints that accept tasks."""
    meant = {
        id_: info
        for id_, info in infos.items()
        if is_ready(request, info) and constraint.matches_all(request.constraints, info.node)
    }
    failing = {id_: info for id_, info in meant.items() if first_failure(request, info) is not None}
    explanation = explain(request, failing) if failing else ""
    for id_, info in meant.items():
        if id_ not in failing:
            info.add(request.service_id, request.needs, claimed=info.claim(request.needs))
    return Fit(name=name, wanted=len(meant), placed=len(meant) - len(failing), explanation=explanation)
