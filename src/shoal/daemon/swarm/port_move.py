"""Moves a manager to another port without losing a node.

It gives the new port to nobody before every node has reached it, and closes the former one only when every node knows
the new one. In between it listens on both, also after a restart, and repeating the request completes the move.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from shoal.daemon.settings.addresses import split_address
from shoal.daemon.swarm.joined_state import JoinedState
from shoal.errors import Conflict, InvalidArgument, ShoalError, Unavailable
from shoal.lib.addresses import MAX_PORT, join_address
from shoal.lib.supervise import gather
from shoal.manager.manager import Manager
from shoal.model.objects import Node, node_name
from shoal.model.relay import ReachManager
from shoal.rpc.port import NodePort

NODES_AT_ONCE = 50
KNOWN_SECONDS, CONNECT_SECONDS = 15.0, 5.0


async def move_port(
    state: JoinedState, manager: Manager, port: NodePort, number: int, store_address: Callable[[str], Awaitable[None]]
) -> None:
    """Move to a port. `store_address`: tells the leader. Raises ShoalError."""
    listen_host, current = split_address(state.membership.listen_address)
    host, advertised = split_address(state.advertised_address())
    former = state.membership.former_port
    if not 1 <= number <= MAX_PORT:
        raise InvalidArgument(f"Port {number}: use a number from 1 to {MAX_PORT}")
    if advertised != current:
        raise Conflict(f"this manager advertises port {advertised}, which a router leads to {current}: change it there")
    if former and number not in (former, current):
        raise Conflict(f"this manager is moving from port {former} to {current}: ask for one of these first")
    await manager.store.barrier()
    address = join_address(host, number)
    if number != current:
        port.open(number, state.credentials.server_context())
        if failures := await _confirm(manager, ReachManager(address=address)):
            if number != former:
                await port.close(number)
            raise Unavailable(f"this manager stays on port {current}: {failures}")
        listen_address = join_address(listen_host, number)
        await state.remember(listen_address=listen_address, advertise_address=address, former_port=current)
    if former := state.membership.former_port:
        await store_address(address)
        if failures := await _confirm(manager, ReachManager(address=address, once_known=True)):
            raise Unavailable(f"this manager listens on {former} and {number} until you repeat this: {failures}")
        await state.remember(former_port=0)
        await port.close(former)


async def _confirm(manager: Manager, call: ReachManager) -> str:
    """Return why some nodes don't reach an address; empty if all do."""
    permits = asyncio.Semaphore(NODES_AT_ONCE)

    async def failure_of(node: Node) -> str:
        name = node_name(node, node.id)
        try:
            async with permits:
                await manager.remote_containers.request(node.id, call)
        except ShoalError as error:
            return f"node {name}: {error.message}"
        return ""

    return "; ".join(filter(None, await gather(*map(failure_of, manager.store.view.nodes()))))


async def reach_manager(state: JoinedState, call: ReachManager) -> None:
    """The part of the other nodes. Raises Unavailable."""
    try:
        async with asyncio.timeout(KNOWN_SECONDS):
            if call.once_known:
                await state.wait_for_manager(call.address)
    except TimeoutError:
        raise Unavailable(f"it hasn't stored the address {call.address} yet") from None
    try:
        async with asyncio.timeout(CONNECT_SECONDS):
            _, writer = await asyncio.open_connection(*split_address(call.address))
    except OSError:
        raise Unavailable(f"it can't connect to {call.address}: open that port in the firewalls between them") from None
    writer.close()
