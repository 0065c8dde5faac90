"""Holds the swarm's floating address while the leader leases it to this node (protocol: model/floating_address.py)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from shoal.agent.monitoring import LeaderLink
from shoal.lib.clock import Clock
from shoal.model.floating_address import LEASE_SECONDS, AddressRequest, AddressResponse
from shoal.model.monitoring import FromLeader

# after the kernel has refused the address, other nodes get their chance
REFUSAL_SECONDS = 30.0


class HostAddresses(Protocol):
    """See `network/kernel/floating_address.py`. All raise OSError."""

    def fixed(self) -> tuple[str, ...]: ...
    def is_on_link(self, address: str) -> bool: ...
    def hold(self, address: str, seconds_left: Callable[[], float]) -> None: ...
    def release(self) -> None: ...


class AddressHolder:
    """A `MonitoringPart`. The kernel ends the lease, so it ends even if this process hangs."""

    def __init__(self, leader: LeaderLink, host: HostAddresses, clock: Clock) -> None:
        self._leader = leader
        self._host = host
        self._now = clock.boot_seconds
        self._previous = "", 0.0
        self._refusal = "", 0.0

    async def serve(self) -> None:
        """The leader asks."""

    async def handle(self, message: FromLeader) -> None:
        if isinstance(message, AddressRequest):
            try:
                # without awaiting anything, so that no release overtakes a grant
                response = self._respond(message)
            except OSError as error:
                self._refusal = f"the kernel refuses it: {error.strerror}", self._now() + REFUSAL_SECONDS
                response = AddressResponse(id=message.id, obstacle=self._refusal[0])
            await self._leader.send(response)

    def _respond(self, request: AddressRequest) -> AddressResponse:
        (previous_id, offered_at), self._previous = self._previous, (request.id, self._now())
        fixed, obstacle = self._host.fixed(), ""
        if request.releases or not request.address:
            self._host.release()
        elif request.address in fixed:
            obstacle = "it is one of the host's fixed addresses"
        elif not request.is_routed and not self._host.is_on_link(request.address):
            obstacle = "it is in no connected subnet, so it needs --address-job"
        elif self._now() < self._refusal[1]:
            obstacle = self._refusal[0]
        elif request.grants and request.grants == previous_id:
            self._host.hold(request.address, lambda: offered_at + LEASE_SECONDS - self._now())
        return AddressResponse(id=request.id, node_addresses=fixed, obstacle=obstacle)
