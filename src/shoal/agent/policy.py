"""The swarm's restrictions for services, checked again when a container is created.

A service is checked when it is submitted, but the swarm may have become stricter by the time one of its tasks starts.
"""

from __future__ import annotations

import asyncio

from shoal.core.services.privileges import Privileges, check_allowed, powers_of


class NodePolicy:
    """What the managers allow on this node; kept in memory only."""

    def __init__(self) -> None:
        self._allowed: frozenset[str] | None = None
        self._heard = asyncio.Event()

    def handle(self, allowed: tuple[str, ...] | None) -> None:
        """Store what a manager allows; None from a manager whose version doesn't say."""
        self._allowed = frozenset(allowed) if allowed is not None else None
        self._heard.set()

    async def check(self, privileges: Privileges) -> None:
        """Refuse privileges that the swarm doesn't allow. A daemon that has just started waits for a manager to say.

        Raises:
            Forbidden: a privilege isn't allowed.
        """
        if not powers_of(privileges):
            return
        await self._heard.wait()
        if self._allowed is not None:
            check_allowed(privileges, self._allowed)
