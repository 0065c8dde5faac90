"""Gives the traffic of a rolling update to one release at a time. Pure.

A page names files that only its own release has, such as a stylesheet. If two releases answered in turn, many pages
would get 404 for them. So the traffic stays with the old tasks until more new ones work, and then all of it switches.
Spares count too, so that visitors meet the new release while its trial lasts and the old tasks still run.
"""

from __future__ import annotations

from shoal.core.dispatch.ingress import is_serving
from shoal.core.orchestrate.comparison import is_same_but_restarted
from shoal.core.orchestrate.phase import is_under_way
from shoal.core.orchestrate.spares import set_apart
from shoal.core.orchestrate.traffic_switch import switches_at_once
from shoal.core.paths.reports import failing_paths
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec


def with_one_release(view: SwarmView, service: Service, tasks: list[Task], *, is_internal: bool) -> list[Task]:
    """Return some tasks of a service. Those of any release but the one with most serving tasks are withheld."""
    if not is_under_way(service) or not switches_at_once(service, is_internal=is_internal):
        return tasks
    spare_ids = {task.id for task in set_apart(view.tasks_of_service(service.id))[1]}
    with_spares = (replace(task, withheld=False) if task.id in spare_ids else task for task in tasks)
    releases = _ids_by_release(view, sorted(filter(is_serving, with_spares), key=lambda task: task.spec_version))
    # across a broken path, any task may be the only one that a node reaches
    if len(releases) < 2 or failing_paths(view):
        return tasks
    # of two equal ones, the older release comes first, and so keeps the traffic
    chosen_ids = max(releases, key=len)
    able_ids = set().union(*releases)
    return [replace(task, withheld=task.id not in chosen_ids) if task.id in able_ids else task for task in tasks]


def _ids_by_release(view: SwarmView, tasks: list[Task]) -> list[set[str]]:
    """Group tasks in their order. Scaling and restarts make revisions, but no new release."""
    by_version: dict[int, list[Task]] = {}
    for task in tasks:
        by_version.setdefault(task.spec_version, []).append(task)
    releases: list[tuple[ServiceSpec, set[str]]] = []
    for own in by_version.values():
        spec, own_ids = view.revision_of(own[0]).spec, {task.id for task in own}
        same_ids = next((ids for other, ids in releases if is_same_but_restarted(other, spec)), None)
        if same_ids is None:
            releases.append((spec, own_ids))
        else:
            same_ids |= own_ids
    return [ids for _, ids in releases]
