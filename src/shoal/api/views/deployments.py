"""The deployments of a stack, as clients see them."""

from __future__ import annotations

from shoal.api.views.shared import time_text
from shoal.core.deployments.history import heads_of, history_of
from shoal.core.deployments.outcome import outcome_of
from shoal.core.deployments.phases import RUNNING
from shoal.core.deployments.release_steps import running_steps
from shoal.core.deployments.rollback_target import returns_to_failure
from shoal.core.deployments.service_reports import ServiceReport
from shoal.core.deployments.sites import sites_of
from shoal.core.deployments.transitions import can_be_undone
from shoal.core.deployments.verdict import crashed_unwritten_servers, outages, present_reports, reports_on
from shoal.lib.json_types import Json
from shoal.model.deployments import DeploymentFailure, DeploymentHead, DeploymentPhase, StackDeployment
from shoal.store.view import View


def deployment_view(deployment: StackDeployment) -> Json:
    services = {
        name: "created" if not each.before else "updated" if each.after else "removed"
        for name, each in deployment.changes.items()
    }
    effects = {"Effects": deployment.effects, "UndoEffects": deployment.state.undo_effects}
    state = deployment.state
    outcome = {"WasLive": state.was_live, "Failure": state.failure and _failure_view(state.failure)}
    return {**head_view(deployment), "Services": services, **effects, **outcome}


def head_view(deployment: DeploymentHead) -> Json:
    state, failure = deployment.state, deployment.state.failure
    replaced = "replaced before it had passed" if state.phase == DeploymentPhase.REPLACED else ""
    return {
        "Number": deployment.number,
        "CreatedAt": time_text(deployment.at_ns),
        "EndedAt": None if state.phase in RUNNING else time_text(state.phase_since_ns),
        "Author": deployment.author,
        "Note": deployment.note,
        "Outcome": outcome_of(state),
        "Phase": state.phase,
        "Commit": deployment.commit,
        "CommitSubject": deployment.commit_subject,
        "Uncommitted": deployment.has_uncommitted_files,
        "Reason": failure.text if failure else replaced,
    }


def progress_view(view: View, deployment: DeploymentHead, now_ns: int, *, with_all_services: bool = False) -> Json:
    """Return a deployment with what its services and its stack do at present."""
    stack, state, failure = deployment.stack, deployment.state, deployment.state.failure
    names = dict.fromkeys((*state.watched, *state.returned))
    if state.phase in RUNNING:
        names |= dict.fromkeys(crashed_unwritten_servers(view, deployment, now_ns))
    if failure is not None and failure.service:
        names[failure.service] = None
    # only a verdict names releases, and whole deployments take long to decode
    sites = sites_of(view, stack, [] if state.phase in RUNNING else history_of(view, stack))
    shown = {
        **head_view(deployment),
        "Progress": [_report_view(view, report) for report in reports_on(view, deployment, names, now_ns)],
        "Failure": failure and _failure_view(failure),
        "ReturnsTo": state.returns_to,
        "Returned": state.returned,
        "Kept": state.kept,
        "Obstacle": state.obstacle,
        "ToPrune": sorted(state.to_prune),
        "Addresses": [site.address for site in sites],
        "Down": outages(view, stack, now_ns),
        "SiteNotes": state.site_notes,
        "RunningSteps": running_steps(view, stack, now_ns),
        "CanUndo": can_be_undone(state),
        "ReturnsToFailure": returns_to_failure(view, deployment),
        "Sites": [
            {"Address": site.address, "Service": site.service, "Deployments": site.deployments} for site in sites
        ],
    }
    if state.phase != DeploymentPhase.WATCHING or state.returns_to:
        rollbacks = (head for head in heads_of(view, stack) if head.restored_number)
        shown["Releases"] = {str(head.number): head.release_number for head in rollbacks}
    if with_all_services:
        shown["AllServices"] = [_report_view(view, report) for report in present_reports(view, stack, now_ns)]
    return shown


def _failure_view(failure: DeploymentFailure) -> Json:
    return {
        "Service": failure.service,
        "Reason": failure.reason,
        "TaskID": failure.task_id,
        "IsOfNode": failure.is_of_node,
    }


def _report_view(view: View, report: ServiceReport) -> Json:
    service = view.service_named(report.name)
    status = service.update_status if service is not None else None
    return {
        "Name": report.name,
        "Condition": report.condition,
        "Text": report.text,
        "TaskID": report.task_id,
        "Warning": report.warning,
        "Update": status and {"State": status.state, "Message": status.message, "Cause": status.cause},
    }


def stack_addresses(view: View, stack: str) -> list[str]:
    return [site.address for site in sites_of(view, stack, [])]
