import asyncio
import gc
import weakref

import pytest

from shoal.rpc.websocket import FrameSocket


class IdleWebSocket:
    closed = False

    def get_extra_info(self, name):
        return None

    async def close(self):
        self.closed = True


@pytest.mark.parametrize("may_stall", [False, True])
def test_a_closed_connection_is_freed_without_the_garbage_collector(may_stall):
    """The daemon collects rarely, and each connection has large buffers for TLS."""

    async def scenario():
        connection = IdleWebSocket()
        frames = FrameSocket(connection, may_stall=may_stall)
        await asyncio.sleep(0)
        frames.close()
        await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()})
        return weakref.ref(connection)

    gc.disable()
    try:
        assert asyncio.run(scenario())() is None
    finally:
        gc.enable()
