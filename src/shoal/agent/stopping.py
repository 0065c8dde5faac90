"""Knows which tasks of this node are stopping, so that no task starts next to the one that it follows.

Managers can't guarantee that alone: they give up on the tasks of a node that is down, and forget those of removed
services, while the containers may still be writing to their volumes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable


class StoppingTasks:
    """The stopping tasks by their full names. A slot is known by name, so it is the same in a service created anew."""

    def __init__(self) -> None:
        # by the slot, volume or folder that they occupy
        self._occupants: dict[tuple[str, str], set[str]] = {}
        self._occupied: dict[str, set[tuple[str, str]]] = {}
        self._ended: dict[str, asyncio.Event] = {}

    def add(self, task_name: str, sources: Iterable[str] = ()) -> None:
        """Note that a task must stop. `sources`: the volumes and folders that no other may take up until it has."""
        self._ended.setdefault(task_name, asyncio.Event())
        for place in _places(task_name, sources):
            self._occupants.setdefault(place, set()).add(task_name)
            self._occupied.setdefault(task_name, set()).add(place)

    def discard(self, task_name: str) -> None:
        """Note that a task has ended."""
        for place in self._occupied.pop(task_name, ()):
            self._occupants[place].discard(task_name)
            if not self._occupants[place]:
                del self._occupants[place]
        if (ended := self._ended.pop(task_name, None)) is not None:
            ended.set()

    def in_the_way_of(self, task_name: str, sources: Iterable[str]) -> str:
        """Return the name of a stopping task that has the slot or the data of this one, empty if there is none."""
        return min((name for each in _places(task_name, sources) for name in self._occupants.get(each, ())), default="")

    async def wait_for(self, task_name: str) -> None:
        """Wait until a stopping task has ended."""
        if (ended := self._ended.get(task_name)) is not None:
            await ended.wait()


def _places(task_name: str, sources: Iterable[str]) -> list[tuple[str, str]]:
    return [("slot", task_name.rpartition(".")[0]), *(("data", source) for source in sources)]
