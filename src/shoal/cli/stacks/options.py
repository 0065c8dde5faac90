"""The flags that say how a stack is made from its files. Several commands share them, and some lack a few."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from shoal.compose.pull_policies import Building
from shoal.lib.json_types import ReadOnlyJson


class ProjectSelection(NamedTuple):
    """The values of --compose-file, --env-file and --profile, in the order in which `load_project` takes them."""

    compose_files: Sequence[str]
    env_files: Sequence[str]
    profiles: Sequence[str]


class StackOptions(NamedTuple):
    selection: ProjectSelection
    building: Building
    renews_recipes: bool
    # None leaves it to COMPOSE_REMOVE_ORPHANS
    prunes: bool | None
    # when to ask registries for digests; None leaves it to the services' pull policies
    resolve_image: str | None
    sends_registry_logins: bool


def project_selection(flags: ReadOnlyJson) -> ProjectSelection:
    return ProjectSelection(flags["compose_file"], flags["env_file"], flags["profile"])


def stack_options(flags: ReadOnlyJson, default_building: Building) -> StackOptions:
    """`default_building`: what the command builds without --build."""
    if flags["build"] is None:
        building = default_building
    elif flags["build"]:
        building = Building.EVERYTHING
    else:
        building = Building.NOTHING
    return StackOptions(
        selection=project_selection(flags),
        building=building,
        renews_recipes=bool(flags.get("renew_recipes")),
        prunes=flags.get("prune"),
        resolve_image=flags.get("resolve_image"),
        sends_registry_logins=bool(flags["with_registry_auth"]),
    )
