"""Exempts the recipe's own sessions from the limits that users set for their applications."""

from __future__ import annotations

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
    return {name: "0" for name, since in _LIMITS.items() if since <= version}


def session_options(version: int = 0) -> str:
    """Return PGOPTIONS for servers of this version or later. They win over all stored settings."""
    return " ".join(f"-c {name}={value}" for name, value in exemptions(version).items())


def session_variables(version: int) -> dict[str, str]:
    return {"PGOPTIONS": session_options(version)}
