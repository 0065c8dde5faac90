"""Fetches a stack's stored variables. Only "there are none" lets a command go on with the project's `.env`."""

from __future__ import annotations

import msgspec

from shoal.cli.session import connect
from shoal.client.connection import Client
from shoal.core.variables.changes import is_stack_name
from shoal.model.variables import StoredVariables


def path_of(stack: str) -> str:
    return f"/shoal/stacks/{stack}/variables"


def stored_variables(stack: str, *, with_values: bool = True, client: Client | None = None) -> StoredVariables | None:
    """`client`: another thread can't look up that of the command. Raises ShoalError."""
    if not is_stack_name(stack):
        return None
    found = (client or connect()).find(path_of(stack), {"values": with_values})
    return None if found is None else msgspec.convert(found, StoredVariables)
