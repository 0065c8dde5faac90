"""Carries out writes on a copy of the store, with the functions that really act."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Sequence

from shoal.errors import ShoalError
from shoal.model.actions import Action, LogEntry, Replace
from shoal.model.base import replace
from shoal.model.stacks.effects import Effect, obstacle
from shoal.store.apply import apply_entry
from shoal.store.events import EventRing
from shoal.store.view import View

# what is written here must count as newer than anything in the store
_FIRST_INDEX = 1 << 60


class Stage:
    """A copy of the store, and the writes to it that were refused."""

    def __init__(self, view: View, now_ns: int) -> None:
        self._tables = view.copy_tables()
        self._now_ns = now_ns
        self._index = _FIRST_INDEX
        self.view = View(self._tables, EventRing())
        self.refusals: list[Effect] = []

    @contextlib.contextmanager
    def refusable(self, kind: str, name: str) -> Iterator[None]:
        """Note why the write in the block is refused, and go on."""
        try:
            yield
        except ShoalError as error:
            self.refusals.append(obstacle(object_kind=kind, name=name, text=error.message))

    def apply(self, actions: Iterable[Action]) -> None:
        self._index += 1
        applied = apply_entry(self._tables, LogEntry(actions=tuple(actions), at_ns=self._now_ns), self._index)
        if applied.error is not None:
            raise applied.error


class StagedEntry(Stage):
    """Also collects the actions of one log entry. What is only `apply`-ed stays out of it."""

    def __init__(self, view: View, now_ns: int) -> None:
        super().__init__(view, now_ns)
        self._stored = view
        self._replaced: set[tuple[type, str]] = set()
        self.actions: list[Action] = []

    def write(self, actions: Sequence[Action]) -> None:
        """Take actions that were planned for this stage's view."""
        self.apply(actions)
        for action in actions:
            self.actions.append(self._for_store(action))

    def _for_store(self, action: Action) -> Action:
        """The first write of an object expects its version in the store. That precondition covers the later ones."""
        if not isinstance(action, Replace):
            return action
        key = (type(action.object), action.object.id)
        stored = None if key in self._replaced else self._stored.get(*key)
        self._replaced.add(key)
        return replace(action, expected_version=None if stored is None else stored.meta.version)
