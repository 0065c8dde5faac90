"""Reads and writes the project of each stack."""

from __future__ import annotations

from collections.abc import Callable

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.anonymous import unnamed_volumes_of
from shoal.core.losses.live import live_release
from shoal.core.losses.projects import after_deployment, project_of_release
from shoal.core.services.data_sources import is_folder
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.deployments import STACK_FOLDERS, STACK_PROJECTS, LiveRelease, StackFolders
from shoal.model.stacks.projects import ProjectIdentity


def with_projects(view: SwarmView, stack: str, live: LiveRelease, is_visible: Callable[[str], bool]) -> LiveRelease:
    """Add the stack's project. A new stack gets those of the visible stacks that have data."""
    if stack in _stacks_with_services(view):
        return replace(live, project=_project_of(view, stack))
    with_data = _stacks_with_data(view)
    if stack in with_data:
        return replace(live, project=_project_of(view, stack))
    others = {name: _project_of(view, name) for name in with_data if is_visible(name)}
    return replace(live, other_projects={name: known for name, known in others.items() if known is not None})


def plan_project_record(view: SwarmView, stack: str, sent: ProjectIdentity | None) -> list[Action]:
    """`view`: before the release. A new stack also removes the records of those that have left nothing."""
    if sent is None:
        return []
    stored, in_use = STACK_PROJECTS.get(view, stack), _stacks_with_services(view)
    actions = []
    if stack not in in_use:
        in_use |= _stacks_with_data(view)
        actions = [STACK_PROJECTS.remove(view, name) for name in STACK_PROJECTS.all(view).keys() - in_use - {stack}]
    project = after_deployment(_project_of(view, stack) if stack in in_use else None, sent)
    return actions if project == stored else [*actions, STACK_PROJECTS.put(view, stack, project)]


def _project_of(view: SwarmView, stack: str) -> ProjectIdentity | None:
    return STACK_PROJECTS.get(view, stack) or project_of_release(live_release(view, stack))


def _stacks_with_services(view: SwarmView) -> set[str]:
    return {stack_label(service.spec) for service in view.services()}


def _stacks_with_data(view: SwarmView) -> set[str]:
    """An absolute path or an external volume doesn't count, since it is the same under any name."""
    catalog, found = Catalog(view), set[str]()
    volumes = {name for node in view.nodes() for name in node.volumes or ()}
    for binding in catalog.firm_bindings(*catalog.sources()):
        if not binding.stack:
            continue
        if is_folder(binding.source):
            is_own = binding.source in (STACK_FOLDERS.get(view, binding.stack) or StackFolders()).paths.values()
        else:
            is_own = binding.source in volumes and binding.source.startswith(f"{binding.stack}_")
        if is_own:
            found.add(binding.stack)
    return found | {stack for stack in STACK_PROJECTS.all(view) if any(unnamed_volumes_of(view, stack))}
