"""The variables that the swarm keeps for a stack, in place of its `.env`. See ADR 25."""

from __future__ import annotations

from shoal.model.base import Spec
from shoal.model.records import RecordKind


class Variable(Spec):
    """`value` is written as in a Compose file: `${NAME}` stands for an earlier variable, and `$$` for a dollar sign.

    `source`: a digest that stands for the person and the file of the push that gave it its value; otherwise empty.
    """

    name: str
    value: str = ""
    author: str = ""
    changed_at_ns: int = 0
    source: str = ""
    # only in the API: the pattern of names by which the stack shares it
    pattern: str = ""


class StoredVariables(Spec):
    """`removed`: without their values, oldest first. `version`: only in the API, where it is that of the record."""

    variables: tuple[Variable, ...] = ()
    removed: tuple[Variable, ...] = ()
    version: int = 0

    @property
    def values(self) -> dict[str, str]:
        return {each.name: each.value for each in self.variables}


class VariablePush(Spec):
    """Replaces all variables. `version`: of those that the client has seen; 0 if there were none."""

    variables: tuple[Variable, ...] = ()
    source: str = ""
    version: int = 0


class VariableEdit(Spec):
    """Sets some variables and removes some, whatever has happened to the others."""

    variables: tuple[Variable, ...] = ()
    removed: tuple[str, ...] = ()


# by the name of the stack, or by a pattern of names
STACK_VARIABLES = RecordKind("stack-variables", StoredVariables)
