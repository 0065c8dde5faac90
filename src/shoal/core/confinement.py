"""Keeps an error in the decision about one object from ending the decisions about the others."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, TypeVar

from shoal.errors import ShoalError

T = TypeVar("T")


class Confinement:
    """Collects the errors of one pass over many objects, by the objects' ids. Whoever creates it reports them."""

    def __init__(self) -> None:
        self.errors: dict[str, Exception] = {}

    def to(self, object_id: str) -> _Block:
        """Let an error end only the `with` block that deals with this object."""
        return _Block(self, object_id)


class _Block(NamedTuple):
    confinement: Confinement
    object_id: str

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        if not isinstance(error, Exception) or self.confinement is UNCONFINED:
            return False
        self.confinement.errors.setdefault(self.object_id, error)
        return True


# for callers that need the whole answer or none, such as a user's request
UNCONFINED = Confinement()


def may_hold(test: Callable[[T], object], value: T) -> bool:
    """Whether to select an object for a plan. If the test fails, it is selected, so that its plan reports the error."""
    try:
        return bool(test(value))
    except Exception:
        return True


def public_reason(error: Exception) -> str:
    """Return what a finding may say. The text of an unexpected error may quote a secret."""
    return error.message if isinstance(error, ShoalError) else type(error).__name__
