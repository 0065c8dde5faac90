"""The parts of a leader that look after the swarm."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from shoal.manager.upkeep.images import ImageNeeds
from shoal.manager.upkeep.node_links import NodeLinks
from shoal.store.store import Store


class Upkeep:
    """Lasts as long as its manager leads.

    Attributes:
        links: for the dispatcher.
        loops: what the leader must run, by name.
    """

    def __init__(self, store: Store) -> None:
        self.links = NodeLinks()
        self.images = ImageNeeds(store, self.links)
        self.links.listeners.append(self.images)
        self.loops: dict[str, Callable[[], Awaitable[None]]] = {}
