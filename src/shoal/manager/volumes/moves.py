"""The leader's loop for moves: begins those of drains, ends those that have lost a node, and has the others driven."""

from __future__ import annotations

from collections.abc import Hashable

from shoal.core.confinement import Confinement
from shoal.core.data.volumes.moves.drain import plan_drains
from shoal.core.data.volumes.moves.steps import lost_node, plan_failure
from shoal.lib.units import SECOND_NS
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.volumes.move_driver import MoveDriver
from shoal.manager.volumes.work import DataWork
from shoal.model.objects import Task
from shoal.model.states import Availability
from shoal.model.volumes.moves import MOVES
from shoal.store.apply import Change
from shoal.store.view import View

MIN_WAIT_NS = SECOND_NS // 5


class Moves:
    """Keeps no state that a new leader would miss."""

    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self.loop = Reconciler(
            "moves",
            work.store,
            work.store.clock,
            ("record", "node", "task", "service", "cluster"),
            only=self._matters,
            plan=all_at_once(self._plan),
            is_atomic=True,
            background=BackgroundWork(self._drivers),
        )

    def _drivers(self, view: View) -> dict[Hashable, Work]:
        # when a move ends, whatever its driver is doing ends too, and another one tidies up
        moves = (move for move in MOVES.all(view).values() if not move.is_tidy)
        return {(move.id, move.has_ended): MoveDriver(self._work, move).run for move in moves}

    def _plan(self, view: View, now_ns: int) -> ReconcileResult:
        confinement = Confinement()
        for move in MOVES.all(view).values():
            with confinement.to(move.id):
                if not move.has_ended and (error := lost_node(view, move)):
                    return ReconcileResult(actions=plan_failure(view, move, error, now_ns))
        plan = plan_drains(view, self._work.ids.new, now_ns, confinement)
        return ReconcileResult(
            actions=plan.actions,
            wake_at_ns=plan.wake_at_ns and max(plan.wake_at_ns, now_ns + MIN_WAIT_NS),
            errors=confinement.errors,
        )

    def _matters(self, change: Change) -> bool:
        task = change.new or change.old
        node = self._store.view.node(task.node_id) if isinstance(task, Task) else None
        return change.kind != "task" or (node is not None and node.spec.availability == Availability.DRAIN)
