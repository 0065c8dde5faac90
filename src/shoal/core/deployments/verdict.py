"""Decides from the reports on its services whether a deployment has passed or failed.

It passes when all its services have. A service that has `FAILED` ends it at once, unless that was broken before.
Anything less certain waits while another service is on its way: a site that keeps crashing may only lack the database
that is still starting.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.deployments.history import last_deployment, services_of
from shoal.core.deployments.service_reports import STUCK, Condition, ServiceReport, ServiceReporter
from shoal.core.services.kinds import has_clients
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import DEPENDS_ON, PROGRESS_DEADLINE
from shoal.core.settings.values import COMPLETED
from shoal.core.tasks.status_causes import bad_page_of
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.deployments import DeploymentFailure, DeploymentHead, DeploymentPhase, DeploymentState
from shoal.model.objects import Service


def reports_on(view: SwarmView, deployment: DeploymentHead, names: Iterable[str], now_ns: int) -> list[ServiceReport]:
    """Return the reports on those of these services that exist, and on any other that keeps one of them waiting."""
    state, awaited = deployment.state, awaited_services(view, deployment.stack)
    reports: dict[str, ServiceReport] = {}
    for service in filter(None, map(view.service_named, names)):
        name = service.spec.name
        is_written = name in state.watched or name in state.returned
        written_at_ns = 0
        if is_written:
            written_at_ns = state.cut_short_at_ns or deployment.at_ns
        reporter = ServiceReporter(
            view, service, deployment.at_ns, now_ns, is_awaited=name in awaited, written_at_ns=written_at_ns
        )
        if is_written:
            is_new = name not in state.worked_before and name not in state.broken_before
            # an undo has nothing better to go to
            is_undone = state.failure is not None and state.undoes_failure and name in state.returned
            report = reporter.report(
                expects_rollback=name in state.returned,
                may_crash=is_new or is_undone,
                has_worked=name in state.worked_before,
            )
        else:
            report = reporter.report_unwritten()
        reports[name] = report
    unreported = {report.dependency for report in reports.values()} - reports.keys()
    for name in unreported:
        dependency = view.service_named(name)
        if dependency is not None:
            # its crashes count even if they began earlier
            report = ServiceReporter(view, dependency, 0, now_ns, is_awaited=name in awaited).report_unwritten()
            if report.condition in STUCK:
                reports[name] = report
    return _with_blocked(reports)


def _with_blocked(reports: dict[str, ServiceReport]) -> list[ServiceReport]:
    """Mark the services that wait for a stuck one, directly or through others."""
    while True:
        stuck = {name for name, report in reports.items() if report.condition in STUCK}
        blocked = [name for name, report in reports.items() if report.dependency in stuck and name not in stuck]
        if not blocked:
            return list(reports.values())
        for name in blocked:
            reports[name] = replace(reports[name], condition=Condition.BLOCKED)


def present_reports(view: SwarmView, stack: str, now_ns: int) -> list[ServiceReport]:
    """Return how each service of a stack stands, whichever deployment has written it."""
    awaited, reports = awaited_services(view, stack), {}
    for service in services_of(view, stack):
        name = service.spec.name
        reports[name] = ServiceReporter(view, service, 0, now_ns, is_awaited=name in awaited).report_unwritten()
    return _with_blocked(reports)


def awaits_other_services(view: SwarmView, service: Service, now_ns: int) -> bool:
    """Whether a service's deployment has others that may still come to work. Those with a bad page wait themselves."""
    deployment = last_deployment(view, stack_label(service.spec))
    if deployment is None or deployment.state.phase != DeploymentPhase.WATCHING:
        return False
    reports = reports_on(view, deployment, deployment.state.watched, now_ns)
    quiet_ns = _quiet_ns(deployment.state, reports, now_ns)
    for report in reports:
        other = view.service_named(report.name)
        if other is None or other.id == service.id or any(map(bad_page_of, view.tasks_of_service(other.id))):
            continue
        has_time = quiet_ns < PROGRESS_DEADLINE.of(other.spec.labels)
        is_starting = has_time and report.condition in (Condition.STARTING, Condition.QUEUED)
        if is_starting or report.condition in (Condition.BUSY, Condition.AWAITING_PROMOTION):
            return True
    return False


def _quiet_ns(state: DeploymentState, reports: Iterable[ServiceReport], now_ns: int) -> int:
    """The deadlines count from the last progress of any service, since one may be waiting for another."""
    return now_ns - max([state.phase_since_ns, *(report.moved_at_ns for report in reports)])


