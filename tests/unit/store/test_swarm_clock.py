"""The swarm's time never goes back and never stops, whatever the machines' clocks do."""

from shoal.lib.clock import ManualClock
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Create
from shoal.model.objects import Node
from shoal.store.swarm_clock import SwarmClock
from tests.doubles.consensus import make_store

HOUR_NS = 3600 * SECOND_NS


class SetClock(ManualClock):
    """A clock whose wall-clock time can be changed while it is running."""

    offset_ns = 0

    def now_ns(self):
        return super().now_ns() + self.offset_ns


def test_time_runs_at_half_speed_after_a_clock_was_set_back():
    machine = SetClock()
    clock = SwarmClock(machine)
    first = clock.now_ns()
    machine.offset_ns = -HOUR_NS
    assert clock.now_ns() == first
    machine.advance(60)
    assert clock.now_ns() == first + 30 * SECOND_NS
    machine.advance(3 * 3600)
    assert clock.now_ns() == machine.now_ns()
    machine.offset_ns = HOUR_NS
    assert clock.now_ns() == machine.now_ns()


def test_a_new_leader_continues_from_the_last_written_time():
    ahead, behind = make_store(ManualClock()), ManualClock()
    behind.advance(-600)
    clock = SwarmClock(behind)
    clock.see(ahead.clock.now_ns())
    assert clock.now_ns() == ahead.clock.now_ns()
    behind.advance(10)
    assert clock.now_ns() == ahead.clock.now_ns() + 5 * SECOND_NS


def test_a_snapshot_restores_its_time():
    import asyncio

    machine = ManualClock()
    store = make_store(machine)
    asyncio.run(store.update(lambda _view: [Create(object=Node(id="n"))]))
    behind = ManualClock()
    behind.advance(-3600)
    restored = make_store(behind)
    restored.restore(store.snapshot())
    assert restored.clock.now_ns() == machine.now_ns()


def test_deadlines_need_a_single_wait():
    machine = SetClock()
    clock = SwarmClock(machine)
    due_ns = clock.now_ns() + 10 * SECOND_NS
    assert clock.seconds_until(due_ns) == 10
    machine.offset_ns = -HOUR_NS
    assert clock.seconds_until(due_ns) == 20
    machine.advance(20)
    assert clock.now_ns() == due_ns
    # the machine's clock reaches the time first
    machine.offset_ns = -5 * SECOND_NS
    assert clock.seconds_until(due_ns + 100 * SECOND_NS) == 95
