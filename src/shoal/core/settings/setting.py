"""The declaration of a setting, and how its value is read from labels."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from typing import Any, Generic, TypeVar

from shoal.errors import InvalidArgument, InvalidLabel

T = TypeVar("T")
Labels = Mapping[str, str]
PREFIX = "shoal."
# at the end of a label: there is one label for each name that the user chooses
ANY_NAME = "NAME"
_NO_VALUE: Any = object()


class Setting(Generic[T]):
    """A label and what it means. Creating one adds it to its table.

    Args:
        convert: turns the text into the value; raises ValueError with the remedy.
        default: as a user would write it.
        usage: the flag and the type in its help, such as `--drain duration`. A switch has no type.
        unset: the value without the label, if the default is only a word for that, such as `none`. The word isn't
            stored, unless it `stores_default`.
        needs: a setting without which this one has no effect.
        replaces_tasks: whether a change does; or in words when it does (core/orchestrate/comparison.py).
        lazy: its feature validates it, and only while that feature is in use.
    """

    def __init__(
        self, table: Table, label: str, convert: Callable[[str], T], default: str, usage: str, help_text: str, *,
        unset: Any = _NO_VALUE, stores_default: bool = False, needs: Setting[Any] | None = None,
        replaces_tasks: bool | str = False, lazy: bool = False,
    ) -> None:  # fmt: skip
        self.label, self.default, self.help = label, default, help_text
        self.needs, self.replaces_tasks, self.lazy = needs, replaces_tasks, lazy
        self.flag, _, self.word = usage.partition(" ")
        self.key = self.flag.removeprefix("--").replace("-", "_")
        self.has_names = label.endswith(ANY_NAME)
        self.subject = f"{table.owner} label {label}"
        self.stores_default = stores_default or unset is _NO_VALUE
        self._convert, self._unset = lru_cache(maxsize=256)(convert), unset
        self._unset_texts = {None, *table.unset_texts, *(() if unset is _NO_VALUE else (default,))}
        table[label] = self

    # so that `SETTING in labels` fails instead of being false
    __hash__ = None  # type: ignore[assignment]

    def __str__(self) -> str:
        return self.label

    def is_set(self, labels: Labels) -> bool:
        return self.label in labels and labels[self.label] not in self._unset_texts

    def is_stated(self, labels: Labels) -> bool:
        """Whether somebody has written the label, even if only with its default."""
        return self.label in labels

    def is_default(self, labels: Labels) -> bool:
        return self.text(labels) == self.default

    def text(self, labels: Labels) -> str:
        """Return the value as it was written, for messages."""
        return labels[self.label] if self.is_set(labels) else self.default

    def parse(self, labels: Labels) -> T:
        """Return the value. Raises InvalidArgument."""
        if self.label not in labels or labels[self.label] in self._unset_texts:
            return self._convert(self.default) if self._unset is _NO_VALUE else self._unset
        try:
            return self._convert(labels[self.label])
        except (ValueError, InvalidArgument) as error:
            raise self.refusal(str(error)) from None

    def of(self, labels: Labels) -> T:
        """Return the stored value, or the default if only another version can read it. Guards use `parse` instead."""
        if self.label not in labels:
            return self._convert(self.default) if self._unset is _NO_VALUE else self._unset
        try:
            return self.parse(labels)
        except InvalidArgument:
            return self.parse({})

    def by_name(self, labels: Labels) -> dict[str, T]:
        """Return the values of a setting whose label ends with `ANY_NAME`. Raises InvalidArgument."""
        prefix = self.label.removesuffix(ANY_NAME)
        own = sorted(label for label in labels if label.startswith(prefix))
        return {label.removeprefix(prefix): self.parse({self.label: labels[label]}) for label in own}

    def refusal(self, text: str) -> InvalidArgument:
        return InvalidLabel(f"{self.subject}: {text}", self.label, f"{self.label}: {text}")

    def removed_from(self, labels: Labels) -> dict[str, str]:
        return {label: text for label, text in labels.items() if label != self.label}


class Table(dict[str, Setting[Any]]):
    """The settings of a service or of the swarm, by label. `unset_texts`: values that remove any of them."""

    def __init__(self, owner: str, unset_texts: tuple[str, ...] = ()) -> None:
        self.owner, self.unset_texts = owner, unset_texts

    def find(self, label: str) -> Setting[Any] | None:
        return self.get(label) or self.get(f"{label.rpartition('.')[0]}.{ANY_NAME}")

    def given(self, labels: Labels) -> Iterator[Setting[Any]]:
        return filter(None, map(self.find, labels))

    def check(self, labels: Labels) -> None:
        """Refuse invalid values, and settings without the one that they need. Raises InvalidArgument."""
        for each in (each for each in self.given(labels) if not each.lazy):
            if each.needs is not None and not each.needs.is_set(labels) and not each.is_default(labels):
                text = f"needs {each.needs}: set that as well, or remove this one"
                raise InvalidLabel(f"{each.subject} {text}", each.label, f"{each.label} {text}")
            each.parse(labels)

    def to_store(self, labels: Labels) -> dict[str, str]:
        """Return labels in one spelling, so that an unchanged file changes nothing."""
        stored = dict(labels)
        for each in filter(None, map(self.get, labels)):
            text = labels[each.label]
            if not each.word and each.label.startswith(PREFIX) and text.lower() in ("true", "false"):
                text = stored[each.label] = text.lower()
            if text in self.unset_texts or (text == each.default and not each.stores_default):
                del stored[each.label]
        return stored
