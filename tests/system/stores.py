"""Where the managers of a test's swarm keep its state, and the one list of tests that run with every such store.

`conftest.py` runs each test of the list with each store, and the others with Raft only. A swarm that a test starts uses
the store of that test, in a lab as well as with a single daemon.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.system.etcd.server import needs_etcd


@dataclass(frozen=True)
class StateStore:
    """The managers' own Raft log, or an etcd with some members."""

    name: str
    etcd_members: int = 0


RAFT = StateStore("raft")
ETCD = StateStore("etcd", 1)
ETCD_OF_THREE = StateStore("etcd-of-3", 3)

# in the order of the files
EVERY_STORE = {
    "test_backup.py::test_backup_and_restore",
    "test_daemon.py::test_service_outlives_daemon_that_is_killed",
    "test_long_off.py::test_it_elects_a_leader_and_takes_its_workers_back",
    "test_many_nodes.py::test_three_managers_and_a_worker",
    "test_many_nodes.py::test_promotion_demotion_and_leaving",
    "test_many_nodes.py::test_autolock",
    "test_many_nodes.py::test_a_manager_that_was_down_while_the_unlock_key_was_rotated",
    "test_many_nodes.py::test_what_is_refused",
    "test_many_nodes.py::test_the_root_is_rotated",
    "test_many_nodes.py::test_what_ran_on_a_dead_leader_is_replaced",
    "test_new_addresses.py::test_managers_and_workers_move",
    "test_lab_experiments.py::test_joining_leaving_and_roles",
    "test_lab_experiments.py::test_availability_and_roles",
    "test_lab_experiments.py::test_a_frozen_leader_is_left_by_all",
    "test_quorum.py::test_a_lost_majority_and_its_return",
    "test_returning_manager.py::test_it_joins_again_if_it_was_demoted_and_promoted_meanwhile",
    "test_service_life.py::test_another_leader_goes_on",
    "test_service_life.py::test_tasks_move_to_a_node_that_has_returned",
    "test_survival.py::test_daemon_killed_under_load",
    "test_survival.py::test_daemon_killed_while_it_makes_or_leaves_a_swarm",
    "test_survival.py::test_swarm_comes_back_after_a_power_cut",
}
# How many members an etcd has matters when they fail, which `tests/system/etcd` and the drill are about.
ALSO_WITH_THREE_MEMBERS = ("test_many_nodes.py::test_three_managers_and_a_worker",)

_current = RAFT


def current() -> StateStore:
    """Return the store of the running test."""
    return _current


def using(store: StateStore) -> Iterator[StateStore]:
    """Make a store the current one until the generator is resumed."""
    global _current
    before, _current = _current, store
    try:
        yield store
    finally:
        _current = before


def stores_for(test: str) -> list[object]:
    """Return the parameters with which a test of the list runs, empty if it isn't in the list."""
    if test not in EVERY_STORE:
        return []
    stores = [pytest.param(RAFT, id=RAFT.name), pytest.param(ETCD, id=ETCD.name, marks=needs_etcd)]
    if test in ALSO_WITH_THREE_MEMBERS:
        stores.append(pytest.param(ETCD_OF_THREE, id=ETCD_OF_THREE.name, marks=needs_etcd))
    return stores
