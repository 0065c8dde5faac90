"""Reads from a stack's deployments what they declare about a service. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.services.stack import stack_label
from shoal.core.settings.service import DEPENDS_ON
from shoal.core.settings.values import COMPLETED
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.deployments import DEPLOYMENT_HEADS, DEPLOYMENTS, DeploymentHead, DeploymentPhase
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import Declaration

_TAKEN_BACK = (DeploymentPhase.UNDOING, DeploymentPhase.UNDONE)


def declaration_of(view: SwarmView, service: Service) -> Declaration:
    if service.deployed is not None:
        return service.deployed.declaration
    return recorded_declaration(view, service.spec)


def new_declaration(view: SwarmView, spec: ServiceSpec) -> Declaration | None:
    """Return what the release that the leader is planning declares; None if there is none."""
    deployment = deployment_being_written(view, spec)
    return None if deployment is None else _declared_by(view, deployment, spec.name)


def deployment_being_written(view: SwarmView, spec: ServiceSpec) -> DeploymentHead | None:
    newest = newest_deployment(view, stack_label(spec))
    return None if newest is None or newest.is_finished else newest


def recorded_declaration(view: SwarmView, spec: ServiceSpec) -> Declaration:
    """Return what the stack's deployments declare about a service that is stored without a declaration."""
    having = [each for each in _newest_first(view, stack_label(spec)) if not each.members or spec.name in each.members]
    standing = next((each for each in having if each.state.phase not in _TAKEN_BACK), None)
    if standing is None:
        return Declaration(is_awaited=is_awaited(view, spec.name))
    return replace(_declared_by(view, standing, spec.name), is_always_guarded=any(map(_guards_updates, having)))


def is_awaited(view: SwarmView, name: str) -> bool:
    """Whether a stored service waits for the completion of this one."""
    return any((name, COMPLETED) in DEPENDS_ON.of(service.spec.labels) for service in view.services())


def _declared_by(view: SwarmView, deployment: DeploymentHead, name: str) -> Declaration:
    return Declaration(
        may_finish=name in deployment.may_finish,
        is_awaited=is_awaited(view, name) if deployment.awaited is None else name in deployment.awaited,
        exposed_ports=deployment.exposed_ports.get(name) or deployment.image_ports.get(name, ()),
        are_ports_of_image=name in deployment.image_ports,
        is_always_guarded=_guards_updates(deployment),
        build=deployment.builds.get(name, ""),
    )


def _guards_updates(deployment: DeploymentHead) -> bool:
    return deployment.guards_updates or deployment.state.undoes_failure


def newest_deployment(view: SwarmView, stack: str) -> DeploymentHead | None:
    return next(_newest_first(view, stack), None)


def _newest_first(view: SwarmView, stack: str) -> Iterator[DeploymentHead]:
    prefix = f"{stack}/"
    own = [record for record in view.records(DEPLOYMENTS.topic) if DEPLOYMENTS.key_of(record).startswith(prefix)]
    own.sort(key=lambda record: record.meta.created_version, reverse=True)
    return map(DEPLOYMENT_HEADS.decode, own)
