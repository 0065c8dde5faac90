"""Reports a deployment that has left its stack half changed. A release that fails has a finding of its own.

For example, an undo can't give a service its port back. All tasks run, so nothing else would tell that the stack is a
mix of two releases.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.deployments.history import has_services, heads_of, last_deployments, with_specs
from shoal.core.deployments.undoing import KEEPS_DATA, KEEPS_DATA_WITH_EARLIER_FILES
from shoal.core.orchestrate.comparison import is_same_but_restarted
from shoal.core.services.defaults import container_of
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.deployments import DeploymentHead, DeploymentPhase
from shoal.model.findings import causes
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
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
        if state.is_unreported and state.failure is not None:
            why = f"{state.failure.text} ({_origin_text(deployment)})"
            yield causes.UNDONE_DEPLOYMENT.about(
                stack, state.phase_since_ns, number=deployment.number, why=why, occurrence=deployment.at_ns
            )
        if state.returns_to:
            yield from _kept_releases(view, stack)


def _kept_releases(view: SwarmView, stack: str) -> Iterable[Finding]:
    """A plain rollback ends the finding about the failure, but leaves these services as they are."""
    found: dict[str, Finding] = {}
    restored: set[str] = set()
    for head in reversed(heads_of(view, stack)):
        state = head.state
        # a rollback has a note, and doesn't write the services that an undo has kept
        if state.phase != DeploymentPhase.UNDONE and not head.note:
            break
        if head.note:
            restored.update(state.watched)
        names = [name for name, reason in state.kept.items() if reason in (KEEPS_DATA, KEEPS_DATA_WITH_EARLIER_FILES)]
        for service in filter(None, map(view.service_named, names)):
            if service.spec.name in restored:
                continue
            change = with_specs(view, head).changes.get(service.spec.name)
            earlier_spec = change.before if change is not None else None
            # the oldest failure decides, since only that one began from the release that was live
            found.pop(service.id, None)
            if earlier_spec is None or not _has_returned(view, service, earlier_spec, head.at_ns):
                found[service.id] = causes.KEPT_RELEASE.about(
                    service, state.phase_since_ns, number=head.number, to=state.returns_to, stack=stack
                )
    return found.values()


def _has_returned(view: SwarmView, service: Service, earlier: ServiceSpec, since_ns: int) -> bool:
    """A later change, such as a new value of a secret, doesn't bring the kept release back."""
    later = [each.spec for each in view.revisions_of(service.id) if each.meta.created_at_ns > since_ns]
    is_same_image = container_of(service.spec).image == container_of(earlier).image
    return is_same_image and any(is_same_but_restarted(spec, earlier) for spec in (service.spec, *later))


def with_accepted_runs(view: SwarmView, findings: list[Finding]) -> list[Finding]:
    """After a person's rollback, the failed run of a migration is only a risk, until it runs again."""
    if not any(finding.kind in _OF_RUNS for finding in findings):
        return findings
    accepted = set()
    for deployment in last_deployments(view):
        for service in filter(None, map(view.service_named, deployment.state.accepted_runs)):
            tasks = view.tasks_of_service(service.id)
            has_run_again = any(task.meta.created_at_ns > deployment.state.phase_since_ns for task in tasks)
            if not has_run_again:
                accepted.add(service.spec.name)
    result = []
    for finding in findings:
        if finding.kind in _OF_RUNS and finding.subject in accepted:
            result.append(replace(finding, severity=RISK))
        else:
            result.append(finding)
    return result


def with_their_deployments(view: SwarmView, findings: list[Finding]) -> list[Finding]:
    """Add the commit and the author to the finding about a release that has made a deployment fail."""
    if not any(finding.kind in _OF_RUNS for finding in findings):
        return findings
    origins: dict[str, str] = {}
    for deployment in last_deployments(view):
        if deployment.state.failure is not None:
            concerned = (deployment.state.failure.service, *deployment.state.returned)
            for name in concerned:
                if _is_untouched(view, deployment, name):
                    origins[name] = _origin_text(deployment)
    result = []
    for finding in findings:
        if finding.subject in origins and _is_of_release(finding):
            result.append(replace(finding, text=f"{finding.text} ({origins[finding.subject]})"))
        else:
            result.append(finding)
    return result


def _is_of_release(finding: Finding) -> bool:
    return finding.kind in (JOB, RELEASE)


def _is_untouched(view: SwarmView, deployment: DeploymentHead, name: str) -> bool:
    """Whether a service still exists, and nobody has changed it by hand since the deployment."""
    service = view.service_named(name)
    return service is not None and (service.manual_change is None or service.manual_change.at_ns < deployment.at_ns)


def _origin_text(deployment: DeploymentHead) -> str:
    if not deployment.commit:
        return f"deployed by {deployment.author}"
    return f'commit {deployment.commit[:7]} "{deployment.commit_subject}", deployed by {deployment.author}'
