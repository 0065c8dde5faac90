"""Says which images the swarm needs. Copies, every prune and the status all ask here (docs/adr/0020)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from enum import Enum, auto

from shoal.core.confinement import UNCONFINED, Confinement
from shoal.core.deployments.history import last_deployments, recorded_specs, services_of
from shoal.core.deployments.rollback_target import requested_target
from shoal.core.images.copies import NeededImage
from shoal.core.images.holders import spec_images, why_it_cannot_start
from shoal.core.images.pins import images_that_ran, pins_of, with_pins
from shoal.core.pruning.images import needed_references
from shoal.errors import InvalidArgument
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.manager.control.service_images import auth_of, auth_to_keep
from shoal.manager.control.service_plans import previous_spec
from shoal.model.monitoring import NeededImages
from shoal.model.objects import Revision, Service
from shoal.model.specs import ServiceSpec
from shoal.store.view import View


class Use(Enum):
    """After a restart, the two rollbacks differ: the service's previous spec has the live image too."""

    LIVE = auto()
    STACK_ROLLBACK = auto()
    SERVICE_ROLLBACK = auto()


def essential_specs(view: View, confinement: Confinement = UNCONFINED) -> list[tuple[Use, ServiceSpec]]:
    """Return the specs that run, and those to which a plain rollback returns. Their images stay on any disk."""
    found = []
    for service in view.services():
        with confinement.to(service.id):
            found.append((Use.LIVE, _as_it_runs(view, service)))
            if (previous := previous_spec(view, service)) is not None:
                found.append((Use.SERVICE_ROLLBACK, previous))
    for last in last_deployments(view):
        # a first deployment has nothing to return to
        with confinement.to(last.stack), suppress(InvalidArgument):
            changes = requested_target(view, last.stack, None).changes.values()
            found += [(Use.STACK_ROLLBACK, change.before) for change in changes if change.before is not None]
    return found


def _as_it_runs(view: View, service: Service) -> ServiceSpec:
    """Only the tasks know the digest of a bare tag."""
    if pins_of(service.spec):
        return service.spec
    return with_pins(service.spec, images_that_ran(service.spec, view.tasks_of_service(service.id), view.revision_of))


def _specs_of_revisions(view: View) -> Iterator[ServiceSpec]:
    for revision in view.find(Revision):
        service = view.service(revision.service_id)
        pins = service.images_by_revision.get(revision.spec_version, ()) if service is not None else ()
        yield with_pins(revision.spec, pins)


def images_to_keep(view: View) -> NeededImages:
    essential = [spec for _, spec in essential_specs(view)]
    of_stacks = [*essential, *recorded_specs(view)]
    return NeededImages(
        request_id=0,
        references=needed_references((*of_stacks, *_specs_of_revisions(view))),
        essential=needed_references(essential),
        of_stacks=needed_references(of_stacks),
    )


def images_to_copy(view: View, confinement: Confinement) -> dict[str, NeededImage]:
    """Return the swarm's own essential images, and the pulled ones of the stacks that Shoal has deployed."""
    stacks = {last.stack for last in last_deployments(view)}
    found: dict[str, NeededImage] = {}
    for use, spec in sorted(essential_specs(view, confinement), key=lambda pair: pair[0].value):
        service = view.service_named(spec.name)
        with confinement.to(service.id if service is not None else spec.name):
            copies_pulled = use != Use.SERVICE_ROLLBACK and spec.labels.get(NAMESPACE_LABEL) in stacks
            for name, is_pulled in spec_images(spec):
                if copies_pulled or not is_pulled:
                    found[name] = _with_user(view, found.get(name) or NeededImage(name, is_pulled, spec), use, spec)
    return found


def _with_user(view: View, image: NeededImage, use: Use, spec: ServiceSpec) -> NeededImage:
    if image.is_pulled and not image.login:
        image = image._replace(login=_newest_login(view, spec))
    if use == Use.LIVE:
        return image._replace(services=(*image.services, spec.name))
    if use == Use.STACK_ROLLBACK:
        return image._replace(earlier_services=(*image.earlier_services, spec.name))
    return image


def _newest_login(view: View, spec: ServiceSpec) -> str:
    service = view.service_named(spec.name)
    return (auth_to_keep(service.spec, spec) if service is not None else "") or auth_of(spec)


def obstacles_of_release(view: View, stack: str, number: int) -> dict[str, str]:
    """Return why services couldn't start after `rollback --to`, by their names. Empty if there is no such rollback."""
    try:
        changes = requested_target(view, stack, number).changes
    except InvalidArgument:
        return {}
    specs: dict[str, ServiceSpec | None] = {service.spec.name: service.spec for service in services_of(view, stack)}
    specs |= {name: change.before for name, change in changes.items()}
    nodes = list(view.nodes())
    reasons = {name: why_it_cannot_start(spec, nodes) for name, spec in specs.items() if spec is not None}
    return {name: reason for name, reason in reasons.items() if reason}
