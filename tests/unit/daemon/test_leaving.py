"""A manager that leaves its swarm while its demotion is still under way."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from shoal.daemon.swarm.lifecycle import SwarmLifecycle
from shoal.daemon.swarm.manager_host import ManagerHost
from shoal.errors import Unavailable
from shoal.model.states import LocalNodeState

OWN, OTHER = 1, 2


class StoppableManager:
    def __init__(self, *members: int) -> None:
        self._members = [SimpleNamespace(raft_id=member) for member in members]
        self.is_stopping = asyncio.Event()
        self.may_stop = asyncio.Event()
        self.may_stop.set()
        self.has_stopped = False

    @property
    def raft(self):
        if self.has_stopped:
            raise Unavailable("stopped")
        return SimpleNamespace(members=lambda: self._members)

    async def stop(self) -> None:
        self.is_stopping.set()
        await self.may_stop.wait()
        self.has_stopped = True


def host_of(manager: StoppableManager) -> ManagerHost:
    state = MagicMock()
    state.membership.raft_id = OWN
    host = ManagerHost(state, MagicMock(), AsyncMock(), MagicMock(), MagicMock())
    host._manager = manager
    host.state_store = AsyncMock()
    return host


def leave(host: ManagerHost, while_announcing: AsyncMock) -> None:
    runtime = MagicMock(network=AsyncMock())
    lifecycle = SwarmLifecycle(runtime, AsyncMock(), AsyncMock(), MagicMock())
    lifecycle._member = SimpleNamespace(
        manager=host.manager, manager_host=host, announce_stop=while_announcing, stop=host.stop
    )
    asyncio.run(lifecycle.leave_swarm(force=True))
    assert lifecycle.local_state() == LocalNodeState.INACTIVE
    runtime.layout.erase_swarm.assert_called_once()


def test_the_manager_may_stop_while_the_node_leaves() -> None:
    host = host_of(StoppableManager(OWN, OTHER))

    async def demote(for_good: bool) -> None:
        await host.stop()

    leave(host, AsyncMock(side_effect=demote))


@pytest.mark.parametrize(("members", "erases"), [((OWN,), True), ((OTHER,), False), ((OWN, OTHER), False)])
def test_only_the_last_manager_erases_the_state_in_etcd(members: tuple[int, ...], erases: bool) -> None:
    host = host_of(StoppableManager(*members))
    leave(host, AsyncMock())
    assert host.state_store.erase.called is erases


def test_a_cancelled_stop_is_completed_by_the_next() -> None:
    async def scenario() -> None:
        manager = StoppableManager(OTHER)
        manager.may_stop.clear()
        host = host_of(manager)
        demotion = asyncio.create_task(host.stop())
        await manager.is_stopping.wait()
        demotion.cancel()
        manager.may_stop.set()
        await host.stop()
        assert manager.has_stopped

    asyncio.run(scenario())
