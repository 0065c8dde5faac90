"""Decides which image and which data of secrets and configs an update gives a service.

A spec names a tag and secrets, whose meaning changes. A *deployment* takes what they mean now. A restart, a scheduled
run or a hotfix takes only what a person has changed by hand: neither a deployment's build, which belongs to that
deployment, nor what an undo or a rollback has withdrawn.
"""

from __future__ import annotations

from shoal.core.images.pins import pins_of, with_pins
from shoal.core.images.shared import as_chosen, images_of, is_built
from shoal.core.orchestrate.comparison import replaces_all_tasks
from shoal.core.orchestrate.phase import awaits_promotion, is_halted
from shoal.core.services.defaults import container_of, is_job
from shoal.language.image_reference import parse_reference
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.manager.control.service_images import (
    as_built,
    follows_same_tag,
    has_same_image,
    lost_tag_of,
    means_images,
    tagged_images,
    with_image_of,
    with_renewed_images,
)
from shoal.manager.control.service_payloads import current_versions, outdated_uses, versions_of, with_versions
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import Withdrawn
from shoal.store.view import View


def is_deployment(submitted: ServiceSpec, is_run: bool) -> bool:
    """Whether a spec comes from a file. Only one that was read from the API and edited has a runtime."""
    return not is_run and not submitted.task_template.runtime


def resolved(
    view: View, service: Service, spec: ServiceSpec, *, is_run: bool, is_deployed: bool, builds: bool
) -> ServiceSpec:
    """Return `spec` with the image and the data that its tasks get. `builds`: its deployment has built the image.

    Only an update that replaces all tasks anyway looks at the names. Any other, such as scaling, keeps what the tasks
    have: it must neither mix versions nor bring back what was rolled back.
    """
    before = service.spec
    spec = as_built(spec, is_its_build=is_built(before) and has_same_image(spec, before))
    current = current_versions(view, spec, before)
    used = versions_of(view, before)
    kept = with_versions(spec, current | used)
    if not is_deployed and service.withdrawn is not None:
        withdrawn_ids = [id_ for id_ in used if id_ in current and service.withdrawn.payloads.get(id_) == current[id_]]
        current |= {id_: used[id_] for id_ in withdrawn_ids}
    renewed = with_versions(spec, current)
    requested = renewed if service.payloads_due_ns else kept
    # whoever sends a release again after it has failed may have repaired its image
    is_retry = requested == before and is_halted(service) and not awaits_promotion(service)
    if is_run and not is_job(spec):
        chosen = kept
    elif is_job(spec) or replaces_all_tasks(before, requested):
        chosen = renewed
    elif is_retry or (is_deployed and builds and (is_built(before) or _has_other_build(view, before))):
        chosen = requested
    else:
        return requested
    if is_deployed:
        return as_built(with_renewed_images(view, chosen, before), is_its_build=builds)
    if has_same_image(chosen, before) and _keeps_image(view, service):
        return with_pins(chosen, pins_of(before))
    return with_renewed_images(view, chosen, before)


def _has_other_build(view: View, spec: ServiceSpec) -> bool:
    """Shoal 0.6 didn't mark built images, and their tasks go on for as long as the build is the same."""
    return images_of(spec) != as_chosen(tagged_images(view, spec))


def _keeps_image(view: View, service: Service) -> bool:
    """Whether nobody has moved the tag of a service's image by hand, as far as the swarm knows."""
    tagged = tagged_images(view, service.spec)
    if any(image.is_of_deployment for image in tagged):
        return True
    withdrawn = service.withdrawn
    if withdrawn is None:
        return False
    if not tagged:
        # a registry may still have the withdrawn image under that tag
        return bool(pins_of(service.spec))
    return any(image.digest in withdrawn.images for image in tagged)


def unreached_build(view: View, spec: ServiceSpec) -> str:
    """Return a warning if a restart doesn't bring the image that the tag means now."""
    own = {image.digest for image in images_of(spec)}
    newer = [image for image in tagged_images(view, spec) if image.digest not in own]
    if not own or not newer:
        return ""
    tag = _familiar_tag(newer[0])
    return (
        f"service {spec.name} keeps the image of its release, although {tag} is another one now; "
        f"`shoal service update --image {tag} {spec.name}` gives it that one"
    )


def is_undone_build(view: View, service: Service, submitted: ServiceSpec) -> bool:
    """Whether a file's tag means a build that was taken from the service, and nobody has built it again since."""
    if service.withdrawn is None or not follows_same_tag(submitted, service.spec):
        return False
    tagged = tagged_images(view, submitted)
    is_undone = any(image.tagged_at_ns in service.withdrawn.builds_tagged_at_ns for image in tagged)
    return is_undone and means_images(submitted, tagged)


def with_undone_build(service: Service) -> Withdrawn | None:
    """Return what stays withdrawn after a deployment that has kept the service's image."""
    withdrawn = service.withdrawn
    return withdrawn and Withdrawn(images=withdrawn.images, builds_tagged_at_ns=withdrawn.builds_tagged_at_ns)


def kept_image_warnings(view: View, service: Service, changed: Service, *, is_from_file: bool) -> list[str]:
    """Return why an update leaves a service its image, although its tag means another."""
    spec = changed.spec
    follows_tag = is_from_file or replaces_all_tasks(service.spec, spec)
    if follows_tag and images_of(spec) and (text := lost_tag_of(view, spec)):
        return [f"service {spec.name} keeps its image, since {text}"]
    if is_from_file and changed.withdrawn is not None and (tagged := tagged_images(view, spec)):
        tag = _familiar_tag(tagged[0])
        return [
            f"service {spec.name} keeps its image, since the last build of {tag} was undone; --build takes a new one"
        ]
    # A registry doesn't tell whether that image was pushed again, so refusing it could block every later deployment.
    if service.withdrawn is not None and service.withdrawn.pulled_image == container_of(spec).image != "":
        return [f"service {spec.name} gets the very image that was undone or rolled back: its tag still means that one"]
    return []


def _familiar_tag(image: SharedImage) -> str:
    return parse_reference(f"{image.repository}:{image.tag}").familiar


def withdrawn_pull(service: Service, before: Service | None) -> str:
    """Return the registry's image that a service had under its tag `before` an undo or a rollback."""
    if before is None or has_same_image(before.spec, service.spec) or images_of(before.spec):
        return service.withdrawn.pulled_image if service.withdrawn is not None else ""
    return container_of(before.spec).image if follows_same_tag(before.spec, service.spec) else ""


def without_undone_build(view: View, submitted: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Give a new service the image that its stack has kept, if its tag means a build that was undone."""
    stack = submitted.labels.get(NAMESPACE_LABEL)
    siblings = (each for each in view.services() if stack and each.spec.labels.get(NAMESPACE_LABEL) == stack)
    kept = next((each for each in siblings if is_undone_build(view, each, submitted)), None)
    return spec if kept is None else with_image_of(spec, kept.spec)


def withdrawal(view: View, spec: ServiceSpec) -> Withdrawn:
    """Return what the names in a spec mean now, as far as the spec has something else."""
    own = {image.digest for image in images_of(spec)}
    images = [image for image in tagged_images(view, spec) if image.digest not in own]
    payloads = {use.id: use.payload.data_version for use in outdated_uses(view, spec) if use.payload is not None}
    builds = tuple(image.tagged_at_ns for image in images if image.is_of_deployment)
    return Withdrawn(images=tuple(image.digest for image in images), payloads=payloads, builds_tagged_at_ns=builds)
