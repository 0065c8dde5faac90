"""The flags that say how a stack is made from its files. Several commands share them, and some lack a few."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple

from shoal.compose.pull_policies import Building
from shoal.lib.json_types import ReadOnlyJson


class ProjectSelection(NamedTuple):
    """The values of --compose-file, --env-file and --profile, in the order in which `load_project` takes them."""

    compose_files: Sequence[str]
    env_files: Sequence[str]
    profiles: Sequence[str]


class LoginSending(Enum):
    """Which of the user's logins for registries the swarm gets."""

    NONE = auto()
    NEEDED = auto()
    ALL = auto()


class StackOptions(NamedTuple):
    selection: ProjectSelection
    building: Building
    renews_recipes: bool
    # None leaves it to COMPOSE_REMOVE_ORPHANS
    prunes: bool | None
    # when to ask registries for digests; None leaves it to the services' pull policies
    resolve_image: str | None
    login_sending: LoginSending
    # None: secrets keep their values, and their commands aren't run
    allows_commands: bool | None


def project_selection(flags: ReadOnlyJson) -> ProjectSelection:
    return ProjectSelection(flags["compose_file"], flags["env_file"], flags["profile"])


def stack_options(flags: ReadOnlyJson, default_building: Building, default_sending: LoginSending) -> StackOptions:
    """The defaults: what the command does without --build, and without --with-registry-auth."""
    sending = {None: default_sending, True: LoginSending.ALL, False: LoginSending.NONE}[flags["with_registry_auth"]]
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
        login_sending=sending,
        allows_commands=bool(flags["allow_commands"]) if "allow_commands" in flags else None,
    )
