"""Reports a deployment that has left its stack half changed. A release that fails has a finding of its own."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.deployments.history import has_services, last_deployments
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.deployments import DeploymentPhase
from shoal.model.findings import causes
from shoal.model.status.finding import RISK, Finding
from shoal.model.status.kinds import JOB, RELEASE, REPLICAS

_OF_RUNS = (JOB, RELEASE, REPLICAS)


def deployment_findings(view: SwarmView) -> Iterator[Finding]:
    for deployment in last_deployments(view):
        stack, state = deployment.stack, deployment.state
        if state.phase == DeploymentPhase.FAILED and state.obstacle and has_services(view, stack):
            yield causes.HALF_DEPLOYED.about(
                stack,
                state.phase_since_ns,
                number=deployment.number,
                why=state.obstacle,
                services=state.watched,
                occurrence=deployment.at_ns,
            )


def with_accepted_runs(view: SwarmView, findings: list[Finding]) -> list[Finding]:
    """After a person's rollback, the failed run of a migration is only a risk, until it runs again."""
    if not any(each.kind in _OF_RUNS for each in findings):
        return findings
    accepted = {
        service.spec.name
        for deployment in last_deployments(view)
        for service in filter(None, map(view.service_named, deployment.state.accepted_runs))
        if all(task.meta.created_at_ns <= deployment.state.phase_since_ns for task in view.tasks_of_service(service.id))
    }
    return [
        replace(each, severity=RISK) if each.kind in _OF_RUNS and each.subject in accepted else each
        for each in findings
    ]
