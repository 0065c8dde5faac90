"""A learnt limit ends even if the hosts can't ping each other."""

import asyncio
from types import SimpleNamespace

import pytest

from shoal.network.paths.watch import UNCONFIRMED_MTU_SECONDS, PathWatch
from tests.sim.virtual_loop import VirtualLoop


class Kernel:
    """It has a limit of 1400 bytes, and forgets that ten minutes after its last renewal."""

    def __init__(self, loop, has_ping):
        self._loop, self._has_ping, self.renewed_at = loop, has_ping, 0.0

    def assumed_bytes(self, _address):
        return 1400 if self._loop.time() < self.renewed_at + 600 else 1500

    async def renew(self, address, _full_bytes):
        if self.assumed_bytes(address) == 1400:
            self.renewed_at = self._loop.time()
        return self.assumed_bytes(address)

    async def answers_ping(self, _address):
        return self._has_ping


@pytest.mark.parametrize("has_ping", [False, True])
def test_only_a_limit_that_no_ping_confirms_expires(has_ping):
    loop, checks = VirtualLoop(), []
    kernel = Kernel(loop, has_ping)
    watch = PathWatch(None, None, kernel)
    watch._tunnels = [SimpleNamespace(hosts={2: "10.0.0.2"}, full_bytes=1500)]
    watch.check_sizes_soon = lambda: checks.append(loop.time() - kernel.renewed_at - 600)

    async def run():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(watch.renew_mtus(), UNCONFIRMED_MTU_SECONDS + 1000)

    loop.run_until_complete(run())
    loop.close()
    assert kernel.assumed_bytes("") == (1400 if has_ping else 1500)
    assert checks == ([] if has_ping else [pytest.approx(0, abs=1)])
