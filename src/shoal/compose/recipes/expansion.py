"""Puts the objects of recipes into a project."""

from __future__ import annotations

from typing import Any

from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Map, Position, Seq
from shoal.compose.loading.project import Project
from shoal.compose.recipes.postgres import APPLY, COMPLETED, PostgresRecipe
from shoal.model.base import replace


def with_recipes(project: Project) -> Project:
    """Return the project as plain Compose; other providers stay as they are. Raises InvalidArgument."""
    values = project.values
    for name in [name for name, service in (values.get("services") or {}).items() if _is_postgres(service)]:
        position = values["services"][name].positions["provider"]
        service = Cursor(values["services"][name], f"services.{name}", position)
        stack = project.name or project.name_in_files
        secrets, networks = values.get("secrets") or (), values.get("networks") or {}
        sections = PostgresRecipe(stack, name, service, secrets, networks).sections()
        waiting = {key: _awaiting_recipe(each, name, position) for key, each in values["services"].items()}
        values = _updated(values, {"services": _updated(values["services"], waiting, position)}, position)
        for section, added in sections.items():
            present = values.get(section) or Map()
            for key in sorted(added.keys() & present.keys() - {name}):
                raise service.error(f"the recipe needs the name {section}.{key}; rename yours")
            values = _updated(values, {section: _updated(present, added, position)}, position)
        values["services"][name].positions.update(service.value.positions)
    return replace(project, values=values)


def _is_postgres(service: Any) -> bool:
    provider = service.get("provider") if isinstance(service, Map) else None
    return isinstance(provider, Map) and provider.get("type") == "postgres"


def _awaiting_recipe(service: Any, name: str, position: Position) -> Any:
    """A migration must not run in data that the same deployment is about to replace."""
    dependencies = service.get("depends_on") if isinstance(service, Map) else None
    if not isinstance(dependencies, Map) or name not in dependencies:
        return service
    return _updated(service, {"depends_on": _updated(dependencies, {f"{name}-{APPLY}": COMPLETED}, position)}, position)


def _updated(mapping: Map, changes: dict[str, Any], position: Position) -> Map:
    placed = _placed(changes, position)
    return Map({**mapping, **placed}, placed.positions | mapping.positions)


def _placed(value: Any, position: Position) -> Any:
    """Give what the recipe has added the line of `provider`."""
    if type(value) is dict:
        return Map({key: _placed(each, position) for key, each in value.items()}, dict.fromkeys(value, position))
    if type(value) is list:
        return Seq([_placed(each, position) for each in value], [position] * len(value))
    return value
