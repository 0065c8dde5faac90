"""Which of the hosts with one certificate gets the node's session."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from shoal.core.cluster.clones import CLONES, RESTART_SECONDS, Clone, clone_findings, move_wait_seconds
from shoal.errors import Unavailable
from shoal.lib.clock import SystemClock
from shoal.manager.sessions.clones import CloneGuard
from shoal.model.actions import Create
from shoal.model.messages import OpenSession
from shoal.model.objects import Node, NodeDescription, NodeStatus
from shoal.model.states import HostState, NodeState
from tests.doubles.consensus import make_store
from tests.sim.virtual_loop import VirtualLoop
from tests.unit.status.watched import WatchedSwarm

HERE, THERE = "10.0.0.1", "10.0.0.9"
READY = NodeStatus(state=NodeState.READY, address=HERE)
AWAITED = NodeStatus(state=NodeState.UNKNOWN, address=HERE)
DAEMON_DOWN = NodeStatus(state=NodeState.DOWN, address=HERE, host=HostState.UP)
HOST_DOWN = NodeStatus(state=NodeState.DOWN, address=HERE)
DESCRIPTION = NodeDescription(hostname="w1", data_path_address=HERE)


def session(run_id: str = "first", error: Exception | None = None) -> dict[str, object]:
    streams = SimpleNamespace(open=AsyncMock(return_value=Mock(), side_effect=error))
    return {"n": SimpleNamespace(run_id=run_id, streams=streams)}


CASES = {
    "beside the original": (READY, session(), THERE, {}, "clone"),
    "known clone, original off": (HOST_DOWN, {}, THERE, {"is_clone": True}, "clone"),
    "original hangs": (READY, session(error=Unavailable("silent")), THERE, {}, "waits"),
    "new leader": (AWAITED, {}, THERE, {}, "waits"),
    "original restarts": (DAEMON_DOWN, {}, THERE, {}, "waits"),
    "quick reboot": (READY, session(error=Unavailable("silent")), HERE, {}, "admitted"),
    "moved while running": (READY, session(), THERE, {"run_id": "first", "may_be_copy": False}, "admitted"),
    "moved while off": (HOST_DOWN, {}, THERE, {}, "admitted"),
    "seen at its other address": (AWAITED, {}, THERE, {"description": DESCRIPTION}, "admitted"),
}


@pytest.mark.parametrize(("status", "sessions", "address", "fields", "expected"), CASES.values(), ids=CASES)
def test_a_host_asks_for_a_session(status, sessions, address, fields, expected):
    async def check():
        store, node = make_store(SystemClock()), Node(id="n", status=status, description=DESCRIPTION)
        of_removed_node = Clone(node_id="removed", address=THERE)
        await store.update(lambda view: [Create(object=node), CLONES.put(view, of_removed_node.key, of_removed_node)])
        guard = CloneGuard(store, sessions)
        usual = {"node_id": "n", "description": NodeDescription(), "run_id": "second", "may_be_copy": True}
        opening = OpenSession(**usual | fields)
        refusal = await guard.refusal(node, opening, address)
        assert ("admitted" if refusal is None else "clone" if refusal.is_clone else "waits") == expected
        await asyncio.wait([asyncio.Future()], timeout=RESTART_SECONDS + 1)
        assert (await guard.refusal(node, opening, address) is not None) == (expected == "clone")
        named = [HERE in finding.text and THERE in finding.text for finding in clone_findings(store.view)]
        assert named == ([True] if expected == "clone" else [])

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(check())


def test_the_manager_of_a_restored_swarm_does_not_wait_for_its_former_host():
    swarm, opening = WatchedSwarm(), OpenSession(node_id="n1", description=NodeDescription(), may_be_copy=True)
    for manager_count, seconds in ((1, 0), (2, RESTART_SECONDS)):
        swarm.promote(manager_count)
        assert move_wait_seconds(swarm.view, Node(id="n1", status=AWAITED), opening, THERE) == seconds
