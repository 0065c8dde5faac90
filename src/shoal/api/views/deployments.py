"""The deployments of a stack, as clients see them."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.api.views.shared import time_text
from shoal.core.deployments.history import services_of
from shoal.core.deployments.phases import OUTCOMES
from shoal.core.deployments.rollback_target import returns_to_failure
from shoal.core.deployments.verdict import outages, reports_on
from shoal.core.routes.labels import routing_of
from shoal.core.services.port_addresses import addresses_of
from shoal.lib.json_types import Json
from shoal.model.deployments import DeploymentHead, DeploymentPhase, StackDeployment
from shoal.model.routes import EXACT
from shoal.store.view import View


def deployment_view(deployment: StackDeployment) -> Json:
    services = {
        name: "created" if not each.before else "updated" if each.after or not deployment.is_finished else "removed"
        for name, each in deployment.changes.items()
    }
    return {**head_view(deployment), "Services": services}


def head_view(deployment: DeploymentHead) -> Json:
    state, failure = deployment.state, deployment.state.failure
    replaced = "replaced before it had passed" if state.phase == DeploymentPhase.REPLACED else ""
    return {
        "Number": deployment.number,
        "CreatedAt": time_text(deployment.at_ns),
        "Author": deployment.author,
        "Note": deployment.note if deployment.is_finished else "unfinished",
        "Outcome": OUTCOMES[state.phase],
        "Phase": state.phase,
        "Commit": deployment.commit,
        "CommitSubject": deployment.commit_subject,
        "Uncommitted": deployment.has_uncommitted_files,
        "Reason": failure.text if failure else replaced,
    }


def progress_view(view: View, deployment: DeploymentHead, now_ns: int) -> Json:
    """Return a deployment with what its services and its stack do at present."""
    state, failure = deployment.state, deployment.state.failure
    reports = reports_on(view, deployment, dict.fromkeys((*state.watched, *state.returned)), now_ns)
    return {
        **head_view(deployment),
        "Progress": [{"Name": each.name, "Condition": each.condition, "Text": each.text} for each in reports],
        "Failure": failure and {"Service": failure.service, "Reason": failure.reason, "TaskID": failure.task_id},
        "ReturnsTo": state.returns_to,
        "Returned": state.returned,
        "Kept": state.kept,
        "Obstacle": state.obstacle,
        "Addresses": list(stack_addresses(view, deployment.stack)),
        "Down": outages(view, deployment.stack, now_ns),
        "ReturnsToFailure": returns_to_failure(view, deployment),
    }


def stack_addresses(view: View, stack: str) -> Iterator[str]:
    """Yield the routes of a stack as URLs, and then its published ports at a node that serves them."""
    services = sorted(services_of(view, stack), key=lambda each: each.spec.name)
    for routing in filter(None, (routing_of(each.spec.labels) for each in services)):
        yield from (f"https://{each.host}{each.path.removesuffix(EXACT)}" for each in routing.routes)
    for service in services:
        nodes = (view.node(task.node_id) for task in view.tasks_of_service(service.id) if task.is_ready)
        of_nodes = sorted(node.status.address for node in nodes if node is not None)
        for port in service.endpoint.ports:
            if port.published_port and (hosts := addresses_of(service.spec, port) or of_nodes):
                host = f"[{hosts[0]}]" if ":" in hosts[0] else hosts[0]
                yield f"{host}:{port.published_port}/{port.protocol}".removesuffix("/tcp")
