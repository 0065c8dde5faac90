"""Keeps a `shoal deploy` without arguments from replacing production with other files, or with another project.

Only what the command has chosen by default is questioned. Whoever names the files or the stack means them.
"""

from __future__ import annotations

import shlex

from shoal.cli.stacks.history.checkout import Checkout
from shoal.compose.loading.project import Project
from shoal.model.deployments import ProjectOrigin


def origin_of(project: Project, checkout: Checkout) -> ProjectOrigin:
    return ProjectOrigin(
        files=project.chosen_files, are_files_named=project.are_files_named, repository=checkout.repository
    )


def mix_up(stack: str, deployed: ProjectOrigin, origin: ProjectOrigin, *, is_stack_named: bool) -> str:
    """Return why a project may not be the one that a stack runs, or nothing."""
    if deployed.are_files_named and not origin.are_files_named and deployed.files != origin.files:
        return (
            f"{stack} was deployed with {_flags(deployed)}, but this command would read {', '.join(origin.files)}: "
            f"name the same files with -c, or as COMPOSE_FILE in .env; to switch files, use {_flags(origin)}"
        )
    are_both_known = deployed.repository and origin.repository
    if are_both_known and deployed.repository != origin.repository and not is_stack_named:
        return (
            f"{stack} was deployed from another git repository, or from another folder of it: give this project "
            f"a `name:` of its own; to replace that stack, use `shoal deploy {stack}`"
        )
    return ""


def left_out_files(deployed: ProjectOrigin, origin: ProjectOrigin) -> list[str]:
    return [each for each in deployed.files if each not in origin.files]


def _flags(origin: ProjectOrigin) -> str:
    return " ".join(f"-c {shlex.quote(each)}" for each in origin.files)
