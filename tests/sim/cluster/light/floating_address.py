"""The floating address in the kernel of a simulated host."""

from __future__ import annotations

from collections.abc import Callable

from shoal.agent.agent import Agent
from shoal.agent.floating_address import AddressHolder
from shoal.agent.monitoring import LeaderLink
from tests.sim.cluster.host import Host

KERNEL_DELAY_SECONDS = 1.25


class FloatingAddress:
    """The kernel's timers run up to 2 % slow, and remove an address late. `on_hold` is called at each renewal."""

    def __init__(self, host: Host, on_hold: Callable[[], None]) -> None:
        self._host, self._on_hold = host, on_hold
        self._held_until = 0.0

    @property
    def is_held(self) -> bool:
        return self._held_until > self._host.loop.now

    def equip(self, _agent: Agent, link: LeaderLink) -> None:
        link.parts.append(AddressHolder(link, self, self._host.clock))

    def fixed(self) -> tuple[str, ...]:
        return (self._host.address,)

    def is_on_link(self, address: str) -> bool:
        return address.startswith("10.0.0.")

    def hold(self, _address: str, seconds_left: Callable[[], float]) -> None:
        if (seconds := int(seconds_left())) > 0:
            delay_seconds = self._host.chance.uniform(0, KERNEL_DELAY_SECONDS)
            self._held_until = self._host.loop.now + 1.02 * seconds + delay_seconds
            self._on_hold()

    def release(self) -> None:
        self._held_until = 0.0
