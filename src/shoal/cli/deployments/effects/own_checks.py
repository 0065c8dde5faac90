"""Adds the effects that only the command can know, because they depend on how the files are written."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cli.deployments.effects.shell_overrides import shell_overrides
from shoal.cli.deployments.effects.unset_variables import unset_effects, unset_uses
from shoal.cli.deployments.ports import port_effects
from shoal.cli.stacks.git.checkout import ask_git, resolved, unanswered_commands
from shoal.cli.stacks.losses.outcome import ComparisonOutcome, failed_comparison
from shoal.cli.stacks.options import ProjectSelection
from shoal.cli.stacks.state import CurrentStack
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.model.base import replace
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, Kind


def with_own_checks(
    outcome: ComparisonOutcome,
    selection: ProjectSelection,
    project: Project,
    desired: Stack,
    current: CurrentStack,
    live: LiveRelease,
) -> ComparisonOutcome:
    uses = unset_uses(selection, project, desired.name)
    blank_before = live.sources.blank_variables if live.sources is not None else ()
    effects = [
        *_ignored_overrides(project, live),
        *shell_overrides(project),
        *unset_effects(project, uses, blank_before, desired, current),
        *port_effects(current, desired),
    ]
    if live.number and (commands := unanswered_commands(resolved(project.directory))):
        effects.append(failed_comparison(f"`git {commands[0]}` gave no answer"))
    # what follows a dollar sign in an env file may be a part of a password
    blank = tuple(sorted(name for name in uses if not project.inputs.unset[name]))
    return outcome._replace(
        losses=[*outcome.losses, *effects], sources=outcome.sources and replace(outcome.sources, blank_variables=blank)
    )


def _ignored_overrides(project: Project, live: LiveRelease) -> Iterator[Effect]:
    """Compose merges such a file without being asked, and it is usually meant for one laptop."""
    if project.are_files_named:
        return
    first, *overrides = project.chosen_files
    for name in overrides:
        if name not in live.origin.files and ask_git(resolved(project.directory), "check-ignore", "--", name):
            yield Effect(
                kind=Kind.IGNORED_OVERRIDE,
                text=f"{name} is merged, although git ignores it",
                remedy=f"leave it out with -c {first}, or name both files with -c or as COMPOSE_FILE",
                names=(name,),
            )
