"""The leader's loop for moves: begins those of drains, ends those that have lost a node, and has the others driven."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.core.volumes.moves.drain import plan_drains
from shoal.core.volumes.moves.steps import failing, lost_node
from shoal.errors import NotLeader, ShoalError
from shoal.manager.volumes.crew import Crew
from shoal.manager.volumes.move_driver import MoveDriver
from shoal.manager.volumes.work import DataWork
from shoal.model.actions import Action
from shoal.model.objects import Task
from shoal.model.states import Availability
from shoal.model.volumes.moves import MOVES
from shoal.store.apply import Change
from shoal.store.view import View

RETRY_SECONDS = 0.2
REPLAN_SECONDS = 60.0


class Moves:
    """Keeps no state that a new leader would miss."""

    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self._wait_seconds = REPLAN_SECONDS

    async def run(self) -> None:
        """Run until cancelled, or until this manager is no longer the leader (NotLeader)."""
        follower, crew = self._store.follow("record", "node", "task", "service", "cluster"), Crew("move")
        try:
            while True:
                try:
                    await self._store.update(self._plan)
                except NotLeader:
                    raise
                except ShoalError:
                    self._wait_seconds = RETRY_SECONDS
                # when a move ends, whatever its driver is doing ends too, and another one tidies up
                moves = (move for move in MOVES.all(self._store.view).values() if not move.is_tidy)
                await crew.keep({(move.id, move.has_ended): MoveDriver(self._work, move).run for move in moves})
                due_at = self._work.clock.monotonic() + self._wait_seconds
                while (left_seconds := due_at - self._work.clock.monotonic()) > 0:
                    batch = await follower.wait(left_seconds)
                    if batch.gap or not batch.changes or any(map(self._matters, batch.changes)):
                        break
        finally:
            await crew.keep({})

    def _plan(self, view: View) -> Sequence[Action]:
        now_ns, self._wait_seconds = self._store.clock.now_ns(), REPLAN_SECONDS
        for move in MOVES.all(view).values():
            if not move.has_ended and (error := lost_node(view, move)):
                return failing(view, move, error, now_ns)
        plan = plan_drains(view, self._work.ids.new, now_ns)
        if plan.wake_at_ns is not None:
            self._wait_seconds = min(
                REPLAN_SECONDS, max(self._store.clock.seconds_until(plan.wake_at_ns), RETRY_SECONDS)
            )
        return plan.actions

    def _matters(self, change: Change) -> bool:
        task = change.new or change.old
        node = self._store.view.node(task.node_id) if isinstance(task, Task) else None
        return change.kind != "task" or (node is not None and node.spec.availability == Availability.DRAIN)
