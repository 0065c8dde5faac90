"""The one list of findings, as every route that shows some of them gets it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import STALE, require_manager
from shoal.core.dispatch.routes import routes_of
from shoal.core.status.doctor.problems import closed_ports
from shoal.core.status.nodes import disk_fault_finding, no_leader
from shoal.manager.status.findings import survey_store
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.monitoring import Problem
from shoal.model.routes import RouteTraffic
from shoal.model.status.finding import Finding
from shoal.store.view import View


async def current_findings(request: web.Request) -> list[Finding]:
    """Return the findings by this manager's store, which needs no leader. Raises Unavailable on other nodes."""
    manager, traffic = require_manager(request), await request.app[CONTEXT].report.route_traffic()
    view = manager.store.view
    now_ns, wall_ns = manager.store.clock.now_ns(), manager.store.clock.wall_ns()
    found = await view.examine(lambda copy: survey_store(copy, now_ns, _silent_tasks(copy, traffic), wall_ns))
    if request.get(STALE) or not manager.has_quorum:
        # nobody could store the loss of the last manager, so the count of those that are left is too high
        found = [each for each in found if each.cause != causes.LAST_MAJORITY.name]
        found = [_without_count_of_managers(each) for each in found]
        found.insert(0, no_leader(view, manager.majority.changed_at_ns()))
    # a manager whose disk fails can't store that it does
    if (own := request.app[CONTEXT].report.disk_fault()) is not None and (node := view.node(own[0])) is not None:
        finding = disk_fault_finding(view, node, own[1], manager.store.clock.now_ns())
        if not any((each.key, each.severity) == (finding.key, finding.severity) for each in found):
            found.insert(0, finding)
    return [each for each in found if not each.is_undecided]


def _without_count_of_managers(finding: Finding) -> Finding:
    if finding.summary is None:
        return finding
    ending = causes.LAST_MAJORITY.effect.rpartition("}")[2]
    effects = tuple(each for each in finding.summary.effects if not each.endswith(ending))
    return replace(finding, summary=replace(finding.summary, effects=effects))


def _silent_tasks(view: View, traffic: Iterable[RouteTraffic]) -> Iterator[Problem]:
    for each in traffic:
        if each.silent_task_ids and (service := view.service(each.service_id)) is not None:
            targets = (
                target
                for route in routes_of(view, service)
                if route.address == each.address
                for target in route.targets
            )
            yield from (
                closed_ports(target.task_id, [target.port])
                for target in targets
                if target.task_id in each.silent_task_ids
            )
