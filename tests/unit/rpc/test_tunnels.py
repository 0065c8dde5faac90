"""Tunnels between real node ports. The node's direct connections to the target get no answer."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from shoal import __version__
from shoal.daemon.node_port import tunnels
from shoal.errors import Forbidden, NotFound, Unavailable
from shoal.model.actions import Create
from shoal.model.messages import OpenSession, SessionOpened
from shoal.model.node_port import Acknowledged
from shoal.model.objects import ManagerStatus, Node, NodeDescription
from shoal.model.specs import NodeSpec
from shoal.model.states import Role
from shoal.rpc import connector, successors
from shoal.rpc.dialer import Dialer
from shoal.rpc.link import LinkClosed
from shoal.rpc.tls import client_context
from tests.unit.rpc.test_node_port import ROOT, make_files, running_port


@contextlib.asynccontextmanager
async def broken_path(folder: Path, patch: pytest.MonkeyPatch) -> AsyncIterator[SimpleNamespace]:
    async with (
        asyncio.timeout(30),
        running_port(folder / "target") as (target, leader),
        running_port(folder / "between") as (between, follower),
    ):
        status = ManagerStatus(raft_id=2, address=target)
        node = Node(id="target", spec=NodeSpec(role=Role.MANAGER), manager_status=status, number=3)
        await follower.store.update(lambda _view: [Create(object=node)])
        dialer = Dialer(client_context(make_files(folder / "node", ROOT, "w", Role.WORKER)))
        dialer.paths.other_managers = lambda: (target, between)
        swarm = SimpleNamespace(dialer=dialer, target=target, between=between, leader=leader, is_broken=True)
        connect, connect_directly = connector.ManagerConnector._connect, connector.connect_insistently

        async def hide_target(self, address, targets):
            is_hidden = swarm.is_broken and self._paths is dialer.paths and address == target
            return await connect(self, address, [None] if is_hidden else targets)

        async def hang_if_hidden(found, *more):
            return await (connect_directly(found, *more) if found else asyncio.Future())

        patch.setattr(connector.ManagerConnector, "_connect", hide_target)
        patch.setattr(connector, "connect_insistently", hang_if_hidden)
        try:
            yield swarm
        finally:
            await dialer.close()


def test_a_session_passes_through_a_manager_until_the_direct_path_is_back(tmp_path, monkeypatch):
    monkeypatch.setattr(successors, "FIRST_DIRECT_RETRY_SECONDS", 0.5)

    async def scenario() -> None:
        async with broken_path(tmp_path, monkeypatch) as swarm:
            link = await swarm.dialer.open_link(swarm.target, "/session")
            assert link.intermediary == swarm.between
            await link.send(OpenSession(node_id="w", description=NodeDescription(shoal_version=__version__)))
            assert isinstance(await link.receive(), SessionOpened)
            swarm.is_broken = False
            with contextlib.suppress(LinkClosed):
                while True:
                    await link.receive()
            assert swarm.dialer.has_successor(swarm.target, "/session")
            successor = await swarm.dialer.open_link(swarm.target, "/session")
            assert not successor.intermediary
            await link.wait_closed()
            await successor.wait_closed()

    asyncio.run(scenario())


def test_a_tunnel_gives_no_new_rights(tmp_path, monkeypatch):
    async def scenario() -> None:
        async with broken_path(tmp_path, monkeypatch) as swarm:
            with pytest.raises(Forbidden, match="node w is a worker"):
                await swarm.dialer.call(swarm.target, "/health", Acknowledged(), Acknowledged)
            # its store lists the intermediary itself at another address
            with pytest.raises(NotFound, match="no manager of this swarm has the address"):
                await swarm.dialer.open_hop(swarm.between, "/tunnel", {"target": swarm.between}, False)
            with pytest.raises(Forbidden, match="through a tunnel"):
                await swarm.dialer.open_frames(swarm.target, "/tunnel")

    asyncio.run(scenario())


@pytest.mark.parametrize("limit", ["MAX_TUNNELS", "MAX_TUNNELS_OF_NODE"])
def test_the_number_of_tunnels_is_limited(tmp_path, monkeypatch, limit):
    monkeypatch.setattr(tunnels, limit, 1)

    async def scenario() -> None:
        async with broken_path(tmp_path, monkeypatch) as swarm:
            request = swarm.between, "/tunnel", {"target": swarm.target}, False
            first = await swarm.dialer.open_hop(*request)
            with pytest.raises(Unavailable, match="too many connections"):
                await swarm.dialer.open_hop(*request)
            await first.wait_closed()
            while True:
                with contextlib.suppress(Unavailable):
                    await (await swarm.dialer.open_hop(*request)).wait_closed()
                    return

    asyncio.run(scenario())
