"""A view of the store in which other stacks' objects don't exist, for lists and for resolving names."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from shoal.model.objects import Config, Network, Secret, Service, StoreObject, Task
from shoal.store.view import View

T = TypeVar("T", bound=StoreObject)


class ScopedView(View):
    def __init__(
        self,
        view: View,
        is_visible: Callable[[Any], bool],
        kinds: tuple[type, ...] = (Service, Task, Network, Secret, Config),
    ) -> None:
        super().__init__(view._tables, view._events)
        self._is_visible = is_visible
        self._kinds = kinds

    def _shows(self, value: object) -> bool:
        return not isinstance(value, self._kinds) or self._is_visible(value)

    def get(self, kind: type[T], id_: str) -> T | None:
        return found if self._shows(found := super().get(kind, id_)) else None

    def by_name(self, kind: type[T], name: str) -> T | None:
        return found if self._shows(found := super().by_name(kind, name)) else None

    def find(self, kind: type[T]) -> Iterator[T]:
        return filter(self._is_visible if kind in self._kinds else None, super().find(kind))

    def all(self, kind: type[T]) -> tuple[T, ...]:
        return tuple(self.find(kind))

    def by_prefix(self, kind: type[T], prefix: str) -> tuple[T, ...]:
        return tuple(filter(self._shows, super().by_prefix(kind, prefix)))

    def tasks_of_node(self, node_id: str) -> tuple[Task, ...]:
        return tuple(filter(self._shows, super().tasks_of_node(node_id)))
