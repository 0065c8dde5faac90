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


@pytest.mark.parametrize("is_patient", [False, True])
def test_a_closed_connection_is_freed_without_the_garbage_collector(is_patient):
    """The daemon collects rarely, and each connection has large buffers for TLS."""

    async def scenario():
        connection = IdleWebSocket()
        frames = FrameSocket(connection, is_patient=is_patient)
        await asyncio.sleep(0)
        frames.close()
        await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()})
        return weakref.ref(connection)

    gc.disable()
    try:
        assert asyncio.run(scenario())() is None
    finally:
        gc.enable()
