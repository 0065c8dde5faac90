"""Whether a rollback goes back further than Docker's, which returns to the spec before the last update. Pure.

Shoal keeps the previous spec over an update that changes nothing, and over a release that has not proved itself. A
script that rolls back all services of a stack would therefore downgrade one that its last deployment left alone.
"""

from __future__ import annotations

from shoal.core.deployments.history import last_deployment
from shoal.core.orchestrate.comparison import is_same_spec
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.model.objects import Revision, Service
from shoal.model.specs import ServiceSpec


def next_passed_over_version(service: Service, kept: ServiceSpec | None, *, is_run: bool) -> int:
    """Return `passed_over_version` after an update of `service`.

    Args:
        service: before the update.
        kept: the previous spec if the update keeps it, None if the service's spec takes its place.
        is_run: the update is a scheduled run, which Docker doesn't have.
    """
    if kept is None or is_same_spec(kept, service.spec):
        return 0
    return service.passed_over_version if is_run else service.spec_version


def further_rollback_warnings(view: SwarmView, service: Service, restored: ServiceSpec) -> list[str]:
    """Return a warning if the rollback of `service` to its previous spec undoes more than Docker's would."""
    version = service.spec_version if _was_left_alone(view, service) else service.passed_over_version
    if not version or is_same_spec(service.spec, restored):
        return []
    name, passed_over = service.spec.name, _revision(view, service, version)
    if passed_over is not None and is_same_spec(passed_over.spec, service.spec):
        reason = "which would leave it as it is because its last update changed nothing"
        remedy = f"`shoal service rollback --to {service.spec_version} {name}` undoes this"
    else:
        reason = f"which would return to revision {version}, a release that had not proved itself"
        remedy = f"see `shoal service history {name}`"
    target = f"revision {service.previous_spec_version}"
    return [f"service {name} goes back to {target}, further than with Docker, {reason}; {remedy}"]


def _was_left_alone(view: SwarmView, service: Service) -> bool:
    """Whether the last deployment of its stack has found it unchanged: unlike `docker`, `shoal` doesn't write it."""
    last = last_deployment(view, stack_label(service.spec))
    revision = _revision(view, service, service.spec_version)
    if last is None or revision is None or service.spec.name not in last.members:
        return False
    return (revision.origin or revision.meta).created_at_ns < last.at_ns


def _revision(view: SwarmView, service: Service, version: int) -> Revision | None:
    return next((each for each in view.revisions_of(service.id) if each.spec_version == version), None)
