"""Exempts the recipe's own sessions from the limits that users set for their applications."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path

from shoal.recipes.postgres.programs import ProgramFailure

_SPARE_CONNECTION = {"PGSERVICEFILE": str(Path(__file__).with_name("spare-connection.conf")), "PGSERVICE": "spare"}
# with a version of PostgreSQL from which on each is known; a server refuses a session that names an unknown one
_LIMITS = {
    "default_transaction_read_only": 0,
    "statement_timeout": 0,
    "lock_timeout": 0,
    "idle_in_transaction_session_timeout": 10,
    "idle_session_timeout": 14,
    "transaction_timeout": 17,
}


def exemptions(version: int) -> dict[str, str]:
    limits = {name: "0" for name, since in _LIMITS.items() if since <= version}
    # a standby refuses serializable transactions
    return limits | {"default_transaction_isolation": "read committed"}


def session_options(version: int = 0) -> str:
    """Return PGOPTIONS for servers of this version or later. They win over all stored settings."""
    return " ".join(f"-c {name}=" + value.replace(" ", r"\ ") for name, value in exemptions(version).items())


def session_variables(version: int) -> dict[str, str]:
    return {"PGOPTIONS": session_options(version)}


def despite_full_server(work: Callable[[dict[str, str]], str], unconnected_code: int) -> str:
    """Run a client with further variables. If it exits with this code, run it again with a spare connection."""
    try:
        return work({})
    except ProgramFailure as failure:
        if failure.exit_code != unconnected_code:
            raise
        with contextlib.suppress(ProgramFailure):
            return work(_SPARE_CONNECTION)
        raise
