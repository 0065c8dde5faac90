"""The names that a file's networks, volumes, secrets and configs have in the swarm."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.compose.converting.aliases import scoped_name
from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Position
from shoal.errors import InvalidArgument


def declared_name(stack: str, kind: str, key: str, declaration: object) -> str:
    """A mistake in the declaration is left for the conversion to report."""
    usual = usual_name(stack, kind, key)
    try:
        fields = Cursor(declaration, key, Position()).fields()
        return full_name({field: each for field, each in fields.items() if each.value is not None}, usual, key)[0]
    except InvalidArgument:
        return usual


def usual_name(stack: str, kind: str, key: str) -> str:
    return scoped_name(stack, key) if kind == "network" else f"{stack}_{key}"


def full_name(fields: Mapping[str, Cursor], usual: str, key: str) -> tuple[str, bool]:
    """Return the name, and whether the object is external."""
    is_external, older = _external(fields)
    if "name" in fields and fields["name"].text():
        return fields["name"].text(), is_external
    return (older or key if is_external else usual), is_external


def _external(fields: Mapping[str, Cursor]) -> tuple[bool, str]:
    """Return whether an object is external, and the name in the older form `external: {name: …}`."""
    cursor = fields.get("external")
    if cursor is None:
        return False, ""
    if cursor.is_mapping:
        name = cursor.field("name")
        return True, name.text() if name is not None else ""
    return cursor.boolean(), ""
