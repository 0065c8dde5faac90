"""Gives the traffic of a rolling update to one release at a time. Pure.

A page names files that only its own release has, such as a stylesheet. If two releases answered in turn, many pages
would get 404 for them. So the traffic stays with the old tasks until more new ones work, and then all of it switches.
Spares count too, so that visitors meet the new release while its trial lasts and the old tasks still run.
"""

from __future__ import annotations

from collections import defaultdict

from shoal.core.dispatch.traffic_reasons import Reason, Traffic
from shoal.core.orchestrate.comparison import is_same_but_restarted
from shoal.core.orchestrate.phase import is_under_way
from shoal.core.orchestrate.traffic_switch import switches_at_once
from shoal.core.paths.reports import failing_paths
from shoal.core.view import SwarmView
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec


def with_one_release(
    view: SwarmView, service: Service, decisions: list[Traffic], *, is_internal: bool
) -> list[Traffic]:
    """Of the tasks that could serve, only those of the release with most of them do."""
    if not is_under_way(service) or not switches_at_once(service, is_internal=is_internal):
        return decisions
    able = {each.task.id: each.task for each in decisions if each.serves or _is_working_spare(each)}
    releases = _ids_by_release(view, sorted(able.values(), key=lambda task: task.spec_version))
    if len(releases) < 2:
        return decisions
    # of two equal ones, the older release comes first, and so keeps the traffic
    chosen_ids = max(releases, key=len)
    if _needs_others(view, {able[id_].node_id for id_ in chosen_ids}, {task.node_id for task in able.values()}):
        return decisions

    def decided(traffic: Traffic) -> Traffic:
        if traffic.task.id in chosen_ids:
            return traffic if traffic.serves else Traffic(traffic.task, Reason.WORKS)
        return traffic.held_back(Reason.OTHER_RELEASE) if traffic.serves else traffic

    return list(map(decided, decisions))


def _is_working_spare(traffic: Traffic) -> bool:
    return traffic.reason is Reason.SPARE and traffic.task.is_ready


def _needs_others(view: SwarmView, chosen_node_ids: set[str], able_node_ids: set[str]) -> bool:
    """Whether broken paths leave a node with only the tasks of another release."""
    unreachable_ids: dict[str, set[str]] = defaultdict(set)
    for path in failing_paths(view):
        # a connection needs both directions
        unreachable_ids[path.start.id].add(path.end.id)
        unreachable_ids[path.end.id].add(path.start.id)
    return any(chosen_node_ids <= ids and not able_node_ids <= ids for ids in unreachable_ids.values())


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
