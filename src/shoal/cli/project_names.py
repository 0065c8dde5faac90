"""Inside a project's folder, its stack needs no name, and its services have short ones.

A name that the swarm knows always keeps its meaning, so scripts behave the same in every folder.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from shoal.cli.session import connect, filter_query
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.stack_labels import NAMESPACE_LABEL

if TYPE_CHECKING:
    from shoal.compose.loading.project import Project


def _project(given: Mapping[str, Any]) -> Project:
    from shoal.cli.stacks.files import read_project

    return read_project(given)


def _may_be_in_project(given: Mapping[str, Any]) -> bool:
    """Most commands must not pay for importing the loader."""
    is_named = given.get("compose_file") or given.get("env_file") or "COMPOSE_FILE" in os.environ
    return bool(is_named) or any(Path().glob("*compose.y*ml")) or any(Path().glob(".env"))


def stack_name(name: str | None, given: Mapping[str, Any] | None = None) -> str:
    """Return `name`, or else that of the project, as Compose finds it. Raises ShoalError."""
    if name is not None:
        return name
    if not _may_be_in_project(given or {}):
        raise InvalidArgument("no Compose file found here: run this in the project's folder, or name the stack")
    if not (found := _project(given or {}).name_in_files):
        raise InvalidArgument("this folder's name has no letter or digit for a stack: put `name: NAME` into the file")
    return found


def stack_and_rest(first: str | None, rest: tuple[str, ...], given: Mapping[str, Any]) -> tuple[str, tuple[str, ...]]:
    """Split `[STACK] [SERVICE...]`."""
    with suppress(ShoalError):
        if first is not None and _may_be_in_project(given) and not _is_deployed(first):
            project = _project(given)
            is_service = first in (*(project.values.get("services") or ()), *project.inactive_services)
            # `stack build app` may be about to create the stack `app`
            if is_service and _is_deployed(project.name_in_files):
                return project.name_in_files, (first, *rest)
    return stack_name(first, given), rest


def _is_deployed(stack: str) -> bool:
    return bool(connect().get("/services", filter_query((f"label={NAMESPACE_LABEL}={stack}",))))


def service_name(name: str) -> str:
    """Return the full name for a short one such as `web`, and any other name as it is."""
    with suppress(ShoalError):
        if _may_be_in_project({}) and not _is_service(name):
            full = f"{stack_name(None)}_{name}"
            return full if _is_service(full) else name
    return name


def _is_service(name: str) -> bool:
    # `db` may also be the beginning of an id
    found = connect().find(f"/services/{name}")
    return isinstance(found, dict) and name in (found["Spec"]["Name"], found["ID"])


def container_name(name: str) -> str:
    """Like `service_name`, for commands that take a container, or a service for one of its tasks."""
    with suppress(ShoalError):
        if _may_be_in_project({}) and (connect().find(f"/containers/{name}/json") or {}).get("Name") != f"/{name}":
            return service_name(name)
    return name


def service_argument(name: str, metavar: str = "SERVICE", *, many: bool = False) -> Callable[[Any], Any]:
    """Return a decorator for an argument that accepts short names."""

    def complete(context: click.Context, _parameter: click.Parameter, value: Any) -> Any:
        if context.resilient_parsing:
            return value
        return tuple(map(service_name, value)) if many else service_name(value)

    return click.argument(name, metavar=metavar, nargs=-1 if many else 1, required=True, callback=complete)
