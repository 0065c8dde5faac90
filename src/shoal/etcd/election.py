"""Who leads and who runs: a manager's lease in etcd, and the key that names the leader.

Etcd decides: a manager leads while the leader's key carries its lease. Clocks only decide how long a manager that can't
reach etcd still considers itself the leader, which is harmless, because etcd refuses the writes of a former one.
"""

from __future__ import annotations

import asyncio

import structlog

from shoal.errors import Unavailable
from shoal.etcd.client import EtcdClient, EtcdRefused
from shoal.etcd.log import EtcdLog, Observation
from shoal.etcd.settings import EtcdSettings

_log = structlog.get_logger(__name__)

NO_SWARM = "this etcd does not contain the swarm: --store must name the same etcd and prefix on all managers"


def term_to_replace(seen: Observation, raft_id: int, lease: int, is_forced: bool) -> int | None:
    """Return the term of the leader in whose place a manager should lead, 0 if nobody leads, None if it should not.

    Args:
        seen: the state of the swarm.
        raft_id, lease: of the manager.
        is_forced: replace any other leader (force-new-cluster).
    """
    if not seen.head or seen.leader_lease == lease:
        return None
    if not seen.leader:
        return 0
    # its own key is left over from before a restart: nobody else leads, and nobody can continue there
    return seen.term if seen.leader == raft_id or is_forced else None


class Election:
    """This manager's lease, and its latest knowledge of the others.

    Args:
        settings: of the manager.
        client: for requests that must be answered quickly.
        log: of the swarm, using the same client.

    Attributes:
        seen: the state of the swarm when etcd last answered.
        term: the last one in which this manager led.
        first_index: it may act as the leader of that term once it has applied this entry.
    """

    def __init__(self, settings: EtcdSettings, client: EtcdClient, log: EtcdLog) -> None:
        self._settings = settings
        self._client = client
        self._log = log
        self._clock = asyncio.get_running_loop().time
        self.seen = Observation()
        self._last_error = ""
        self._worked_at = self._clock()
        self.term = self.first_index = 0
        self._lease = 0
        self._lease_ends_at = self._looked_at = float("-inf")

    @property
    def holds_lead(self) -> bool:
        """Whether this manager has the lead, as far as it can know without asking etcd."""
        return bool(self._lease) and self.seen.leader_lease == self._lease and self._clock() < self._lease_ends_at

    @property
    def is_current(self) -> bool:
        """Whether etcd has answered within the time of a lease."""
        return self._clock() < self._looked_at + self._settings.lease_seconds

    @property
    def trouble(self) -> str:
        """Why etcd hasn't been usable for the time of a lease, if so. One slow answer is no outage."""
        return self._last_error if self._clock() >= self._worked_at + self._settings.lease_seconds else ""

    @property
    def ends_at(self) -> float:
        """The time at which this manager must stop leading unless its lease is renewed."""
        return self._lease_ends_at

    async def beat(self, is_member: bool, is_forced: bool) -> None:
        """Renew the lease, look at the others, and take the lead if it is free.

        Args:
            is_member: this manager belongs to the group; otherwise it only looks.
            is_forced: take the lead from any other manager.

        Raises:
            Unavailable: etcd can't be used.
        """
        begun_at = self._clock()
        try:
            if is_member or is_forced:
                await self._keep_lease()
            await self.see()
            if is_member or is_forced:
                if self.seen.head and self.seen.running.get(self._settings.raft_id) != self._lease:
                    await self._log.announce(self._lease)
                replaced = term_to_replace(self.seen, self._settings.raft_id, self._lease, is_forced)
                if replaced is not None:
                    await self._log.campaign(self._lease, replaced)
                    await self.see()
        except Unavailable as error:
            self._last_error = error.message
            raise
        self._last_error, self._worked_at = ("", begun_at) if self.seen.head else (NO_SWARM, float("-inf"))

    async def _keep_lease(self) -> None:
        requested_at = self._clock()
        if not self._lease or not await self._client.keep_alive(self._lease):
            self._lease = 0
            self._lease = await self._client.grant_lease(self._settings.lease_seconds)
        self._lease_ends_at = requested_at + self._settings.lease_seconds

    async def see(self) -> None:
        """Look at the swarm. Raises Unavailable."""
        requested_at = self._clock()
        self.seen = seen = await self._log.observe()
        self._looked_at = requested_at
        if self._lease and seen.leader_lease == self._lease and seen.term != self.term:
            # Nobody else can write any more, so this is the last entry of former leaders.
            self.term, self.first_index = seen.term, seen.head

    async def resign(self) -> None:
        """End the lease, so that another manager leads at once."""
        lease, self._lease = self._lease, 0
        if lease:
            try:
                await self._client.revoke(lease)
            except EtcdRefused:
                return
