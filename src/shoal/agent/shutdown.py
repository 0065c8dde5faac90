"""Takes a node out of the traffic before its host shuts down.

The node announces each stage, and the leader confirms it when the rest of the swarm has caught up:

    HANDING_OVER   The node gets no new tasks. Services that would be left without a task get one elsewhere.
    DRAINING       No node sends it new connections. Its tasks then finish those that they have, and are stopped.
    STOPPED        Connections that are left are reset.

The session, and the node's manager, last to the end: the swarm may have no leader without it, and leases need renewing.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import structlog

from shoal.agent.agent import Agent
from shoal.agent.worker import Worker
from shoal.core.cluster.shutdown import HANDOVER_SECONDS
from shoal.model.states import ShutdownStage

_log = structlog.get_logger(__name__)

# long enough for an election
LEADER_SECONDS = 10.0
MAX_DRAIN_SECONDS = 30.0
POLL_SECONDS = 0.05


async def shut_down(agent: Agent, worker: Worker, stop_containers: Callable[[], Awaitable[None]]) -> None:
    """Leave the traffic, then stop the containers. Every wait has a limit, so this also ends without a leader."""
    has_leader = await _announce(agent, ShutdownStage.HANDING_OVER, HANDOVER_SECONDS + LEADER_SECONDS)
    has_leader = await _announce(agent, ShutdownStage.DRAINING, LEADER_SECONDS if has_leader else 0.0)
    # from here on, the end of a container is no failure of its task
    await worker.stop()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(MAX_DRAIN_SECONDS):
            await worker.drain()
    await worker.stop_dependents()
    await stop_containers()
    await _announce(agent, ShutdownStage.STOPPED, LEADER_SECONDS if has_leader or agent.session_id else 0.0)


async def _announce(agent: Agent, stage: ShutdownStage, seconds: float) -> bool:
    """Announce a stage and wait for its confirmation; return whether there is a leader to confirm the next one."""
    agent.announce_shutdown(stage)
    loop = asyncio.get_running_loop()
    began_at = connected_at = loop.time()
    while agent.confirmed_stage < stage:
        if agent.session_id:
            connected_at = loop.time()
        if loop.time() >= min(began_at + seconds, connected_at + LEADER_SECONDS):
            _log.warning("no leader has confirmed the shutdown: requests may fail", stage=stage.name.lower())
            return bool(agent.session_id)
        await asyncio.sleep(POLL_SECONDS)
    return True
