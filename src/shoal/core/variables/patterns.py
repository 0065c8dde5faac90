"""Variables that stacks share by a pattern of their names, as previews do with `pr-*`."""

from __future__ import annotations

from fnmatch import fnmatchcase

from shoal.model.base import replace
from shoal.model.records import RecordView
from shoal.model.variables import STACK_VARIABLES, StoredVariables, Variable


def is_pattern(name: str) -> bool:
    return "*" in name


def patterns_of(view: RecordView, stack: str) -> list[str]:
    """Return those that a stack's name matches, the most specific first."""
    keys = map(STACK_VARIABLES.key_of, view.records(STACK_VARIABLES.topic))
    matching = [key for key in keys if is_pattern(key) and not is_pattern(stack) and fnmatchcase(stack, key)]
    return sorted(matching, key=lambda key: (-len(key.replace("*", "")), key))


def with_shared_variables(view: RecordView, stack: str) -> StoredVariables | None:
    """Return what a stack's deployments get. Its own come first, so that a shared value can refer to them."""
    layers = {key: found for key in (stack, *patterns_of(view, stack)) if (found := STACK_VARIABLES.get(view, key))}
    if not layers:
        return None
    variables: dict[str, Variable] = {}
    for key, layer in layers.items():
        for each in layer.variables:
            variables.setdefault(each.name, replace(each, pattern="" if key == stack else key))
    removed = (each for layer in layers.values() for each in layer.removed if each.name not in variables)
    return StoredVariables(variables=tuple(variables.values()), removed=tuple(removed))
