"""Asks the swarm where the images of a stack are, and carries out what `compose/pull_policies.py` decides of them.

A service with both `image` and `build` may mean "build it under this name", or "pull it, and here is its source". The
answer depends on its `pull_policy`, on --build, and on whether the swarm or a registry has that image.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cache
from http import HTTPStatus
from typing import NamedTuple

import click

from shoal.cli.registry_logins import read_logins
from shoal.cli.stacks.objects import found_by_stack
from shoal.cli.stacks.resolved_specs import specs_to_send
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.cli.stacks.state import CurrentStack
from shoal.client.connection import Client, RemoteError
from shoal.compose.builds import ImageBuild, image_builds
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.converting.pre_start import with_images_of_services, with_releases
from shoal.compose.image_users import user_of_image
from shoal.compose.loading.project import Project
from shoal.compose.problems import Problems
from shoal.compose.pull_policies import BUILD, Building, Choice, Sources, choose_image, named_images
from shoal.compose.stack import Stack
from shoal.language.image_reference import has_registry
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.model.base import replace
from shoal.model.deployments import Remark


class ImageChoices(NamedTuple):
    """What to build, and what to do about the other images.

    `by_service`: for the services that have a say, by their full names. `by_image`: for the others, such as a worker
    that only names the image of its application.
    """

    builds: tuple[ImageBuild, ...]
    by_service: Mapping[str, Choice]
    by_image: Mapping[str, Choice]

    @property
    def local_images(self) -> set[str]:
        """Those that nodes take from the swarm, even if their name has a registry."""
        unbuilt = (image for image, choice in self.by_image.items() if choice.is_local)
        return {*unbuilt, *(build.image for build in self.builds)}

    def specs(
        self, current: CurrentStack, stack: Stack, resolve: str | None, logins: SentLogins, *, quiet: bool
    ) -> dict[str, ReadOnlyJson]:
        """Like `specs_to_send`. `resolve` is that of the flag, which comes before a policy."""
        present = {name: service["Spec"] for name, service in current.by_kind["service"].items()}
        groups: dict[str, dict[str, Json]] = {}
        for name, spec in stack.services.items():
            image = spec["Labels"][IMAGE_LABEL]
            choice = self.by_service.get(name) or self.by_image.get(image, Choice())
            when = resolve or choice.resolve or "always"
            digest = choice.digest
            user = user_of_image(present, name, image)
            if choice.resolve == "changed" and when != "always" and user not in ("", name):
                # it takes the image that another service of the stack runs under this name
                digest = present[user]["TaskTemplate"]["ContainerSpec"]["Image"].partition("@")[2]
            groups.setdefault(when, {})[name] = _pinned(spec, digest)
        found: dict[str, ReadOnlyJson] = {}
        for when, services in groups.items():
            found |= specs_to_send(current, replace(stack, services=services), resolve=when, logins=logins, quiet=quiet)
        return with_releases(with_images_of_services({name: found[name] for name in stack.services}), present)


def _pinned(spec: Json, digest: str) -> Json:
    template = spec["TaskTemplate"]
    container = template["ContainerSpec"]
    if not digest or "@" in container["Image"]:
        return spec
    container = {**container, "Image": f"{container['Image']}@{digest}"}
    return {**spec, "TaskTemplate": {**template, "ContainerSpec": container}}


def choose_images(
    client: Client, project: Project, stack: Stack, building: Building, problems: Problems
) -> ImageChoices:
    """Print the warnings; errors go to `problems`."""
    builds, policies = tuple[ImageBuild, ...](), {}
    # the errors of the files come first, and need no swarm
    with problems.caught():
        policies = named_images(project)
        if building != Building.NOTHING:
            builds = image_builds(project, stack.name, only_unnamed=True)
    present = cache(lambda: found_by_stack(client, "service", stack.name))

    def deployed_user(name: str, image: str) -> Json | None:
        specs = {other: service["Spec"] for other, service in present().items()}
        return present().get(user_of_image(specs, name, image))

    choices: dict[str, tuple[str, Choice]] = {}
    for service, policy in policies.items():
        has_build = bool(project.values["services"][service].get("build"))
        own_building = building if has_build else Building.NOTHING
        name = scoped_name(stack.name, service)
        if name not in stack.services:
            continue
        image = stack.services[name]["Labels"][IMAGE_LABEL]
        if policy or own_building in (Building.USUAL, Building.EVERYTHING) or (has_build and has_registry(image)):
            sources = Sources() if policy == BUILD else _sources(client, image, deployed_user(name, image), policy)
            choices[service] = image, choose_image(image, policy, own_building, sources)
    chosen = [service for service, (_, choice) in choices.items() if choice.builds]
    if chosen:
        with problems.caught():
            builds = image_builds(project, stack.name, only_unnamed=True, also=chosen)
    built, by_service, by_image = {build.image for build in builds}, {}, {}
    for service, (image, choice) in choices.items():
        # another service's build provides the image
        if image in built and not choice.builds:
            continue
        by_service[scoped_name(stack.name, service)] = by_image[image] = choice
        remark = Remark(name=scoped_name(stack.name, service), topic="image", text=choice.refusal or choice.warning)
        if choice.refusal:
            problems.add(stack.places.describe(remark))
        elif choice.warning:
            click.echo(f"warning: {stack.places.describe(remark)}", err=True)
    return ImageChoices(builds, by_service, by_image)


def warn_of_replaced_images(client: Client, project: Project, builds: Iterable[ImageBuild]) -> None:
    policies = named_images(project)
    for build in builds:
        if policies.get(build.service, BUILD) == BUILD:
            continue
        sources = _sources(client, build.image, None, policy="")
        if warning := choose_image(build.image, "", Building.EVERYTHING, sources).warning:
            click.echo(f"warning: service {build.service}: {warning}", err=True)


def _sources(client: Client, image: str, deployed: Json | None, policy: str) -> Sources:
    """Ask where an image can be had. The registry is only asked if the decision turns out to need that."""

    def ask(reference: str, *, asks_registry: bool = False) -> Json:
        headers = read_logins().headers(image) if asks_registry else {}
        return dict(client.get(f"/shoal/distribution/{reference}/sources", {"registry": asks_registry}, headers))

    try:
        found = ask(image)
    except RemoteError as error:
        if policy and error.http_status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            # the image may well be there, and must then neither be built nor pulled
            raise
        return Sources()
    runs_published = False
    if deployed is not None:
        running = ask(deployed["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"])
        runs_published = not (running["Built"] or running["Loaded"]) and _has_run(client, deployed)
    return Sources(
        is_built=found["Built"],
        is_loaded=found["Loaded"],
        pulled_digest=found["PulledDigest"],
        runs_published=runs_published,
        registry_digest=lambda: str(ask(image, asks_registry=True)["RegistryDigest"]),
        digest_at_build=found["DigestAtBuild"],
    )


def _has_run(client: Client, service: Json) -> bool:
    tasks = client.get("/tasks", {"filters": {"service": [service["ID"]]}})
    return any(task["Status"].get("ContainerStatus", {}).get("ContainerID") for task in tasks)
