"""The parts of a leader that look after the swarm."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from shoal.lib.clock import Clock
from shoal.manager.images.auto_update import Registry, TagFollower
from shoal.manager.images.pruning import ImageNeeds
from shoal.manager.scaling import Scaler
from shoal.manager.sessions.monitoring import NodeLinks
from shoal.manager.status.disks import DiskRecorder
from shoal.manager.status.heartbeat import Heartbeat, Ping
from shoal.manager.status.job_outcomes import job_outcomes
from shoal.manager.status.node_checks import NodeChecks
from shoal.manager.status.notifier import Notifier, Post, ReadOutput
from shoal.manager.status.webhook import ping, post
from shoal.store.store import Store


@dataclass(frozen=True)
class Outside:
    """How the leader reaches what is outside its process. The simulation replaces it."""

    post: Post = post
    registry: Registry | None = None
    ping: Ping = ping
    read_output: ReadOutput | None = None


class Upkeep:
    """Lasts as long as its manager leads.

    Attributes:
        links: for the dispatcher.
        loops: what the leader must run, by name.
    """

    def __init__(self, store: Store, clock: Clock, outside: Outside) -> None:
        self.links = NodeLinks()
        self.images = ImageNeeds(store, self.links)
        self.notifier = Notifier(store, outside.post, outside.read_output)
        self.heartbeat = Heartbeat(store, self.notifier, outside.ping)
        checks = NodeChecks(store, self.links)
        disks = DiskRecorder(store)
        self.scaler = Scaler(store, self.links)
        self.links.listeners += [self.images, disks, self.scaler, checks]
        self.loops: dict[str, Callable[[], Awaitable[None]]] = {
            "disks": disks.run,
            "alerts": self.notifier.watch,
            "notifications": self.notifier.deliver,
            "heartbeat": self.heartbeat.run,
            "node checks": checks.run,
            "job outcomes": job_outcomes(store).run,
            "scaling": self.scaler.run,
            "waking": self.scaler.wake,
        }
        if outside.registry is not None:
            self.loops["tags"] = TagFollower(store, clock, outside.registry).run
