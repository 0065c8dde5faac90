"""Completes the specs of a stack's services: the digests of their images, and whether their tasks must be replaced.

`nginx:1` becomes `nginx:1@sha256:…`, so that all nodes run the same image, and a new one changes the spec. If tasks
must be replaced although the spec is the same, as after a failed migration, `ForceUpdate` is raised.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from shoal.cli.services.progress import has_unfinished_run, is_job, may_stop_restarting
from shoal.cli.services.sending import ResolvedImage, warn_of_missing_digest, with_platforms
from shoal.cli.services.spec import familiar_image
from shoal.cli.stacks.image_sources import sources_of
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.cli.stacks.state import CurrentStack
from shoal.client.parallel import in_parallel
from shoal.compose.stack import Stack
from shoal.language.image_reference import has_registry
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.stacks.effects import caution


def specs_to_send(
    current: CurrentStack, stack: Stack, *, resolve: Mapping[str, str], logins: SentLogins, quiet: bool = False
) -> dict[str, ReadOnlyJson]:
    """Return the specs of a stack's services with their images resolved, so that plan and deployment use the same.

    Args:
        current: state of the stack in the swarm.
        stack: its desired state.
        resolve: for each service, when to ask registries for digests: always, changed or never.
        logins: registry credentials.
        quiet: don't warn about registries that don't answer.
    """
    # once for each image, so that services which share a tag also share its digest
    users = [spec for name, spec in stack.services.items() if _is_looked_up(current, spec, resolve[name])]
    answers, unfinished = in_parallel(
        partial(logins.look_up, current.client, dict.fromkeys(map(_image_of, users))),
        lambda: [name for name in stack.services if _needs_another_run(current, name)],
    )
    forced = {*current.run_again, *unfinished}
    images = {image: _resolved_or_live(current, image, found, quiet=quiet) for image, found in answers.items()}
    found = {spec["Name"]: images[_image_of(spec)] for spec in users}
    return {
        name: _spec_to_send(current, spec, found.get(name), is_forced=name in forced)
        for name, spec in stack.services.items()
    }


def _image_of(spec: ReadOnlyJson) -> str:
    return str(spec["TaskTemplate"]["ContainerSpec"]["Image"])


def _requested_before(current: CurrentStack, name: str) -> str | None:
    present = (current.by_kind["service"].get(name) or {}).get("Spec", {})
    requested: str | None = present.get("Labels", {}).get(IMAGE_LABEL)
    return requested


def _is_looked_up(current: CurrentStack, desired: ReadOnlyJson, resolve: str) -> bool:
    requested = _image_of(desired)
    if requested in current.built:
        # a registry in the name would be asked first, and may have an older image
        return not has_registry(requested)
    return resolve == "always" or (resolve == "changed" and _requested_before(current, desired["Name"]) != requested)


def _resolved_or_live(current: CurrentStack, image: str, found: ResolvedImage, *, quiet: bool) -> ResolvedImage:
    """A failed lookup keeps the digest that the stack runs. Dropping it would restart tasks that can't pull again."""
    specs = (service["Spec"] for service in current.by_kind["service"].values())
    users = (spec for spec in specs if (spec.get("Labels") or {}).get(IMAGE_LABEL) == image)
    live = {spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in users}
    is_known = len(live) == 1 and "@" in min(live) and "@" not in image and image not in current.built
    if not found.error:
        return found
    if "@" not in image and image not in current.built and (is_known or _was_pulled(current, image)):
        current.unchecked_images.add(image)
    if not quiet and is_known:
        current.effects.append(caution(f"image {image} stays as it is, even if a newer one was pushed: {found.error}"))
    elif not quiet and image not in current.built:
        warn_of_missing_digest(found)
    return ResolvedImage(min(live)) if is_known else found


def _was_pulled(current: CurrentStack, image: str) -> bool:
    """Nodes then start their earlier copy of a tag. One that they lack fails the deployment, which says so itself."""
    return bool(sources_of(current.client, [image])[image].pulled_digest)


def _spec_to_send(
    current: CurrentStack, desired: ReadOnlyJson, found: ResolvedImage | None, *, is_forced: bool
) -> ReadOnlyJson:
    present = (current.by_kind["service"].get(desired["Name"]) or {}).get("Spec")
    template = dict(desired["TaskTemplate"])
    requested = template["ContainerSpec"]["Image"]
    # the form that Docker's command sends: another would replace the tasks
    image = familiar_image(requested)
    is_only_here = requested in current.built and has_registry(requested)
    platforms = None
    if found is not None:
        image, platforms = found.name, found.platforms
    elif present is not None and not is_only_here and _requested_before(current, desired["Name"]) == requested:
        image = present["TaskTemplate"]["ContainerSpec"]["Image"]
    if present is not None and present["TaskTemplate"]["ContainerSpec"]["Image"] in (image, image.partition("@")[0]):
        had = (present["TaskTemplate"].get("Placement") or {}).get("Platforms")
        # the stored spec may have none, and deploying the same file again must change nothing
        if not platforms or not had:
            platforms = had
    # `platform` in the file comes first
    if platforms and not (template.get("Placement") or {}).get("Platforms"):
        template = with_platforms(template, platforms)
    template["ContainerSpec"] = {**template["ContainerSpec"], "Image": image}
    if is_only_here:
        template["ContainerSpec"]["PullOptions"] = {"IsBuilt": True}
    if present is not None:
        template["ForceUpdate"] = present["TaskTemplate"].get("ForceUpdate", 0) + is_forced
    return {**desired, "TaskTemplate": template}


def _needs_another_run(current: CurrentStack, name: str) -> bool:
    """Whether a service that runs once didn't complete. Deploying again is how users try again, as with Compose."""
    service = current.by_kind["service"].get(name)
    if service is None or is_job(service) or not may_stop_restarting(service):
        return False
    return has_unfinished_run(service, current.tasks_of(service))
