"""Asks git which project a checkout is, and compares that with the stack's."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Iterator

from shoal.cli.stacks.git.checkout import Checkout, ask_git, is_commit_id, resolved
from shoal.compose.loading.project import NAME_VARIABLE, Project
from shoal.compose.stack import Stack
from shoal.core.losses.commits import History, short_id
from shoal.core.losses.projects import (
    MAX_REMOTES,
    is_other_repository,
    is_same_repository,
    new_name_losses,
    other_project_loss,
    project_of_release,
    remote_digest,
)
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect
from shoal.model.stacks.projects import ProjectIdentity


def read_identity(project: Project, checkout: Checkout, history: History) -> ProjectIdentity:
    if not history.commit:
        return ProjectIdentity()
    folder = resolved(project.directory)
    settings = ask_git(folder, "config", "-z", "--get-regexp", r"^remote\..*\.url$") or ""
    addresses = [setting.partition("\n")[2] for setting in settings.split("\0")[:-1]]
    return ProjectIdentity(
        first_commit=short_id(checkout.repository.partition(":")[0]),
        commits=(short_id(history.commit), *history.ancestors),
        remotes=tuple(map(remote_digest, addresses[:MAX_REMOTES])),
        folder=(ask_git(folder, "rev-parse", "--show-prefix") or "").removesuffix("\n"),
        files=project.chosen_files,
        default_name=project.default_name,
    )


def project_losses(
    project: Project, own: ProjectIdentity, desired: Stack, live: LiveRelease, *, is_stack_named: bool
) -> Iterator[Effect]:
    known, stack = live.project or project_of_release(live), desired.name
    if known is None:
        if stack == project.default_name and not is_stack_named and not os.environ.get(NAME_VARIABLE):
            containers = (spec["TaskTemplate"]["ContainerSpec"] for spec in desired.services.values())
            sources = [mount.get("Source", "") for each in containers for mount in each.get("Mounts") or ()]
            yield from new_name_losses(stack, own, live, sources)
    elif is_other_repository(known, own):
        if not _has_commit(project, known):
            yield other_project_loss(stack, known)
    elif not is_stack_named and is_same_repository(known, own) and _is_beside(project, own, known):
        yield other_project_loss(stack, known)


def _has_commit(project: Project, known: ProjectIdentity) -> bool:
    """A whole clone has more commits than it lists."""
    newest = next(filter(is_commit_id, known.commits), "")
    return bool(newest) and ask_git(resolved(project.directory), "merge-base", newest, "HEAD") is not None


def _is_beside(project: Project, own: ProjectIdentity, known: ProjectIdentity) -> bool:
    """Whether the stack's project is still in another folder of this repository, and so hasn't just moved."""
    if own.folder == known.folder or not known.files:
        return False
    file = posixpath.normpath(posixpath.join(known.folder, known.files[0]))
    own_files = {posixpath.normpath(posixpath.join(own.folder, each)) for each in own.files}
    folder = resolved(project.directory)
    is_on_disk = os.path.lexists(folder / posixpath.relpath(f"/{file}", f"/{own.folder}"))
    # a sparse checkout may leave it out
    is_there = is_on_disk or ask_git(folder, "cat-file", "-e", f"HEAD:{file}") is not None
    return is_there and file not in own_files
