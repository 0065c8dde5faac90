"""Recognizes values that SOPS has encrypted. A service would take such a value from git for its password."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.compose.loading.cursor import Cursor
from shoal.language.sops import is_encrypted

# a variable that SOPS adds to an env file; no program reads it
SOPS_CHECKSUM = "sops_mac"
STILL_ENCRYPTED = (
    "is still encrypted by SOPS; decrypt its file first, "
    "or pass its values as variables: sops exec-env FILE 'shoal stack deploy STACK'"
)


def encrypted_values(cursor: Cursor) -> Iterator[Cursor]:
    """Yield the encrypted values at any depth."""
    if cursor.is_mapping:
        for key, field in cursor.fields().items():
            yield from encrypted_values(field) if key != SOPS_CHECKSUM else ()
    elif cursor.is_sequence:
        for element in cursor.elements():
            yield from encrypted_values(element)
    elif is_encrypted(str(cursor.value)):
        yield cursor
