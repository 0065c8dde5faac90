"""Keeps the password that opens the swarm's saved state away from the workers that run the PostgreSQL recipe. Pure.

The recipe encrypts its archive with the password of a repository's secret, so its tasks need that very password.
Backups can give a worker a derived one instead, but an archive that exists can't change its key.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping

from shoal.core.data.backups.subjects import SecretsView, find_repository
from shoal.core.services.constraint import may_run_on
from shoal.core.services.defaults import container_of
from shoal.core.settings.swarm import SWARM_REPOSITORY
from shoal.core.tasks.payload_files import RECIPE_ARCHIVE
from shoal.errors import InvalidArgument
from shoal.language.stack_labels import RECIPE_LABEL, RECIPE_MEMBER
from shoal.model.findings import causes
from shoal.model.objects import Node, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.states import Role
from shoal.model.status.finding import Finding
from shoal.model.status.remedies import as_prose


def check_recipe_key(view: SecretsView, spec: ServiceSpec) -> None:
    """A service that has this fault already can still be updated, and has a finding. Raises InvalidArgument."""
    labels, stored = _swarm_labels(view), view.service_named(spec.name)
    if stored is None or not _exposed_worker(view, stored.spec, labels):
        _refuse_exposure(view, spec, labels)


def check_swarm_key(view: SecretsView, labels: Mapping[str, str]) -> None:
    """`labels`: those that the swarm is about to get. Raises InvalidArgument."""
    for service in view.services():
        if not _exposed_worker(view, service.spec, _swarm_labels(view)):
            _refuse_exposure(view, service.spec, labels)


def check_worker(view: SecretsView, node: Node) -> None:
    """`node`: as it is about to be. Raises InvalidArgument."""
    if obstacle := worker_obstacle(view, node):
        raise InvalidArgument(obstacle)


def worker_obstacle(view: SecretsView, node: Node) -> str:
    """Return why a node must not become like this, or nothing. A manager may be demoted: it has had the whole state."""
    labels, stored = _swarm_labels(view), view.node(node.id)
    is_manager = node.spec.role == Role.MANAGER or (stored is not None and stored.spec.role == Role.MANAGER)
    if is_manager or not SWARM_REPOSITORY.is_set(labels):
        return ""
    for spec in (service.spec for service in view.services() if RECIPE_LABEL in service.spec.labels):
        if _exposed_among(view, spec, labels, [node]) and not _exposed_worker(view, spec, labels):
            return (
                f"service {spec.name} could then run on this worker, and the password of its archive would open the "
                f"swarm's saved state with all its secrets: make the node a manager, or first change the service: "
                f"{as_prose(causes.EXPOSED_STATE_KEY.steps)}"
            )
    return ""


def exposed_key_findings(view: SecretsView) -> Iterator[Finding]:
    for service in (each for each in view.services() if RECIPE_LABEL in each.spec.labels):
        if worker := _exposed_worker(view, service.spec, _swarm_labels(view)):
            yield causes.EXPOSED_STATE_KEY.about(service, worker=worker)


def _refuse_exposure(view: SecretsView, spec: ServiceSpec, labels: Mapping[str, str]) -> None:
    if worker := _exposed_worker(view, spec, labels):
        raise InvalidArgument(
            f"service {spec.name} may run on the worker {worker}, and the password of its archive would open the "
            f"swarm's saved state with all its secrets: {as_prose(causes.EXPOSED_STATE_KEY.steps)}"
        )


def _exposed_worker(view: SecretsView, spec: ServiceSpec, swarm_labels: Mapping[str, str]) -> str:
    return _exposed_among(view, spec, swarm_labels, view.nodes())


def _exposed_among(view: SecretsView, spec: ServiceSpec, swarm_labels: Mapping[str, str], nodes: Iterable[Node]) -> str:
    """Return the name of a worker that could get the password of the state through a service, or nothing."""
    if spec.labels.get(RECIPE_LABEL) != RECIPE_MEMBER or not SWARM_REPOSITORY.is_set(swarm_labels):
        return ""
    archives = (each for each in container_of(spec).secrets if each.file and each.file.name == RECIPE_ARCHIVE)
    of_recipe = {password for each in archives for password in _passwords_of(view, each.secret_name)}
    if of_recipe.isdisjoint(_passwords_of(view, SWARM_REPOSITORY.text(swarm_labels))):
        return ""
    workers = (node for node in nodes if node.spec.role != Role.MANAGER and may_run_on(spec, node))
    return min((node_name(node, node.id) for node in workers), default="")


def _passwords_of(view: SecretsView, secret_name: str) -> tuple[str, ...]:
    # whoever uses an invalid secret reports that
    with contextlib.suppress(InvalidArgument):
        return find_repository(view, secret_name).passwords
    return ()


def _swarm_labels(view: SecretsView) -> Mapping[str, str]:
    cluster = view.cluster()
    return cluster.spec.labels if cluster is not None else {}
