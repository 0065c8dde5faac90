"""Fetches a stack's stored variables. Only "there are none" lets a command go on with the project's `.env`."""

from __future__ import annotations

import msgspec

from shoal.cli.session import connect
from shoal.client.connection import Client
from shoal.core.variables.changes import is_stack_name
from shoal.core.variables.patterns import is_pattern
from shoal.model.variables import StoredVariables


def path_of(stack: str) -> str:
    return f"/shoal/stacks/{stack}/variables"


def stored_variables(
    stack: str, *, with_values: bool = True, with_shared: bool = True, client: Client | None = None
) -> StoredVariables | None:
    """Raises ShoalError.

    `with_shared`: also those of the patterns that match the stack. `client`: another thread can't look up that of the
    command.
    """
    if not is_stack_name(stack):
        return None
    found = (client or connect()).find(path_of(stack), {"values": with_values, "shared": with_shared})
    return None if found is None else msgspec.convert(found, StoredVariables)


def has_own_variables(stack: str) -> bool:
    """A pattern is no stack, so removing a stack never removes what a pattern has."""
    return not is_pattern(stack) and stored_variables(stack, with_values=False, with_shared=False) is not None
