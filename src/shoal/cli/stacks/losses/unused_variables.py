"""Finds the variables that the Compose files ask for, although no value of theirs reaches the stack.

`${MAIL_PORT:-8025}` may be in a service of an inactive profile, or in a setting that a later file overrides. Only the
loader knows, so it loads the project again with a value for that variable.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from shoal.cli.stacks.files import load_project
from shoal.cli.stacks.options import ProjectSelection
from shoal.compose.problems import Problems
from shoal.errors import ShoalError
from shoal.model.variables import StoredVariables


def unused_variables(
    selection: ProjectSelection, stored: StoredVariables | None, stack: str, names: Collection[str]
) -> set[str]:
    def loaded(variables: Mapping[str, str]) -> str | None:
        problems = Problems()
        try:
            project = load_project(*selection, name=stack, problems=problems, variables=variables, stored=stored)
        except ShoalError:
            return None
        return repr((project.values, problems.messages))

    if not names:
        return set()
    as_it_is = loaded({})
    if as_it_is is None:
        return set()
    markers = {name: f"value-of-{name}-here" for name in names}
    # a checkout without its `.env` may lack a hundred, most of which show at once
    with_all = loaded(markers) or ""
    unseen = [name for name in names if markers[name] not in with_all]
    return {name for name in unseen if loaded({name: markers[name]}) == as_it_is}
