"""What the leader's loops for moves, backups and leases share."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import NamedTuple

from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.lib.locks import NamedLocks
from shoal.manager.sessions.dispatcher import Dispatcher
from shoal.manager.volumes.uploads import Upload
from shoal.model.volumes.moves import Progress
from shoal.store.store import Store


class StateSource(NamedTuple):
    """The leader's node, and a function that returns the swarm's state, encrypted with a passphrase."""

    node_id: str
    seal: Callable[[str], Awaitable[AsyncIterator[bytes]]]


class DataWork:
    """Lasts as long as this manager leads. `clock` is the wall clock, which schedules follow.

    Attributes:
        progress: of moves by their ids, and of backups by the keys of their records.
        uploads: of imports, by the ids of their moves.
        adding_passwords: by the address of a repository.
        preparing_restores: for each restore that isn't stored yet, an event that is set once it is, or has failed.
        standby_targets: by the key of a standby copy, the node that gets its next round.
        standby_times_ns: by the same key, the moment of the copy that counts.
        state_source: set by the manager; without it, the swarm's state can't be backed up.
    """

    def __init__(self, store: Store, clock: Clock, ids: Ids, dispatcher: Dispatcher) -> None:
        self.store = store
        self.clock = clock
        self.ids = ids
        self.dispatcher = dispatcher
        self.progress: dict[str, Progress] = {}
        self.state_source: StateSource | None = None
        self.uploads: dict[str, Upload] = {}
        self.adding_passwords = NamedLocks()
        self.preparing_restores: set[asyncio.Event] = set()
        self.standby_targets: dict[str, str] = {}
        self.standby_times_ns: dict[str, int] = {}
