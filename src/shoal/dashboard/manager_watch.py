"""Notices when the manager that the dashboard uses hangs, or has lost the others.

A stream of events can't show that: it is silent in a calm swarm too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from shoal.client.connection import Client, DaemonUnreachable
from shoal.client.failover import LEADERLESS_HEADER
from shoal.errors import ShoalError

PING_PERIOD_SECONDS = 1.0
SILENT_SECONDS = 4.0
# each search logs in to the other hosts
SEARCH_PERIOD_SECONDS = 5.0


def knows_leader(client: Client, timeout_seconds: float = SILENT_SECONDS) -> bool:
    """Ping a manager. A new client of several hosts first chooses the best. Blocking. Raises ShoalError."""
    return LEADERLESS_HEADER not in client.request("GET", "/_ping", timeout_seconds=timeout_seconds).headers


async def watch(client: Client, report: Callable[[bool], None]) -> None:
    """Report again and again whether a client's present host knows a leader. Raises ShoalError once it is silent."""
    host = client.host
    silence = DaemonUnreachable(f"the daemon at {host} doesn't answer")
    while True:
        try:
            async with asyncio.timeout(SILENT_SECONDS):
                has_leader = await asyncio.to_thread(knows_leader, client)
        except TimeoutError:
            raise silence from None
        # the client has gone on to another host by itself, but its streams have not
        if client.host != host:
            raise silence
        report(has_leader)
        await asyncio.sleep(PING_PERIOD_SECONDS)


async def find_better(connect: Callable[[], Client], is_needed: Callable[[], bool]) -> Client:
    """Return a new client whose manager knows a leader, as soon as one is needed and there is one."""
    while True:
        await asyncio.sleep(PING_PERIOD_SECONDS)
        if not is_needed():
            continue
        other = connect()
        try:
            if await asyncio.to_thread(knows_leader, other):
                return other
        except ShoalError:
            pass
        await asyncio.to_thread(other.close)
        await asyncio.sleep(SEARCH_PERIOD_SECONDS)
