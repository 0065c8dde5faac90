"""`pull_policy`: whether a service runs a published image or a build, and when a registry is asked.

A product's file often pins `image: vendor/app:1.0`, and keeps `build: .` for its maintainers. A build of that checkout
may be another version altogether, so it never takes the place of the published image without a word.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from enum import Enum, auto
from typing import NamedTuple

from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Position
from shoal.compose.loading.project import Project

ALWAYS, MISSING, NEVER, BUILD = "always", "missing", "never", "build"
_POLICIES = {ALWAYS: ALWAYS, MISSING: MISSING, "if_not_present": MISSING, NEVER: NEVER, BUILD: BUILD}
# deployments are rare enough for each of them to ask
_PERIODIC = re.compile(r"refresh|daily|weekly|every_(\d+[wdhms])+")


class Building(Enum):
    """What the command builds by itself."""

    NOTHING = auto()  # --build=false
    UNNAMED = auto()  # shoal stack deploy
    USUAL = auto()  # shoal deploy
    EVERYTHING = auto()  # --build


class Sources(NamedTuple):
    """Where an image of that name is.

    `is_built`: a stack's build has given it the name. `is_loaded`: the swarm has it, and it came another way.
    `pulled_digest`: the connected node has it from a registry. `runs_published`: the stack runs it, and not from
    the swarm. `registry_digest` asks the registry; it returns an empty text if that fails. `digest_at_build`: what the
    registry had when the image was built; None if that is unknown.
    """

    is_built: bool = False
    is_loaded: bool = False
    pulled_digest: str = ""
    runs_published: bool = False
    registry_digest: Callable[[], str] = str
    digest_at_build: str | None = None


class Choice(NamedTuple):
    """`resolve`: as in `--resolve-image`. `digest`: to pin. `is_local`: nodes take it from the swarm."""

    builds: bool = False
    resolve: str = ""
    digest: str = ""
    is_local: bool = False
    warning: str = ""
    refusal: str = ""


def choose_image(image: str, policy: str, building: Building, sources: Sources) -> Choice:
    """Decide about a service that names an image. `building` is NOTHING if it has no build section."""
    may_build = building != Building.NOTHING
    if policy == BUILD:
        return Choice(builds=may_build)
    if building == Building.EVERYTHING or (building == Building.USUAL and not policy):
        return Choice(builds=True, warning=_replacement_warning(image, sources))
    if policy == ALWAYS:
        return _always_pulled(image, may_build, sources)
    if not policy:
        return _newer_of_build_and_push(image, sources)
    if sources.runs_published:
        return Choice(resolve="changed")
    if policy == MISSING and may_build and sources.is_built and (digest := sources.registry_digest()):
        return Choice(digest=digest)
    if sources.is_built and building == Building.USUAL:
        return Choice(builds=True)
    if sources.is_built or sources.is_loaded:
        return Choice(is_local=True)
    if sources.pulled_digest:
        return Choice(digest=sources.pulled_digest, resolve="never")
    if policy == MISSING and (not may_build or sources.registry_digest()):
        return Choice(resolve="changed")
    if may_build:
        return Choice(builds=True)
    return Choice(refusal=f"pull_policy is never, and this node lacks {image}: load or pull it, or change the policy")


def _newer_of_build_and_push(image: str, sources: Sources) -> Choice:
    """For a service that could be built, but isn't now. The registry counts if it has changed since the build."""
    if not sources.is_built or sources.digest_at_build is None:
        return Choice()
    if digest := sources.registry_digest():
        return Choice(is_local=digest == sources.digest_at_build)
    if sources.runs_published:
        return Choice(resolve="changed", warning=f"{image} can't be pulled, so the service keeps the image that it has")
    return Choice(is_local=True)


def _always_pulled(image: str, may_build: bool, sources: Sources) -> Choice:
    is_in_swarm = sources.is_built or sources.is_loaded
    if not (may_build or is_in_swarm):
        return Choice(resolve="always")
    if digest := sources.registry_digest():
        # by its name alone, the swarm's own image would come first
        return Choice(digest=digest)
    if sources.runs_published:
        return Choice(resolve="changed", warning=f"{image} can't be pulled, so the service keeps the image that it has")
    if may_build and not (sources.is_loaded or sources.pulled_digest):
        return Choice(builds=True, warning=f"{image} can't be pulled, so it is built")
    return Choice(warning=f"{image} can't be pulled, so the service gets the swarm's image of that name")


def _replacement_warning(image: str, sources: Sources) -> str:
    is_replaced = sources.runs_published or (
        not sources.is_built and (sources.is_loaded or sources.pulled_digest or sources.registry_digest())
    )
    if not is_replaced:
        return ""
    return (
        f"a build of this project replaces {image}, which Shoal hasn't built; to run that image instead, write "
        "pull_policy: missing and deploy without --build, or use --build=false; pull_policy: build confirms the build"
    )


def pull_policy(cursor: Cursor) -> str:
    """Return ALWAYS, MISSING, NEVER or BUILD. Raises InvalidArgument."""
    text = cursor.text()
    if _PERIODIC.fullmatch(text):
        return ALWAYS
    if text not in _POLICIES:
        raise cursor.error("must be always, missing, never, build, daily, weekly, or a period such as every_12h")
    return _POLICIES[text]


def named_images(project: Project) -> dict[str, str]:
    """Return the services that name an image, each with its policy; an empty text if it has none."""
    section, found = Cursor(project.values, "", Position()).field("services"), {}
    for name, service in section.fields().items() if section is not None else ():
        image, policy = service.field("image"), service.field("pull_policy")
        if image is not None and image.value:
            found[name] = pull_policy(policy) if policy is not None and policy.value else ""
    return found
