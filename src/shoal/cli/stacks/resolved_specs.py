"""Completes the specs of a stack's services: the digests of their images, and whether their tasks must be replaced.

`nginx:1` becomes `nginx:1@sha256:…`, so that all nodes run the same image, and a new one changes the spec. If tasks
must be replaced although the spec is the same, as after a failed migration, `ForceUpdate` is raised.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial

import click

from shoal.cli.services.progress import has_unfinished_run, is_job, may_stop_restarting
from shoal.cli.services.sending import ResolvedImage, warn_of_missing_digest, with_platforms
from shoal.cli.services.spec import familiar_image
from shoal.cli.session import filter_query
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.cli.stacks.state import CurrentStack
from shoal.client.connection import RemoteError
from shoal.client.parallel import in_parallel
from shoal.compose.stack import Stack
from shoal.language.image_reference import has_registry
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.json_types import ReadOnlyJson


def specs_to_send(
    current: CurrentStack, stack: Stack, *, resolve: str, logins: SentLogins, quiet: bool = False
) -> dict[str, ReadOnlyJson]:
    """Return the specs of a stack's services with their images resolved, so that plan and deployment use the same.

    Args:
        current: state of the stack in the swarm.
        stack: its desired state.
        resolve: when to ask registries for digests: always, changed or never.
        logins: registry credentials.
        quiet: don't warn about registries that don't answer.
    """
    images = {spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in stack.services.values()}
    locks, found = {image: threading.Lock() for image in images}, dict[str, ResolvedImage]()

    def look_up(image: str) -> ResolvedImage:
        # once for each image, so that services which share a tag also share its digest
        with locks[image]:
            if image not in found:
                found[image] = _resolved_or_live(current, image, logins, quiet=quiet)
            return found[image]

    calls = (partial(_spec_to_send, current, spec, resolve, look_up) for spec in stack.services.values())
    return dict(zip(stack.services, in_parallel(*calls), strict=True))


def _resolved_or_live(current: CurrentStack, image: str, logins: SentLogins, *, quiet: bool) -> ResolvedImage:
    """A failed lookup keeps the digest that the stack runs. Dropping it would restart tasks that can't pull again."""
    specs = (service["Spec"] for service in current.by_kind["service"].values())
    users = (spec for spec in specs if (spec.get("Labels") or {}).get(IMAGE_LABEL) == image)
    live = {spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in users}
    is_known = len(live) == 1 and "@" in min(live) and "@" not in image and image not in current.built
    found = logins.look_up(current.client, image)
    if not found.error:
        return found
    if "@" not in image and image not in current.built and (is_known or _was_pulled(current, image)):
        current.unchecked_images.add(image)
    if not quiet and is_known:
        click.echo(f"warning: image {image} stays as it is, even if a newer one was pushed: {found.error}", err=True)
    elif not quiet:
        warn_of_missing_digest(found)
    return ResolvedImage(min(live)) if is_known else found


def _was_pulled(current: CurrentStack, image: str) -> bool:
    """Nodes then start their earlier copy of a tag. One that they lack fails the deployment, which says so itself."""
    try:
        return bool(current.client.get(f"/shoal/distribution/{image}/sources")["PulledDigest"])
    except RemoteError:
        return False


def _spec_to_send(
    current: CurrentStack, desired: ReadOnlyJson, resolve: str, look_up: Callable[[str], ResolvedImage]
) -> ReadOnlyJson:
    present = (current.by_kind["service"].get(desired["Name"]) or {}).get("Spec")
    template = dict(desired["TaskTemplate"])
    requested = template["ContainerSpec"]["Image"]
    # the form that Docker's command sends: another would replace the tasks
    image = familiar_image(requested)
    was = (present or {}).get("Labels", {}).get(IMAGE_LABEL)
    # a registry in the name would be asked first, and may have an older image
    is_only_here = requested in current.built and has_registry(requested)
    if is_only_here:
        resolve, was = "never", None
    elif requested in current.built:
        resolve = "always"
    platforms = None
    if resolve == "always" or (resolve == "changed" and was != requested):
        image, platforms, *_ = look_up(requested)
    elif present is not None and was == requested:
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
        is_forced = desired["Name"] in current.run_again or _needs_another_run(current, desired["Name"])
        template["ForceUpdate"] = present["TaskTemplate"].get("ForceUpdate", 0) + is_forced
    return {**desired, "TaskTemplate": template}


def _needs_another_run(current: CurrentStack, name: str) -> bool:
    """Whether a service that runs once didn't complete. Deploying again is how users try again, as with Compose."""
    service = current.by_kind["service"][name]
    if is_job(service) or not may_stop_restarting(service):
        return False
    return has_unfinished_run(service, current.client.get("/tasks", filter_query((f"service={service['ID']}",))))
