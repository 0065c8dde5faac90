"""A backup and a restore of one volume take turns on its node."""

from __future__ import annotations

import asyncio

import pytest

from shoal.agent.gates import StartGates


@pytest.mark.parametrize(("first", "second"), [("holding", "replacing"), ("replacing", "holding")])
def test_a_volume_is_not_replaced_while_a_backup_reads_it(first: str, second: str) -> None:
    async def body() -> None:
        gates = StartGates(None, None)

        async def enter(volume: str) -> None:
            async with getattr(gates, second)([volume]):
                pass

        async with getattr(gates, first)(["data"]):
            same, other = asyncio.create_task(enter("data")), asyncio.create_task(enter("other"))
            await other
            assert not same.done()
        await same

    asyncio.run(body())
