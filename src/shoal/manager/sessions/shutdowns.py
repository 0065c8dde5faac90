"""The leader's part in the orderly shutdown of a host; `agent/shutdown.py` has the node's."""

from __future__ import annotations

import asyncio

import structlog

from shoal.core.cluster.shutdown import HANDOVER_SECONDS, connected_status
from shoal.core.dispatch.ingress import is_placed
from shoal.core.schedule.handover import awaited_services
from shoal.manager.sessions.session_feed import SessionFeed
from shoal.model.actions import PatchNode
from shoal.model.objects import Task
from shoal.model.states import ShutdownStage
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)


async def enter_stage(store: Store, feed: SessionFeed, node_id: str, stage: ShutdownStage) -> None:
    """Store the stage of a node's shutdown, and wait until the swarm has caught up with it. Raises ShoalError."""

    def plan(view: View) -> list[PatchNode]:
        node = view.node(node_id)
        return [] if node is None else [PatchNode(id=node_id, status=connected_status(stage, node.status.address))]

    tasks = [task for task in store.view.tasks_of_node(node_id) if is_placed(task)]
    await store.batch(plan)
    if stage == ShutdownStage.HANDING_OVER:
        await _wait_for_replacements(store, node_id, tasks)
    elif tasks:
        await feed.wait_for_networks()


async def _wait_for_replacements(store: Store, node_id: str, tasks: list[Task]) -> None:
    follower = store.follow("task", "node", "service")
    try:
        async with asyncio.timeout(HANDOVER_SECONDS):
            while names := awaited_services(store.view, tasks, store.clock.now_ns()):
                await follower.wait()
    except TimeoutError:
        _log.warning("a host shuts down before its services run elsewhere", node=node_id, services=", ".join(names))
