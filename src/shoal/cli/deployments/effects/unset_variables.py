"""Finds each `${NAME}` that has neither a value nor a default, and so would give production a blank password.

It may be in a service of an inactive profile, or in a setting that a later file overrides. Only the loader knows, so it
loads the project again, with a marker as the value of each such variable.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from shoal.cli.stacks.files import load_project
from shoal.cli.stacks.options import ProjectSelection
from shoal.cli.stacks.state import CurrentStack
from shoal.compose.converting.aliases import scoped_name
from shoal.compose.loading.project import SECTIONS, Project
from shoal.compose.problems import Problems
from shoal.compose.stack import Stack
from shoal.core.effects.wording import listed_names
from shoal.errors import ShoalError
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.stacks.effects import Effect, Kind

# the keys that lead to a value of the project
Place = tuple[str, ...]
_UNKNOWN_PLACE: Place = ()
_FIELDS_OF_SPECS = {"command": "Args", "entrypoint": "Command"}


def unset_uses(selection: ProjectSelection, project: Project, stack: str) -> dict[str, list[Place]]:
    """Return the unset variables that reach the stack, with the places that they reach."""
    markers = {name: f"value-of-{name}-here" for name in project.inputs.unset}
    if not markers:
        return {}
    try:
        marked = load_project(*selection, name=stack, problems=Problems(), variables=markers, stored=project.stored)
    except ShoalError:
        # a marker is part of the name of a file
        return {name: [_UNKNOWN_PLACE] for name in markers}
    texts = list(_texts_of_project(marked))
    uses = {name: [place for place, text in texts if marker in text] for name, marker in markers.items()}
    return {name: places for name, places in uses.items() if places}


def _texts_of_project(project: Project) -> Iterator[tuple[Place, str]]:
    for section in SECTIONS:
        for place, text in _texts(project.values.get(section), (section,)):
            yield place, text
            if section in ("secrets", "configs") and place[2:] == ("environment",):
                yield place, project.variable_of(section, place[1], text) or ""


def _texts(value: Any, place: Place) -> Iterator[tuple[Place, str]]:
    if isinstance(value, Mapping):
        for key, each in value.items():
            yield (*place, str(key)), str(key)
            yield from _texts(each, (*place, str(key)))
    elif isinstance(value, list):
        for each in value:
            yield from _texts(each, place)
    elif isinstance(value, str):
        yield place, value


def unset_effects(
    project: Project,
    uses: Mapping[str, list[Place]],
    blank_before: Collection[str],
    desired: Stack,
    current: CurrentStack,
) -> Iterator[Effect]:
    """`blank_before`: what the live release has recorded. Other clients record nothing, so its specs count too."""
    new = [
        name
        for name, places in uses.items()
        if name not in blank_before and not all(_is_live(place, desired, current) for place in places)
    ]
    containing = project.inputs.unset
    if names := [name for name in new if not containing[name]]:
        where = "set it with `shoal env set`" if project.stored is not None else "set it in .env or in the environment"
        yield Effect(
            kind=Kind.VARIABLE_IS_UNSET,
            text=f"{listed_names(names)} {'is' if len(names) == 1 else 'are'} not set, and would be blank",
            remedy=f"{where}, or write ${{{min(names)}:-}} if it may be blank",
            names=tuple(sorted(names)),
        )
    if values := [containing[name] for name in new if containing[name]]:
        yield Effect(
            kind=Kind.VARIABLE_IS_UNSET,
            text=f"the value of {listed_names(values)} lacks a part, which a dollar sign makes an unset variable",
            remedy="set that variable, or put the value into single quotes",
            names=tuple(sorted(values)),
        )


def _is_live(place: Place, desired: Stack, current: CurrentStack) -> bool:
    """Whether a service already runs with what it would get there."""
    if place[:1] != ("services",) or len(place) < 3:
        return False
    name, key, inner_keys = scoped_name(desired.name, place[1]), place[2], place[3:]
    if name not in desired.services or name not in current.by_kind["service"]:
        return False
    wanted, live = _container(desired.services[name]), _container(current.by_kind["service"][name]["Spec"])
    if key == "environment" and inner_keys:
        lines = {line for line in wanted.get("Env") or () if line.partition("=")[0] == inner_keys[0]}
        return bool(lines) and lines <= set(live.get("Env") or ())
    field = _FIELDS_OF_SPECS.get(key)
    return field is not None and list(wanted.get(field) or ()) == list(live.get(field) or ())


def _container(spec: ReadOnlyJson) -> ReadOnlyJson:
    container: ReadOnlyJson = spec["TaskTemplate"]["ContainerSpec"]
    return container
