"""Knows which tasks of this node are stopping, so that no task starts next to the one that it follows.

Managers can't guarantee that alone: they give up on the tasks of a node that is down, and forget those of removed
services, while the containers may still be writing to their volumes.
"""

from __future__ import annotations

import asyncio


class StoppingTasks:
    """The stopping tasks by their full names. A slot is known by name, so it is the same in a service created anew."""

    def __init__(self) -> None:
        self._by_slot: dict[str, set[str]] = {}
        self._freed: dict[str, asyncio.Event] = {}

    def add(self, task_name: str) -> None:
        """Note that a task must stop."""
        slot = _slot_of(task_name)
        self._by_slot.setdefault(slot, set()).add(task_name)
        self._freed.setdefault(slot, asyncio.Event())

    def discard(self, task_name: str) -> None:
        """Note that a task has ended."""
        slot = _slot_of(task_name)
        names = self._by_slot.get(slot)
        if names is not None:
            names.discard(task_name)
            if not names:
                del self._by_slot[slot]
                self._freed.pop(slot).set()

    def in_slot_of(self, task_name: str) -> str:
        """Return the name of a stopping task in the slot of this one, empty if there is none."""
        return min(self._by_slot.get(_slot_of(task_name), ()), default="")

    async def wait_for_slot_of(self, task_name: str) -> None:
        """Wait until no task is stopping in the slot of this one."""
        while (freed := self._freed.get(_slot_of(task_name))) is not None:
            await freed.wait()


def _slot_of(task_name: str) -> str:
    return task_name.rpartition(".")[0]
