"""A node's staging_area of copies, its gates, the keeper's deadlines, and the progress bar."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path
from types import SimpleNamespace

import pytest

from shoal.agent.gates import StartGates
from shoal.agent.volumes.staging import StagedCopies
from shoal.cli.volumes.progress import bar
from shoal.engine.keeper import deadlines
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.volumes.local_volumes import LocalVolumes
from shoal.errors import Conflict
from shoal.lib.clock import ManualClock
from shoal.lib.ids import Ids
from tests.doubles.fake_engine import FakeEngine
from tests.doubles.swarm import SECOND
from tests.unit.event_loop import on_uvloop


def test_old_copies_stay_for_a_day_and_unfinished_ones_until_a_restart(tmp_path: Path) -> None:
    clock = ManualClock()
    volumes, places = LocalVolumes(tmp_path, clock), StagedCopies(tmp_path / ".copies", PoolPlaces(tmp_path), clock)
    volumes.create("data", {}, {})
    (volumes.path("data") / "file").write_text("old")
    copy = places.of_move("m") / "data"
    (copy / "_data").mkdir(parents=True)
    (copy / "_data" / "file").write_text("new")
    with pytest.raises(Conflict, match="has been created on this node meanwhile"):
        volumes.replace_with(copy, None)
    volumes.replace_with(copy, old := places.staging_area.place_for_old("data", clock.now_ns()))

    clock.advance(24 * 3600 - 1)
    asyncio.run(places.sweep())
    assert places.staging_area.unfinished()
    restarted = LocalVolumes(tmp_path, clock)
    restarted.start_up()
    asyncio.run(StagedCopies(tmp_path / ".copies", PoolPlaces(tmp_path), clock).sweep())
    assert not places.staging_area.unfinished()
    assert [each.name for each in restarted.list()] == ["data"]
    assert [(each / "file").read_text() for each in (restarted.path("data"), old / "_data")] == ["new", "old"]

    clock.advance(1)
    asyncio.run(places.sweep())
    assert not old.parent.exists()


def test_a_backup_holds_tasks_back_and_waits_for_those_that_have_passed() -> None:
    async def run() -> None:
        clock = ManualClock()
        gates = StartGates(FakeEngine(clock, Ids()), clock)
        holding = gates.holding(["data"])
        with gates.passing(["data"]):
            entering = asyncio.ensure_future(holding.__aenter__())
            await asyncio.sleep(0)
            assert not entering.done()
            assert gates.obstacle("t", ["data"], 0) == "waits for a backup of volume data"
            assert not gates.obstacle("t", ["other"], 0)
        await entering
        await holding.__aexit__(None, None, None)
        assert not gates.obstacle("t", ["data"], 0)

    asyncio.run(run())


def test_a_lease_that_was_long_on_its_way_starts_nothing() -> None:
    clock = ManualClock()
    gates = StartGates(FakeEngine(clock, Ids()), clock)
    asyncio.run(gates.grant({"late": 10 * SECOND}, clock.boot_seconds() - 10))
    assert gates.has_run_out("late")
    assert "waits for its lease" in gates.obstacle("late", (), 10 * SECOND)
    asyncio.run(gates.grant({"fresh": 10 * SECOND}, clock.boot_seconds()))
    assert not gates.obstacle("fresh", (), 10 * SECOND)


def test_the_next_keeper_enforces_the_deadlines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock, signals, freezer = ManualClock(0), list[int](), tmp_path / "freezer"
    monkeypatch.setattr(deadlines, "_now", clock.monotonic)
    (tmp_path / "c").mkdir()
    freezer.write_text("1")
    first = deadlines.Deadlines(str(tmp_path / "saved"), str(tmp_path))
    assert first.enforce({}, 5.0) == 5.0
    for message in ({"kill_at": 20.0}, {"kill_at": 5.0}, {"thaw": {"at": 10.0, "file": str(freezer), "text": "0"}}):
        first.set({"id": "c", **message}, client=3)
    second = deadlines.Deadlines(str(tmp_path / "saved"), str(tmp_path))
    containers = {"c": SimpleNamespace(id="c", is_running=True, send_signal=signals.append)}
    seen = []
    for _ in range(3):
        assert second.enforce(containers, 5.0) <= deadlines.MAX_WAIT_SECONDS
        seen.append((freezer.read_text(), list(signals)))
        clock.advance(10)
    assert seen == [("1", []), ("0", []), ("0", [signal.SIGKILL])]


def test_the_next_keeper_ends_a_brief_pause_at_once(tmp_path: Path) -> None:
    (freezer := tmp_path / "freezer").write_text("1")
    thaw = {"at": float(1 << 40), "file": str(freezer), "text": "0", "is_brief": True}
    deadlines.Deadlines(str(tmp_path / "saved"), str(tmp_path)).set({"id": "c/brief", "thaw": thaw}, client=3)
    assert freezer.read_text() == "1"
    deadlines.Deadlines(str(tmp_path / "saved"), str(tmp_path))
    assert freezer.read_text() == "0"


def test_the_progress_bar() -> None:
    assert bar(500, 1000) == f"[{'=' * 15}>{' ' * 14}] 500B/1kB"
    assert bar(1100, 1000) == f"[{'=' * 30}] 1kB/1kB"
    assert [bar(0, 0), bar(2000, 0)] == ["", "2kB"]


@on_uvloop
async def test_a_copy_is_given_up_when_others_fill_the_disk(tmp_path, monkeypatch):
    places, free_bytes = StagedCopies(tmp_path / ".copies", PoolPlaces(tmp_path), None), [0, 1 << 30, 1 << 30]
    monkeypatch.setattr(places.staging_area, "writable_bytes", free_bytes.pop)
    with pytest.raises(Conflict, match="the copy was given up"):
        async with places.reserving(1, ""):
            await asyncio.Event().wait()
