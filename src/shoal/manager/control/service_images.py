"""Chooses the images and the registry credentials for a service's spec."""

from __future__ import annotations

from shoal.core.images.pins import images_that_ran, pins_of, with_pins
from shoal.core.images.shared import as_chosen, digest_of, images_of, is_built
from shoal.core.images.tags import find_images, lost_tag
from shoal.errors import InvalidArgument
from shoal.language.image_reference import has_registry, parse_reference
from shoal.language.registry_auth import auth_for_image, registry_of
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.model.base import replace
from shoal.model.containers.spec import ImagePin, PlatformImage, PullOptions
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.store.view import View


def with_current_images(view: View, spec: ServiceSpec, registry_auth: str) -> ServiceSpec:
    """Return `spec` with these credentials, and with the images that its name means now.

    PullOptions sent by the client are ignored.
    """
    images = as_chosen(find_images(view, _name(spec)))
    return _with_images(spec, _name(spec), registry_auth, images)


def with_kept_images(view: View, spec: ServiceSpec, registry_auth: str, before: ServiceSpec) -> ServiceSpec:
    """Return `spec` with the images chosen `before` if it names the same, so that all tasks run one version."""
    if _name(spec) != _name(before):
        return with_current_images(view, spec, registry_auth)
    return with_pins(_with_images(spec, _name(spec), registry_auth, images_of(before)), pins_of(before))


def with_renewed_images(view: View, spec: ServiceSpec, before: ServiceSpec) -> ServiceSpec:
    """Return a spec of `with_kept_images` with what the name means now, for an update that replaces every task.

    Docker has no digest for an image that is in no registry, so there a forced update runs whatever was built last.
    Here clients do get one and append it to the tag. A forced update looks up that tag again.
    """
    name = _name(spec)
    tagged, _, digest = name.partition("@")
    is_forced = spec.task_template.force_update != before.task_template.force_update
    is_appended = ":" in tagged.rpartition("/")[2] and "@" not in spec.labels.get(IMAGE_LABEL, "")
    is_own = bool(images_of(before)) and name == _name(before) and not has_registry(name)
    if digest and is_forced and is_appended and is_own and (found := find_images(view, tagged)):
        return _with_images(spec, f"{tagged}@{digest_of(found)}", auth_of(spec), as_chosen(found))
    # a digest means the same for good, even if no node reports it at the moment
    images = images_of(spec) if digest or lost_tag_of(view, spec) else ()
    return _with_images(spec, name, auth_of(spec), images or as_chosen(find_images(view, name)))


def tagged_images(view: View, spec: ServiceSpec) -> tuple[SharedImage, ...]:
    """Return the swarm's own images that the tag in a spec means now, whichever digest follows it there."""
    return find_images(view, _name(spec).partition("@")[0])


def lost_tag_of(view: View, spec: ServiceSpec) -> str:
    """Return what to say if the tag in a spec is lost. A registry in its name would decide about that tag anyway."""
    return "" if has_registry(_name(spec)) and not is_built(spec) else lost_tag(view, _name(spec))


def check_has_image(view: View, spec: ServiceSpec) -> None:
    """Refuse a spec whose tasks would take an older image with its tag. Raises InvalidArgument."""
    if not images_of(spec) and (text := lost_tag_of(view, spec)):
        raise InvalidArgument(f"service {spec.name}: {text}")


def with_image_of(spec: ServiceSpec, source: ServiceSpec) -> ServiceSpec:
    kept = with_pins(_with_images(spec, _name(source), auth_of(spec), images_of(source)), pins_of(source))
    return as_built(kept, is_its_build=is_built(source))


def means_images(submitted: ServiceSpec, tagged: tuple[SharedImage, ...]) -> bool:
    """Whether a client's spec asks for the swarm's images with its tag, and not for those of a registry."""
    if digest := parse_reference(_name(submitted)).digest:
        return digest == digest_of(tagged)
    return is_built(submitted) or not has_registry(_name(submitted))


def follows_same_tag(spec: ServiceSpec, before: ServiceSpec) -> bool:
    """Whether two specs have one tag, and the file of `spec` names no digest. Clients may append one."""
    tags = {parse_reference(_name(each).partition("@")[0]).with_default_tag() for each in (spec, before)}
    return len(tags) == 1 and "@" not in spec.labels.get(IMAGE_LABEL, _name(spec))


def has_same_image(one: ServiceSpec, other: ServiceSpec) -> bool:
    return _name(one) == _name(other)


def as_built(spec: ServiceSpec, *, is_its_build: bool) -> ServiceSpec:
    """Return a spec that says whether the images chosen for it were built by its deployment."""
    container = spec.task_template.container_spec
    if container is None or container.pull_options is None:
        return spec
    options = replace(container.pull_options, is_built=is_its_build and bool(container.pull_options.images))
    container = replace(container, pull_options=options)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def with_newest_auth(earlier: ServiceSpec, current: ServiceSpec) -> ServiceSpec:
    """Return an earlier spec with the current credentials, if they are for its registry. Tokens expire."""
    if not auth_to_keep(current, earlier):
        return earlier
    renewed = _with_images(earlier, _name(earlier), auth_of(current), images_of(earlier))
    return as_built(with_pins(renewed, pins_of(earlier)), is_its_build=is_built(earlier))


def remembered_images(view: View, service: Service) -> dict[int, tuple[ImagePin, ...]]:
    """Return `Service.images_by_revision` for a service whose current revision is about to become an earlier one."""
    kept = {service.previous_spec_version, *(revision.spec_version for revision in view.revisions_of(service.id))}
    images = {version: pins for version, pins in service.images_by_revision.items() if version in kept}
    current = images_that_ran(service.spec, view.tasks_of_service(service.id), view.revision_of)
    return images | {service.spec_version: current} if current else images


def auth_of(spec: ServiceSpec) -> str:
    """Return the registry credentials of a spec."""
    container = spec.task_template.container_spec
    if container is None or container.pull_options is None:
        return ""
    return auth_for_image(container.pull_options.registry_auth, container.image)


def auth_to_keep(source: ServiceSpec, spec: ServiceSpec) -> str:
    """Return the credentials of `source` if the image of `spec` is in the same registry."""
    auth = auth_of(source)
    return auth if auth and registry_of(_name(source)) == registry_of(_name(spec)) else ""


def dropped_auth_warnings(before: ServiceSpec, after: ServiceSpec) -> list[str]:
    if not auth_of(before) or auth_of(after):
        return []
    warning = (
        f"service {after.name} no longer has its login for {registry_of(_name(before))}; "
        f"if {_name(after)} needs one, log in to its registry and add --with-registry-auth"
    )
    return [warning]


def _name(spec: ServiceSpec) -> str:
    container = spec.task_template.container_spec
    return container.image if container is not None else ""


def _with_images(spec: ServiceSpec, name: str, registry_auth: str, images: tuple[PlatformImage, ...]) -> ServiceSpec:
    container = spec.task_template.container_spec
    if container is None:
        return spec
    options = PullOptions(registry_auth=registry_auth, images=images) if registry_auth or images else None
    container = replace(container, image=name, pull_options=options)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
