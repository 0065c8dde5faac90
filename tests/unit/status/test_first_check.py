"""A node counts failed requests from the start of its session on."""

import asyncio
from types import SimpleNamespace

from shoal.agent.status.checks import SelfCheck
from shoal.model.monitoring import CheckNode
from shoal.model.routes import RouteTraffic


def test_requests_that_fail_before_the_first_check_count_and_older_ones_do_not():
    failed = [100]

    async def no_problems():
        return ()

    async def traffic():
        counts = {"requests": sum(failed), "responses": {"5xx": sum(failed)}}
        return [RouteTraffic(address="shop.test", service_id="s", service_name="shop", **counts)]

    async def first_answer():
        sent = asyncio.Queue()
        check = SelfCheck(SimpleNamespace(send=sent.put), no_problems, traffic)
        await check.serve()
        failed.append(12)
        await check.handle(CheckNode())
        return sent.get_nowait()

    assert [count.failed for count in asyncio.run(first_answer()).routes] == [12]
