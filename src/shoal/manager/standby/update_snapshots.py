"""The leader's loop that has the snapshots before updates taken (rules: core/data/standby/update_snapshots.py)."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable
from functools import partial

import structlog

from shoal.core.data.standby.pooling import left_behind, pooled_of_stack
from shoal.core.data.standby.update_snapshots import due_snapshots, nodes_to_ask
from shoal.core.tasks.reachability import is_down
from shoal.errors import NotLeader, ShoalError, Unavailable
from shoal.lib.supervise import gather
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.base import replace
from shoal.model.objects import Record, node_name
from shoal.model.volumes import pool_calls
from shoal.model.volumes.standby import (
    NO_DEPLOYMENT,
    NODE_POOLS,
    UPDATE_SNAPSHOT_KEPT_NS,
    UPDATE_SNAPSHOTS,
    UpdateSnapshot,
)
from shoal.store.store import Planned
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# A node that hangs must not hold up an update, which may be the cure.
ANSWER_SECONDS = 10.0
RETRY_SECONDS = 0.25


class UpdateSnapshots:
    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._store = work.store
        self.loop = Reconciler(
            "snapshots before updates",
            work.store,
            work.store.clock,
            ("service", "record", "cluster"),
            only=lambda change: not isinstance(change.new, Record) or change.new.topic == NODE_POOLS.topic,
            plan=all_at_once(_plan_forgetting),
            background=BackgroundWork(self._wanted_work, cancels=False),
        )

    def _wanted_work(self, view: View) -> dict[Hashable, Work]:
        now_ns = self._store.clock.now_ns()
        due = [pair for service in view.services() for pair in due_snapshots(view, service, now_ns).items()]
        # a snapshot for a stack's last change also serves the earlier ones
        latest = dict(sorted(due, key=lambda pair: pair[1].version))
        return {(stack, each.version): partial(self._take, stack, each) for stack, each in latest.items()}

    async def _take(self, stack: str, snapshot: UpdateSnapshot) -> None:
        node_ids = nodes_to_ask(self._store.view, stack)
        errors = await gather(*(self._error_of_taking(node_id, stack, snapshot) for node_id in node_ids))
        outcome = replace(snapshot, error="; ".join(filter(None, errors)))
        if outcome.error:
            _log.warning("an update goes on without a snapshot", stack=stack, reason=outcome.error)

        def plan(view: View) -> Planned[None]:
            stored = UPDATE_SNAPSHOTS.get(view, stack)
            is_news = stored is None or stored.version < outcome.version
            return Planned([UPDATE_SNAPSHOTS.put(view, stack, outcome)] if is_news else [], None)

        await self._store.update_with_retries(plan)

    async def _error_of_taking(self, node_id: str, stack: str, snapshot: UpdateSnapshot) -> str:
        name = node_name(self._store.view.node(node_id), node_id)
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                await self._request(node_id, stack, snapshot)
        except TimeoutError:
            return f"node {name} has not taken it within {ANSWER_SECONDS:g} s"
        except NotLeader:
            raise
        except ShoalError as error:
            return error.message
        return ""

    async def _request(self, node_id: str, stack: str, snapshot: UpdateSnapshot) -> None:
        """Keep trying a node that isn't down: after an election, it has yet to connect."""
        while True:
            view = self._store.view
            call = pool_calls.KeepSnapshot(
                stack=stack,
                at_ns=self._store.clock.now_ns(),
                deployment=snapshot.deployment or NO_DEPLOYMENT,
                service=snapshot.service,
                left_behind=left_behind(view, node_id, pooled_of_stack(view, node_id, stack)),
            )
            try:
                await request_of_node(self._work, node_id, call)
            except NotLeader:
                raise
            except Unavailable:
                if is_down(self._store.view.node(node_id)):
                    raise
                await asyncio.sleep(RETRY_SECONDS)
            else:
                return


def _plan_forgetting(view: View, now_ns: int) -> ReconcileResult:
    stacks = UPDATE_SNAPSHOTS.all(view)
    old = (each for each in stacks if now_ns - UPDATE_SNAPSHOTS.updated_at_ns(view, each) > UPDATE_SNAPSHOT_KEPT_NS)
    return ReconcileResult(actions=[UPDATE_SNAPSHOTS.remove(view, stack) for stack in old])
