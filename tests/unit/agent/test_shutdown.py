"""A host's shutdown doesn't depend on the leader."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from shoal.agent import shutdown
from shoal.model.states import ShutdownStage


@pytest.mark.parametrize("session_id", ["", "of a leader that hangs"])
def test_containers_stop_although_nothing_is_confirmed_and_no_request_ends(session_id, monkeypatch):
    for limit in ("LEADER_SECONDS", "HANDOVER_SECONDS", "MAX_DRAIN_SECONDS"):
        monkeypatch.setattr(shutdown, limit, 0.01)
    steps = []
    agent = SimpleNamespace(
        session_id=session_id,
        confirmed_stage=ShutdownStage.NONE,
        announce_shutdown=steps.append,
    )
    worker = SimpleNamespace(stop=AsyncMock(), stop_dependents=AsyncMock(), drain=asyncio.Event().wait)

    async def stop_containers():
        worker.stop.assert_awaited()
        worker.stop_dependents.assert_awaited()
        steps.append("containers")

    asyncio.run(asyncio.wait_for(shutdown.shut_down(agent, worker, stop_containers), 60))
    assert steps == [ShutdownStage.HANDING_OVER, ShutdownStage.DRAINING, "containers", ShutdownStage.STOPPED]
