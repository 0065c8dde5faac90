"""Starts the leader's loops for moves, backups and leases once the swarm uses them, and holds what they share."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import NamedTuple

from shoal.core.services.extensions import BACKUP_REPOSITORY, lease_ns
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.manager.sessions.dispatcher import Dispatcher
from shoal.model.backups import BACKUPS, COVERAGES
from shoal.model.objects import Cluster, Node, Record, Revision, Service
from shoal.model.states import Availability
from shoal.model.volumes.moves import MOVES, Progress
from shoal.store.store import Store


class StateSource(NamedTuple):
    """The leader's node, and a function that returns the swarm's state, encrypted with a passphrase."""

    node_id: str
    seal: Callable[[str], Awaitable[AsyncIterator[bytes]]]


class DataWork:
    """Lasts as long as this manager leads. `clock` is the wall clock, which schedules follow.

    Attributes:
        progress: of moves by their ids, and of backups by the keys of their records.
        state_source: set by the manager; without it, the swarm's state can't be backed up.
    """

    def __init__(self, store: Store, clock: Clock, ids: Ids, dispatcher: Dispatcher) -> None:
        self.store = store
        self.clock = clock
        self.ids = ids
        self.dispatcher = dispatcher
        self.progress: dict[str, Progress] = {}
        self.state_source: StateSource | None = None

    def loops(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """Return the loops by their names."""
        return {"moves": self._move, "backups": self._back_up, "leases": self._lease}

    async def _move(self) -> None:
        await self._wait_for((Node, Record), _calls_for_moves)
        from shoal.manager.volumes.moves import Moves

        await Moves(self).run()

    async def _back_up(self) -> None:
        await self._wait_for((Service, Cluster, Record), _calls_for_backups)
        from shoal.manager.backups.loop import Backups

        await Backups(self).run()

    async def _lease(self) -> None:
        # a task may be left of a revision whose service no longer has the label
        await self._wait_for((Revision,), lambda each: isinstance(each, Revision) and bool(lease_ns(each.spec.labels)))
        from shoal.manager.volumes.leases import Leases

        await Leases(self).run()

    async def _wait_for(
        self, types: tuple[type[Node | Record | Service | Cluster | Revision], ...], matters: Callable[[object], bool]
    ) -> None:
        """Return once the store has an object of these types that matters."""
        follower = self.store.follow(*(each.__name__.lower() for each in types))

        def everything() -> Iterable[object]:
            return (value for each in types for value in self.store.view.find(each))

        values = everything()
        while not any(map(matters, values)):
            batch = await follower.wait()
            values = everything() if batch.gap else (change.new for change in batch.changes)
        # an import holds up the event loop, so let the write that has caused this be answered first
        await asyncio.sleep(0)


def _calls_for_moves(value: object) -> bool:
    is_drained = isinstance(value, Node) and value.spec.availability == Availability.DRAIN
    return is_drained or (isinstance(value, Record) and value.topic == MOVES.topic)


def _calls_for_backups(value: object) -> bool:
    has_label = isinstance(value, Service | Cluster) and BACKUP_REPOSITORY in value.spec.labels
    return has_label or (isinstance(value, Record) and value.topic in (BACKUPS.topic, COVERAGES.topic))
