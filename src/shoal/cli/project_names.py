"""Inside a project's folder, its stack needs no name, and its services have short ones.

A name that the swarm knows always keeps its meaning, so scripts behave the same in every folder.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from shoal.cli.session import connect, filter_query
from shoal.cli.windows import local_path
from shoal.compose.loading.default_names import DEFAULT_FILES, searched_folders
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
    folders = searched_folders(Path.cwd(), os.path.exists)
    has_file = any(os.path.exists(folder / name) for folder in folders for name in DEFAULT_FILES)  # noqa: PTH110
    return bool(is_named) or has_file or any(Path().glob(".env"))


def stack_name(name: str | None, given: Mapping[str, Any] | None = None) -> str:
    """Return `name`, or else that of the project, as Compose finds it. Raises ShoalError."""
    if name is not None:
        return name
    if not _may_be_in_project(given or {}):
        raise InvalidArgument("no Compose file found here: run this in the project's folder, or name the stack")
    if not (found := _name_of(_project(given or {}))):
        raise InvalidArgument("this folder's name has no letter or digit for a stack: put `name: NAME` into the file")
    return found


def _name_of(project: Project) -> str:
    """Compose names a project after the link that leads to it, such as `shop -> releases/v42`. Shoal 0.6 didn't."""
    of_link = "" if project.name else _name_of_link(Path(local_path(project.directory)))
    if of_link in ("", project.name_in_files) or _is_deployed(project.name_in_files):
        return project.name_in_files
    return of_link


def _name_of_link(folder: Path) -> str:
    """Return the name of a folder by the way that the shell has taken to it; empty if that is unknown."""
    with suppress(OSError, ValueError):
        as_entered = Path(os.path.normpath(Path(os.environ.get("PWD", "")) / os.path.relpath(folder)))
        # a program that changes its folder leaves the variable behind
        if as_entered.is_absolute() and as_entered.samefile(folder):
            return re.sub(r"[^a-z0-9_-]", "", as_entered.name.lower()).lstrip("_-")
    return ""


def check_is_no_service(name: str, project: Project) -> None:
    """`docker compose up worker` suggests `shoal deploy worker`, which would run a second copy of everything.

    Raises InvalidArgument.
    """
    services = list(project.values.get("services") or ())
    if name not in (*services, *project.inactive_services) or name == _name_of(project) or _is_deployed(name):
        return
    specs = (service["Spec"] for service in connect().get("/services", filter_query((f"label={NAMESPACE_LABEL}",))))
    members: dict[str, set[str]] = {}
    for spec in specs:
        stack = spec["Labels"][NAMESPACE_LABEL]
        members.setdefault(stack, set()).add(spec["Name"].removeprefix(f"{stack}_"))
    # The project may run under another name. One common service, such as `web`, is no sign of that.
    copies = [stack for stack, names in members.items() if len(services) > 1 and names.issuperset(services)]
    stack = _name_of(project) if _name_of(project) in members else min(copies, default="")
    if stack:
        raise InvalidArgument(
            f"nothing was deployed: {name} is a service of this project, which runs as the stack {stack}. "
            f"`shoal deploy {stack}` updates the services that have changed; for a second stack of that name, "
            f"set COMPOSE_PROJECT_NAME={name}"
        )
    from shoal.cli.effects import print_effects
    from shoal.model.stacks.effects import caution

    print_effects([caution(f"{name} is a service, but this deploys the whole project, as a stack of that name")])


def stack_and_rest(first: str | None, rest: tuple[str, ...], given: Mapping[str, Any]) -> tuple[str, tuple[str, ...]]:
    """Split `[STACK] [SERVICE...]`."""
    with suppress(ShoalError):
        if first is not None and _may_be_in_project(given) and not _is_deployed(first):
            project = project_with_service(first, given)
            # `stack build app` may be about to create the stack `app`
            if _is_in_files(first, project) and _is_deployed(_name_of(project)):
                return _name_of(project), (first, *rest)
    return stack_name(first, given), rest


def project_with_service(service: str, given: Mapping[str, Any]) -> Project:
    """Load the project. A service that it lacks may be in a file that only the stack's stored variables name."""
    from shoal.cli.stacks.files import read_project
    from shoal.cli.stacks.stored_variables import stored_variables
    from shoal.model.base import replace

    project = _project(given)
    # a token that only reads logs gets no variables
    with suppress(ShoalError):
        if not _is_in_files(service, project) and (stored := stored_variables(_name_of(project))):
            return replace(read_project(given, stored), name=project.name, name_in_files=project.name_in_files)
    return project


def _is_in_files(name: str, project: Project) -> bool:
    """Whether the files have a service of this name, or one whose step it may be."""
    from shoal.compose.converting.pre_start import owner_of_step_key

    services = {*(project.values.get("services") or ()), *project.inactive_services}
    return name in services or owner_of_step_key(name) in services


def _is_deployed(stack: str) -> bool:
    return bool(connect().get("/services", filter_query((f"label={NAMESPACE_LABEL}={stack}",))))


def service_name(name: str) -> str:
    """Return the full name for a short one such as `web`, and any other name as it is."""
    with suppress(ShoalError):
        if _may_be_in_project({}) and not _is_service(name):
            full = _full_name(name)
            return full if _is_service(full) else name
    return name


def _full_name(name: str) -> str:
    """The swarm's name for a service of the files has no dots, and a limited length."""
    from shoal.compose.converting.aliases import scoped_name

    stack = stack_name(None)
    plain, scoped = f"{stack}_{name}", scoped_name(stack, name)
    # the replica `web.2` is not the service `web-2`
    return scoped if scoped != plain and _is_in_files(name, _project({})) else plain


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
