"""Events of a node for `docker events`: the most recent ones are kept, and followers receive new ones."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Mapping

from shoal.lib.clock import Clock
from shoal.model.containers.container import Container
from shoal.model.events import Event

# Docker's own limit
EVENTS_KEPT = 256
# a follower that falls further behind loses the oldest events
MAX_EVENTS_QUEUED = 1024


class EventFollower:
    """Receives events from now on."""

    def __init__(self) -> None:
        self._events: deque[Event] = deque(maxlen=MAX_EVENTS_QUEUED)
        self._wake = asyncio.Event()

    def put(self, event: Event) -> None:
        """Take an event."""
        self._events.append(event)
        self._wake.set()

    async def wait(self) -> list[Event]:
        """Wait for events and return all that arrived since the last call."""
        await self._wake.wait()
        self._wake.clear()
        events = list(self._events)
        self._events.clear()
        return events


class NodeEvents:
    """Events about a node's containers, images and volumes. To be used on the event loop only."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._kept: deque[Event] = deque(maxlen=EVENTS_KEPT)
        self._followers: set[EventFollower] = set()

    def emit(self, container: Container, action: str, **more: str) -> None:
        """Publish an event about a container; `more` adds attributes to its image, name and labels."""
        config = container.config
        attributes = {**config.labels, **more, "image": config.image, "name": config.name}
        self._emit("container", action, container.id, attributes)

    def emit_image_event(self, action: str, image_id: str, name: str, labels: Mapping[str, str] | None = None) -> None:
        """Publish an event about an image. For pulls and pushes the actor is the name, as in Docker."""
        actor = name if action in ("pull", "push") else image_id
        self._emit("image", action, actor, {**(labels or {}), "name": name})

    def emit_volume_event(self, action: str, name: str, **more: str) -> None:
        """Publish an event about a volume."""
        self._emit("volume", action, name, more)

    def emit_plugin_event(self, action: str, plugin_id: str, name: str) -> None:
        """Publish an event about an installed plugin."""
        self._emit("plugin", action, plugin_id, {"name": name})

    def emit_daemon_event(self, action: str, daemon_id: str, **more: str) -> None:
        """Publish an event about this daemon."""
        self._emit("daemon", action, daemon_id, more)

    def emit_network_event(self, action: str, network_id: str, name: str, driver: str, **more: str) -> None:
        """Publish an event about a network on this node. For `connect` and `disconnect`, `more` has the container."""
        self._emit("network", action, network_id, {**more, "name": name, "type": driver or "bridge"})

    def _emit(self, kind: str, action: str, object_id: str, attributes: dict[str, str]) -> None:
        now_ns = self._clock.now_ns()
        event = Event(kind=kind, action=action, id=object_id, attributes=attributes, at_ns=now_ns, index=0)
        self._kept.append(event)
        for follower in self._followers:
            follower.put(event)

    def kept(self) -> tuple[Event, ...]:
        """Return the retained events, oldest first."""
        return tuple(self._kept)

    def follow(self) -> EventFollower:
        """Start following events; end with `leave`."""
        follower = EventFollower()
        self._followers.add(follower)
        return follower

    def leave(self, follower: EventFollower) -> None:
        """Stop following."""
        self._followers.discard(follower)
