"""The parts of a leader that look after the swarm."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from shoal.manager.upkeep.disks import DiskRecorder
from shoal.manager.upkeep.images import ImageNeeds
from shoal.manager.upkeep.node_links import NodeLinks
from shoal.manager.upkeep.notifier import Notifier, Post
from shoal.manager.upkeep.webhook import post
from shoal.store.store import Store


@dataclass(frozen=True)
class Outside:
    """How the leader reaches what is outside the swarm. The simulation replaces it."""

    post: Post = post


class Upkeep:
    """Lasts as long as its manager leads.

    Attributes:
        links: for the dispatcher.
        loops: what the leader must run, by name.
    """

    def __init__(self, store: Store, outside: Outside) -> None:
        self.links = NodeLinks()
        self.images = ImageNeeds(store, self.links)
        self.notifier = Notifier(store, outside.post)
        disks = DiskRecorder(store)
        self.links.listeners += [self.images, disks]
        self.loops: dict[str, Callable[[], Awaitable[None]]] = {
            "disks": disks.run,
            "alerts": self.notifier.watch,
            "notifications": self.notifier.deliver,
        }
