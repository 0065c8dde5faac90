"""Measures how evenly the slots of a service are spread over the branches of its preferences, and over nodes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from shoal.core.placement.filters import Request
from shoal.core.placement.nodes import NodeInfo
from shoal.core.placement.place import label_of

# a smaller difference can't be improved
GAP_LEAST = 2

# the label values that lead to a branch, such as a zone and a rack in it
Branch = tuple[str, ...]


class Spread:
    """The number of a service's slots in each branch. The nodes themselves count their own."""

    def __init__(self, request: Request, infos: Iterable[NodeInfo]) -> None:
        self._request = request
        self._counts: Counter[Branch] = Counter()
        for info in infos if request.spread else ():
            for branch in self._branches_of(info):
                self._counts[branch] += info.slots_by_service[request.service_id]

    def is_improved_by_move(self, source: NodeInfo, target: NodeInfo) -> bool:
        """Whether moving one slot would make the spread more even, at the first level at which the nodes differ."""
        for left, entered in zip(self._branches_of(source), self._branches_of(target), strict=True):
            if left != entered:
                return self._counts[left] - self._counts[entered] >= GAP_LEAST
        service_id = self._request.service_id
        return source.slots_by_service[service_id] - target.slots_by_service[service_id] >= GAP_LEAST

    def note_move(self, source: NodeInfo, target: NodeInfo) -> None:
        self._counts.subtract(self._branches_of(source))
        self._counts.update(self._branches_of(target))

    def _branches_of(self, info: NodeInfo) -> list[Branch]:
        values = tuple(label_of(info.node, preference) for preference in self._request.spread)
        return [values[: depth + 1] for depth in range(len(values))]
