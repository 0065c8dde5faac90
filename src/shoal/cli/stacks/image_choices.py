"""Asks the swarm where the images of a stack are, and carries out what `compose/pull_policies.py` decides of them.

A service with both `image` and `build` may mean "build it under this name", or "pull it, and here is its source". The
answer depends on its `pull_policy`, on --build, and on whether the swarm or a registry has that image.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from shoal.cli.effects import print_effects
from shoal.cli.stacks.database_images import kept_images, newer_images
from shoal.cli.stacks.image_sources import registry_digest_of, sources_of
from shoal.cli.stacks.resolved_specs import specs_to_send
from shoal.cli.stacks.sent_logins import SentLogins
from shoal.cli.stacks.state import CurrentStack
from shoal.client.connection import Client
from shoal.compose.builds import ImageBuild, image_builds
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.converting.pre_start import with_images_of_services, with_releases
from shoal.compose.image_users import user_of_image
from shoal.compose.loading.project import Project
from shoal.compose.problems import Problems
from shoal.compose.pull_policies import BUILD, Building, Choice, Sources, choose_image, named_images
from shoal.compose.stack import Stack
from shoal.core.effects.wording import sentence_of
from shoal.language.image_reference import has_registry
from shoal.language.stack_labels import IMAGE_LABEL
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.model.base import replace
from shoal.model.containers.image_lookups import ImageSources
from shoal.model.stacks.effects import caution, obstacle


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
        self,
        current: CurrentStack,
        stack: Stack,
        resolve: str | None,
        logins: SentLogins,
        databases: Collection[str],
        *,
        quiet: bool,
    ) -> dict[str, ReadOnlyJson]:
        """Like `specs_to_send`. `resolve` is that of the flag, which comes before a policy."""
        present = {name: service["Spec"] for name, service in current.by_kind["service"].items()}
        services, whens = dict[str, Json](), dict[str, str]()
        kept = {} if resolve == "always" else kept_images(current, stack, databases, self._choice_for)
        for name, spec in stack.services.items():
            image, choice = spec["Labels"][IMAGE_LABEL], self._choice_for(spec)
            if name in kept:
                services[name], whens[name] = _with_image(spec, kept[name]), "never"
                continue
            when = resolve or choice.resolve or "always"
            digest = choice.digest
            user = user_of_image(present, name, image)
            if choice.resolve == "changed" and when != "always" and user not in ("", name):
                # it takes the image that another service of the stack runs under this name
                digest = present[user]["TaskTemplate"]["ContainerSpec"]["Image"].partition("@")[2]
            services[name], whens[name] = _pinned(spec, digest), when
        if not resolve:
            current.effects += newer_images(current, stack, kept, logins)
        found = specs_to_send(current, replace(stack, services=services), resolve=whens, logins=logins, quiet=quiet)
        return with_releases(with_images_of_services(found), present)

    def _choice_for(self, spec: ReadOnlyJson) -> Choice:
        return self.by_service.get(spec["Name"]) or self.by_image.get(spec["Labels"][IMAGE_LABEL], Choice())


def _pinned(spec: Json, digest: str) -> Json:
    image = spec["TaskTemplate"]["ContainerSpec"]["Image"]
    return spec if not digest or "@" in image else _with_image(spec, f"{image}@{digest}")


def _with_image(spec: Json, image: str) -> Json:
    template = spec["TaskTemplate"]
    container = {**template["ContainerSpec"], "Image": image}
    return {**spec, "TaskTemplate": {**template, "ContainerSpec": container}}


class ImageWishes(NamedTuple):
    """What the files and flags ask for. `builds`: of images without a name. `policies`: for those with one."""

    building: Building
    builds: tuple[ImageBuild, ...]
    policies: Mapping[str, str]


def read_image_wishes(project: Project, stack: Stack, building: Building, problems: Problems) -> ImageWishes:
    """Needs no swarm. Errors go to `problems`."""
    builds, policies = tuple[ImageBuild, ...](), {}
    with problems.caught():
        policies = named_images(project)
        if building != Building.NOTHING:
            builds = image_builds(project, stack.name, only_unnamed=True)
    return ImageWishes(building, builds, policies)


class _Question(NamedTuple):
    """A service whose image depends on where that can be had. `deployed`: the service that runs it at present."""

    image: str
    policy: str
    building: Building
    deployed: Json | None


def _open_questions(current: CurrentStack, project: Project, stack: Stack, wishes: ImageWishes) -> dict[str, _Question]:
    present = current.by_kind["service"]
    specs, questions = {name: service["Spec"] for name, service in present.items()}, {}
    for service, policy in wishes.policies.items():
        has_build = bool(project.values["services"][service].get("build"))
        building = wishes.building if has_build else Building.NOTHING
        name = scoped_name(stack.name, service)
        if name not in stack.services:
            continue
        image = stack.services[name]["Labels"][IMAGE_LABEL]
        if policy or building in (Building.USUAL, Building.EVERYTHING) or (has_build and has_registry(image)):
            questions[service] = _Question(image, policy, building, present.get(user_of_image(specs, name, image)))
    return questions


def choose_images(
    current: CurrentStack, project: Project, stack: Stack, wishes: ImageWishes, problems: Problems
) -> ImageChoices:
    """Errors go to `problems`."""
    builds, questions = wishes.builds, _open_questions(current, project, stack, wishes)
    asked = [question for question in questions.values() if question.policy != BUILD]
    running = (_running_image(question.deployed) for question in asked if question.deployed is not None)
    found = sources_of(current.client, [*(question.image for question in asked), *running])
    choices: dict[str, tuple[str, Choice]] = {}
    for service, (image, policy, building, deployed) in questions.items():
        sources = Sources()
        if policy != BUILD:
            runs_published = deployed is not None and _runs_published(current, deployed, found)
            sources = _sources(current.client, image, found[image], runs_published=runs_published)
        choices[service] = image, choose_image(image, policy, building, sources)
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
        name = scoped_name(stack.name, service)
        if choice.refusal:
            problems.add(sentence_of(stack.places.placed(obstacle(name, choice.refusal, "image"))))
        elif choice.warning:
            current.effects.append(caution(choice.warning, name, "image"))
    return ImageChoices(builds, by_service, by_image)


def warn_of_replaced_images(client: Client, project: Project, builds: Iterable[ImageBuild]) -> None:
    policies = named_images(project)
    for build in builds:
        if policies.get(build.service, BUILD) == BUILD:
            continue
        sources = _sources(client, build.image, sources_of(client, [build.image])[build.image], runs_published=False)
        if warning := choose_image(build.image, "", Building.EVERYTHING, sources).warning:
            print_effects([caution(f"service {build.service}: {warning}")])


def _sources(client: Client, image: str, found: ImageSources, *, runs_published: bool) -> Sources:
    """The registry is only asked if the decision turns out to need that."""
    return Sources(
        is_built=found.built,
        is_loaded=found.loaded,
        pulled_digest=found.pulled_digest,
        runs_published=runs_published,
        registry_digest=lambda: registry_digest_of(client, image),
        digest_at_build=found.digest_at_build,
    )


def _running_image(service: Json) -> str:
    return str(service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"])


def _runs_published(current: CurrentStack, service: Json, found: Mapping[str, ImageSources]) -> bool:
    running = found[_running_image(service)]
    if running.built or running.loaded:
        return False
    return any(task["Status"].get("ContainerStatus", {}).get("ContainerID") for task in current.tasks_of(service))
