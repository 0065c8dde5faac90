"""Groups what shares something, directly or through others. Pure."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from typing import TypeVar

T = TypeVar("T")


def tied_together(members: Iterable[T], ties_of: Callable[[T], Iterable[Hashable]]) -> list[list[T]]:
    """Return the groups in the order of their last members."""
    # what a group shares and who is in it, by the position of its last member
    groups: dict[int, tuple[set[Hashable], list[T]]] = {}
    group_of_tie: dict[Hashable, int] = {}
    for position, member in enumerate(members):
        ties, earlier_members = set(ties_of(member)), list[T]()
        for joined in sorted({group_of_tie[tie] for tie in ties if tie in group_of_tie}):
            its_ties, its_members = groups.pop(joined)
            ties |= its_ties
            earlier_members += its_members
        groups[position] = ties, [*earlier_members, member]
        group_of_tie |= dict.fromkeys(ties, position)
    return [group for _, group in groups.values()]