def crashed_unwritten_servers(view: SwarmView, deployment: DeploymentHead, now_ns: int) -> list[str]:
    """Return the servers that a deployment hasn't written, but that have crashed since it began.

    A migration may break an unchanged worker. One that comes back, as after the restart of its database, has passed.
    """
    state = deployment.state
    names = [name for name in state.worked_before if name not in state.watched and name not in state.to_prune]
    return [
        service.spec.name
        for service in filter(None, map(view.service_named, names))
        if ServiceReporter(view, service, deployment.at_ns, now_ns, is_awaited=False).has_crashed()
    ]


def outages(view: SwarmView, stack: str, now_ns: int) -> dict[str, str]:
    """Return why services of a stack don't work at all, by their names. A deployment needn't have touched them."""
    awaited, found = awaited_services(view, stack), {}
    for service in services_of(view, stack):
        name = service.spec.name
        text = ServiceReporter(view, service, 0, now_ns, is_awaited=name in awaited).outage()
        if text:
            found[name] = text
    return found


def awaited_services(view: SwarmView, stack: str) -> set[str]:
    """Return the services that must complete before others start, such as migrations."""
    dependencies = (
        dependency for service in services_of(view, stack) for dependency in DEPENDS_ON.of(service.spec.labels)
    )
    return {name for name, condition in dependencies if condition == COMPLETED}


def excused_services(view: SwarmView, state: DeploymentState) -> list[str]:
    """Return the services that may wait for a node. One that may take over a pruned service's visitors must work."""
    services = filter(None, map(view.service_named, state.broken_before))
    return [service.spec.name for service in services if not (state.to_prune and has_clients(service.spec))]


def have_passed(reports: Iterable[ServiceReport], excused: Collection[str] = ()) -> bool:
    return all(report.condition == Condition.PASSED or _is_excused(report, excused) for report in reports)


def may_prune_despite_failure(view: SwarmView, deployment: DeploymentHead, now_ns: int) -> bool:
    """Whether only services that were broken before, and have no clients, keep a deployment from being live."""
    state = deployment.state
    was_broken_before = state.failure is not None and state.failure.service in state.broken_before
    if not state.to_prune or state.obstacle or not was_broken_before:
        return False
    excused = excused_services(view, state)
    reports = reports_on(view, deployment, state.watched, now_ns)
    return all(report.condition == Condition.PASSED or report.name in excused for report in reports)


def _is_excused(report: ServiceReport, excused: Collection[str]) -> bool:
    return report.condition == Condition.WAITING_FOR_NODE and report.name in excused


def find_failure(
    view: SwarmView, deployment: DeploymentHead, reports: list[ServiceReport], now_ns: int
) -> DeploymentFailure | None:
    """Return why a deployment fails now, if it does. What can't undo it is judged last."""
    state = deployment.state
    quiet_ns = _quiet_ns(state, reports, now_ns)

    def among(*conditions: Condition) -> list[ServiceReport]:
        return [report for condition in conditions for report in reports if report.condition == condition]

    def is_overdue(report: ServiceReport) -> bool:
        service = view.service_named(report.name)
        return service is not None and quiet_ns >= PROGRESS_DEADLINE.of(service.spec.labels)

    culprits = [report for report in among(Condition.FAILED) if report.name not in state.broken_before]
    is_any_on_its_way = bool(among(Condition.BUSY)) or not all(map(is_overdue, among(Condition.STARTING)))
    if not culprits and not is_any_on_its_way:
        culprits = among(Condition.FAILED, Condition.CRASHING, Condition.STARTING)
        culprits += filter(is_overdue, among(Condition.QUEUED))
        if not among(Condition.QUEUED, Condition.AWAITING_PROMOTION):
            blocking = {report.dependency for report in among(Condition.BLOCKED)}
            waiting, excused = among(Condition.WAITING_FOR_NODE), excused_services(view, state)
            culprits += [report for report in waiting if report.name in blocking or report.name not in excused]
    failures = [_failure_of(report) for report in culprits]
    return min(failures, key=lambda failure: not is_reason_to_undo(failure, state), default=None)


def _failure_of(report: ServiceReport) -> DeploymentFailure:
    is_of_node = report.condition == Condition.WAITING_FOR_NODE
    return DeploymentFailure(service=report.name, reason=report.text, task_id=report.task_id, is_of_node=is_of_node)


def is_reason_to_undo(failure: DeploymentFailure, state: DeploymentState) -> bool:
    """A service that was broken before, or a host that is away, must not keep every fix of the others out."""
    was_broken_before = failure.is_of_earlier_release or failure.service in state.broken_before
    return not failure.is_of_node and not was_broken_before
