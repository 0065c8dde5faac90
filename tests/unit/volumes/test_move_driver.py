"""The leader's part of a move at moments that the simulation seldom meets."""

import asyncio
import itertools
from unittest.mock import AsyncMock

import pytest

from shoal.core.data.volumes.moves import steps
from shoal.lib.ids import Ids
from shoal.manager.volumes import move_driver
from shoal.manager.volumes.requests import cancel_move
from shoal.manager.volumes.work import DataWork
from shoal.model.base import replace
from shoal.model.volumes.moves import MOVES, Phase
from tests.doubles.consensus import make_store
from tests.unit.volumes.swarm import DataSwarm, spec_of


@pytest.fixture
def requests_of_nodes(monkeypatch):
    monkeypatch.setattr(move_driver.KeptStreams, "request", requests := AsyncMock())
    return requests


def driver_of(swarm, move):
    """Return a store with the swarm's own tables, and a driver that uses it."""
    store = make_store()
    store._load(swarm.tables, store._events)
    store.consensus.applied_index = swarm.index
    return store, move_driver.MoveDriver(DataWork(store, store.clock, Ids(), None), move)


@pytest.mark.parametrize("phase", [Phase.STOPPING, Phase.FINISHING])
def test_a_move_that_ends_while_a_task_is_wanted_does_not_freeze_the_leader(phase, monkeypatch, requests_of_nodes):
    swarm = DataSwarm(spec_of())
    move = swarm.put(swarm.begin("n2"), phase=phase)
    store, driver = driver_of(swarm, move)
    update, attempts = store.update, itertools.count()

    async def update_after_cancelling(plan):
        assert next(attempts) < 10, "it repeats itself without waiting"
        if not swarm.current(move).has_ended:
            await update(lambda view: steps.plan_cancellation(view, move, swarm.now_ns))
        return await update(plan)

    monkeypatch.setattr(store, "update", update_after_cancelling)
    asyncio.run(driver.run())
    assert [task.node_id for task in swarm.wanted("s-db")] == ["n1"]
    requests_of_nodes.assert_not_called()


@pytest.mark.parametrize(("target_id", "phase"), [("n1", Phase.DONE), ("n2", Phase.FAILED)])
def test_a_late_report_fails_only_a_restore_that_has_replaced_nothing(target_id, phase, monkeypatch, requests_of_nodes):
    monkeypatch.setattr(move_driver, "LISTING_SECONDS", 0)
    swarm = DataSwarm(spec_of())
    swarm.stop(move := swarm.begin("n2"))
    move = swarm.put(move, phase=Phase.FINISHING, target_id=target_id, snapshots={"data": "1"}, repository="backups")
    swarm.list_volumes("n1", remove=["data"])
    asyncio.run(driver_of(swarm, move)[1].run())
    requests_of_nodes.assert_called_once()
    assert swarm.current(move).phase == phase


def test_a_cancellation_is_not_lost_when_the_next_phase_begins_just_then(monkeypatch):
    swarm = DataSwarm(spec_of())
    move = swarm.put(swarm.begin("n2"), phase=Phase.CHECKING)
    store, _ = driver_of(swarm, move)
    write = store._write_planned

    async def write_after_the_driver(planned, actor):
        monkeypatch.setattr(store, "_write_planned", write)
        await write([MOVES.put(store.view, move.id, replace(move, phase=Phase.COPYING))], "")
        return await write(planned, actor)

    monkeypatch.setattr(store, "_write_planned", write_after_the_driver)
    asyncio.run(cancel_move(DataWork(store, store.clock, Ids(), None), move.volumes[0]))
    assert swarm.current(move).is_cancelled
