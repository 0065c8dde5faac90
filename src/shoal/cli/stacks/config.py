"""`stack config`: checks the files without a swarm, and prints them as one."""

from __future__ import annotations

import click

from shoal.cli.effects import print_effects
from shoal.cli.stacks.files import load_project, load_stack
from shoal.cli.stacks.options import ProjectSelection
from shoal.cli.stacks.stored_env_file import announce_stored
from shoal.cli.stacks.stored_variables import stored_variables
from shoal.cli.stacks.validation import raise_file_errors, split_invalid
from shoal.compose.output import project_text
from shoal.compose.problems import Problems
from shoal.compose.stack import check_keys, with_deployed_values


def print_project(selection: ProjectSelection, name: str, *, skip_interpolation: bool) -> None:
    """Only for the `name` of a stack, the swarm is asked for its variables."""
    problems, stored = Problems(), stored_variables(name) if name else None
    if skip_interpolation:
        project = load_project(*selection, name=name, replaces_variables=False, problems=problems, stored=stored)
        check_keys(project, problems)
        print_effects(project.advice)
    else:
        project, stack = load_stack(name, *selection, problems, builds=True, stored=stored)
        print_effects(stack.advice)
        from shoal.cli.stacks.feature_checks import feature_refusals

        stack, invalid = split_invalid(with_deployed_values(stack))
        raise_file_errors(problems, stack, invalid or list(feature_refusals(stack)))
    problems.raise_any()
    announce_stored(project, err=True)
    click.echo(project_text(project, escapes_variables=not skip_interpolation), nl=False)
