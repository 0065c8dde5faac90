"""Decides from the reports on its services whether a deployment has passed or failed."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.deployments.history import services_of
from shoal.core.deployments.service_reports import Condition, ServiceReport, ServiceReporter
from shoal.core.settings.service import DEPENDS_ON, PROGRESS_DEADLINE
from shoal.core.settings.values import COMPLETED
from shoal.core.view import SwarmView
from shoal.model.deployments import DeploymentFailure, DeploymentHead


def reports_on(view: SwarmView, deployment: DeploymentHead, names: Iterable[str], now_ns: int) -> list[ServiceReport]:
    """Return the reports on those of these services that exist."""
    awaited = awaited_services(view, deployment.stack)
    return [
        ServiceReporter(view, each, deployment.at_ns, now_ns, is_awaited=each.spec.name in awaited).report(
            expects_rollback=each.spec.name in deployment.state.returned
        )
        for each in filter(None, map(view.service_named, names))
    ]


def outages(view: SwarmView, stack: str, now_ns: int) -> dict[str, str]:
    """Return why services of a stack don't work at all, by their names. A deployment needn't have touched them."""
    awaited = awaited_services(view, stack)
    found = {
        each.spec.name: ServiceReporter(view, each, 0, now_ns, is_awaited=each.spec.name in awaited).outage()
        for each in services_of(view, stack)
    }
    return {name: text for name, text in found.items() if text}


def awaited_services(view: SwarmView, stack: str) -> set[str]:
    """Return the services that must complete before others start, such as migrations."""
    dependencies = (each for service in services_of(view, stack) for each in DEPENDS_ON.of(service.spec.labels))
    return {name for name, condition in dependencies if condition == COMPLETED}


def have_passed(reports: Iterable[ServiceReport]) -> bool:
    return all(each.condition == Condition.PASSED for each in reports)


def find_failure(
    view: SwarmView, deployment: DeploymentHead, reports: list[ServiceReport], now_ns: int
) -> DeploymentFailure | None:
    """Return why a deployment fails now, if it does. A service that was broken before is judged last."""
    state = deployment.state
    quiet_ns = now_ns - max([state.phase_since_ns, *(each.moved_at_ns for each in reports)])

    def among(*conditions: Condition) -> list[ServiceReport]:
        return [each for condition in conditions for each in reports if each.condition == condition]

    def is_overdue(report: ServiceReport) -> bool:
        service = view.service_named(report.name)
        return service is not None and quiet_ns >= PROGRESS_DEADLINE.of(service.spec.labels)

    culprits = [each for each in among(Condition.FAILED) if each.name not in state.broken_before]
    if not culprits and not among(Condition.BUSY) and all(map(is_overdue, among(Condition.STARTING))):
        culprits = among(Condition.FAILED, Condition.CRASHING, Condition.STARTING)
        culprits += filter(is_overdue, among(Condition.QUEUED))
    culprit = min(culprits, key=lambda each: each.name in state.broken_before, default=None)
    if culprit is None:
        return None
    return DeploymentFailure(service=culprit.name, reason=culprit.text, task_id=culprit.task_id)
