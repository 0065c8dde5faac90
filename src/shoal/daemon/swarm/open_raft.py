"""Starts the consensus engine of a manager."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable

from shoal.daemon.host.layout import Layout, SwarmMembership
from shoal.lib.ids import Ids
from shoal.raft.bootstrap import begin_from_state
from shoal.raft.driver import DriverSettings, RaftDriver, Transport
from shoal.store.store import Store


def new_raft_id(ids: Ids) -> int:
    """Return a random id for a new member, never 0."""
    return int.from_bytes(ids.random_bytes(8), "big") >> 1 or 1


def start_raft_from(
    layout: Layout,
    membership: SwarmMembership,
    state: Iterable[bytes],
    index: int,
    term: int,
    unlock_key: bytes | None = None,
) -> None:
    """Initialize the log of this node's manager with an existing state. Blocking."""
    settings = DriverSettings(
        raft_id=membership.raft_id,
        cluster_id=membership.cluster_id,
        folder=layout.raft,
        random_int=random.SystemRandom().randrange,
        unlock_key=unlock_key,
    )
    begin_from_state(settings, state, index, term)


async def open_raft(
    layout: Layout,
    membership: SwarmMembership,
    store: Store,
    *,
    transport: Transport | None = None,
    founds: bool = True,
    forgets_others: bool = False,
    unlock_key: bytes | None = None,
    random_int: Callable[[int], int] | None = None,
) -> RaftDriver:
    """Open the log of this node's manager and start the consensus engine.

    Args:
        layout, membership: the log's location and the member's ids.
        store: applies the log's entries.
        transport: carries messages to other managers; None in a swarm with a single manager.
        founds: an empty log starts a new swarm; False for a manager that joins an existing one.
        forgets_others: remove all other members (force-new-cluster).
        unlock_key: decrypts the data key.
        random_int: randomizes election timeouts.

    Raises:
        Locked, WrongUnlockKey: the data key is encrypted, and the unlock key is missing or wrong.
    """
    settings = DriverSettings(
        raft_id=membership.raft_id,
        cluster_id=membership.cluster_id,
        folder=layout.raft,
        random_int=random_int or random.SystemRandom().randrange,
        founds=founds,
        force_new_group=forgets_others,
        unlock_key=unlock_key,
    )
    return await RaftDriver.start(settings, store, transport)
