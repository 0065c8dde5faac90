"""Decides what a wish takes. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum

from shoal.recipes.postgres.records import FROM_NOTHING, Failure, History, Report, Wish


class RecipeStep(Enum):
    CREATE = "creating an empty database"
    IMPORT = "importing"
    RESTORE = "restoring"
    RECOVER = "bringing the database back from its archive"
    UPGRADE = "upgrading"
    GROW = "going to three members"
    FINISH = "setting the passwords and the extensions"


def next_step(current: History | None, has_data: bool, wish: Wish) -> RecipeStep:
    """`current`: the members' history or, if none has data, the archive's. Raises Failure."""
    if current is None or wish.generation > current.generation:
        if wish.source == FROM_NOTHING:
            return RecipeStep.CREATE
        if wish.origin:
            return RecipeStep.IMPORT if wish.imported else RecipeStep.RESTORE
        if wish.generation > 1:
            raise Failure(f"generation {wish.generation} doesn't exist yet: add at, from or import", "generation")
        return RecipeStep.CREATE
    if wish.generation < current.generation:
        raise Failure(
            f"the file is outdated: the database is at generation {current.generation} ({current.origin}). "
            f"To keep its data, write generation: {current.generation}",
            "generation",
        )
    if wish.origin not in ("", current.origin):
        raise Failure(
            f"generation {current.generation} exists, and was not made by {wish.origin}. "
            f"To replace its data, write generation: {current.generation + 1}",
            "generation",
        )
    check_version(current, wish)
    if not has_data:
        return RecipeStep.RECOVER
    if wish.members < current.members:
        raise Failure(f"the database has {current.members} members: write members: {current.members}", "members")
    if wish.members > current.members:
        return RecipeStep.GROW
    return RecipeStep.UPGRADE if wish.version > current.version else RecipeStep.FINISH


def check_version(history: History, wish: Wish) -> None:
    if wish.version < history.version:
        raise Failure(
            f"the data is of PostgreSQL {history.version}, and can't be downgraded: write version: {history.version}",
            "version",
        )


def served_history(reports: Iterable[Report]) -> History | None:
    """Return the latest history of which a member has data."""
    histories = filter(None, (each.history for each in reports if each.has_data))
    return max(histories, key=lambda each: (each.id, each.members), default=None)
