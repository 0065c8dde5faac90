"""Admission to the node port of a manager whose store is outdated. Regressions found by the cluster simulation."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from shoal.daemon.node_port.routes import check_member
from shoal.errors import Forbidden
from shoal.manager.manager import Manager
from shoal.model.actions import Action, Create, Replace
from shoal.model.node_port import Identity
from shoal.model.objects import Node
from shoal.model.specs import NodeSpec
from shoal.model.states import Role
from shoal.rpc.port import Admits
from shoal.store.store import Store
from tests.doubles.consensus import make_store


def manager_that_lags(store: Store, *late: Action) -> Manager:
    """Return a manager that applies the `late` actions only when it runs a barrier."""

    async def read_barrier() -> int:
        if late:
            store.apply(store.consensus.applied_index + 1, store.encode(late))
        return store.consensus.applied_index + 1

    cast("Any", store.consensus).read_barrier = read_barrier
    return cast(
        "Manager", SimpleNamespace(is_current=True, leader_node_id="leader", store=store, note_call=lambda _id: None)
    )


def worker(id_: str, role: Role = Role.WORKER) -> Node:
    return Node(id=id_, spec=NodeSpec(role=role))


def identity(role: Role = Role.WORKER) -> Identity:
    return Identity(node_id="n1", role=role, cluster_id="c")


def test_recently_joined_node_is_admitted() -> None:
    manager = manager_that_lags(make_store(), Create(object=worker("n1")))
    asyncio.run(check_member(manager, identity(), Admits.NODES))


def test_recently_promoted_node_is_admitted_as_manager() -> None:
    store = make_store()
    asyncio.run(store.update(lambda _view: [Create(object=worker("n1"))]))
    manager = manager_that_lags(store, Replace(object=worker("n1", Role.MANAGER)))
    asyncio.run(check_member(manager, identity(Role.MANAGER), Admits.MANAGERS))


def test_removed_node_is_rejected() -> None:
    with pytest.raises(Forbidden, match="no longer part of this swarm"):
        asyncio.run(check_member(manager_that_lags(make_store()), identity(), Admits.NODES))


def test_the_leader_is_admitted_although_the_store_does_not_know_it() -> None:
    leader = Identity(node_id="leader", role=Role.MANAGER, cluster_id="c")
    asyncio.run(check_member(manager_that_lags(make_store()), leader, Admits.MANAGERS))
