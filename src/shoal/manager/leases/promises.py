"""What this manager has promised as a standby node (rules: core/data/standby/leases.py)."""

from __future__ import annotations

import contextlib
from pathlib import Path

import msgspec

from shoal.core.data.copies.dead_pools import has_dead_pool
from shoal.core.data.standby.leases import STORED_RENEWAL_NS
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.lib.clock import Clock
from shoal.lib.disk.set_aside import read_records
from shoal.lib.files import write_atomically
from shoal.lib.threads import in_own_thread
from shoal.lib.units import SECOND_NS
from shoal.model.volumes.pool_calls import PromiseAge


class Promises:
    """A manager that starts assumes that it has just promised every node.

    `file` keeps when it really has, since no copies are made meanwhile: that tells what a failover would lose.
    """

    def __init__(self, clock: Clock, file: Path) -> None:
        self._clock = clock
        self._file = file
        self._started_at_seconds = clock.boot_seconds()
        self._given_at_seconds: dict[str, float] = {}
        found = read_records([file] if file.exists() else [], dict[str, int])
        self._stored_times_ns = found.get(file, {})

    async def give(self, view: SwarmView, node_id: str, now_ns: int) -> None:
        """Raises Conflict."""
        if has_dead_pool(view, node_id):
            raise Conflict("the pool of that node is dead, so its lease has to end")
        if now_ns - self._stored_times_ns.get(node_id, 0) >= STORED_RENEWAL_NS:
            self._stored_times_ns[node_id] = now_ns
            # A full disk may be why there is no leader, and must not stop the other node's database too.
            with contextlib.suppress(OSError):
                await in_own_thread(write_atomically, self._file, msgspec.json.encode(self._stored_times_ns))
        self._given_at_seconds[node_id] = self._clock.boot_seconds()

    def last(self, node_id: str) -> PromiseAge:
        given_at_seconds = self._given_at_seconds.get(node_id, self._started_at_seconds)
        age_ns = round((self._clock.boot_seconds() - given_at_seconds) * SECOND_NS)
        return PromiseAge(age_ns=age_ns, at_ns=self._stored_times_ns.get(node_id, 0))
