"""Ordered removal: a task stops only after all nodes have stopped balancing traffic to it.

The state is kept in the leader's memory only; a new leader starts over. A node that does not acknowledge in time is
reported and no longer waited for.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

# updating a kernel takes milliseconds; a node that hangs delays the stop of a service's last task by this long
TIMEOUT_SECONDS = 2.0
# a busy node can take several seconds, and its requests would fail; it gets them where that keeps no client waiting
MAX_EXTENSIONS = 4


class _Removal:
    def __init__(self, version: int, awaited: Iterable[str], deadline: float) -> None:
        self.version = version
        self.awaited = set(awaited)
        self.deadline = deadline
        self.extension_count = 0


class Removals:
    """Tasks that should stop but may still receive traffic. Times come from any monotonic clock."""

    def __init__(self) -> None:
        self._removals: dict[str, _Removal] = {}
        # released without the acknowledgement of all nodes, and still running
        self._overdue: dict[str, _Removal] = {}
        self._notes: dict[str, str] = {}

    def begin(self, task_id: str, version: int, awaited: Iterable[str], now: float) -> None:
        """Hold a task until all `awaited` nodes have acknowledged `version`. Ignored if it is held already."""
        nodes = tuple(awaited)
        if task_id not in self._removals and nodes:
            self._removals[task_id] = _Removal(version, nodes, now + TIMEOUT_SECONDS)

    def is_held(self, task_id: str) -> bool:
        return task_id in self._removals

    def lagging_nodes(self, task_id: str) -> set[str]:
        """Return the nodes that may still send traffic to a task, even if it is no longer held for them."""
        removal = self._removals.get(task_id) or self._overdue.get(task_id)
        return set() if removal is None else removal.awaited

    def acknowledge(self, node_id: str, version: int) -> tuple[str, ...]:
        """Record that a node has applied everything up to `version`; return the tasks released by that."""
        for removal in (*self._removals.values(), *self._overdue.values()):
            if version >= removal.version:
                removal.awaited.discard(node_id)
        return self._release()

    def forget_node(self, node_id: str) -> tuple[str, ...]:
        """Stop waiting for a node that is down or removed; return the tasks released by that."""
        for removal in (*self._removals.values(), *self._overdue.values()):
            removal.awaited.discard(node_id)
        return self._release()

    def forget_task(self, task_id: str) -> None:
        """Forget a task that has ended."""
        self._removals.pop(task_id, None)
        self._overdue.pop(task_id, None)
        self._notes.pop(task_id, None)

    def next_deadline(self) -> float | None:
        """Return the time at which the next task must be released."""
        return min((removal.deadline for removal in self._removals.values()), default=None)

    def expire(self, now: float, can_wait: Callable[[str], bool]) -> tuple[tuple[str, tuple[str, ...]], ...]:
        """Release tasks whose time is up; return each with the nodes that have not acknowledged."""
        for id_, removal in self._removals.items():
            if removal.deadline <= now and removal.extension_count < MAX_EXTENSIONS and can_wait(id_):
                removal.deadline = now + TIMEOUT_SECONDS
                removal.extension_count += 1
        late = {id_: removal for id_, removal in self._removals.items() if removal.deadline <= now}
        for id_ in late:
            self._overdue[id_] = self._removals.pop(id_)
        return tuple((id_, tuple(sorted(removal.awaited))) for id_, removal in late.items())

    def note(self, task_id: str, text: str) -> None:
        """Store a remark to add to the task's final status."""
        self._notes[task_id] = text

    def note_of(self, task_id: str) -> str:
        """Return the remark for a task's final status, usually empty."""
        return self._notes.get(task_id, "")

    def _release(self) -> tuple[str, ...]:
        free = tuple(id_ for id_, removal in self._removals.items() if not removal.awaited)
        for id_ in free:
            del self._removals[id_]
        return free
