"""The leader gets over refused writes and changes that a loop has overlooked. Time is virtual."""

from __future__ import annotations

import asyncio

import pytest

from shoal.core.services.defaults import TASK_HISTORY_LIMIT
from shoal.errors import NotLeader, Unavailable
from shoal.lib.clock import ManualClock
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.leader import Leader
from shoal.manager.loops.reconcilers import reaper
from shoal.manager.reconciler import Reconciler
from shoal.model.actions import Create, PatchNode
from shoal.model.base import replace
from shoal.model.containers.spec import ContainerSpec
from shoal.model.objects import ManagerStatus, Node, NodeStatus, Service, Task, TaskStatus
from shoal.model.specs import NodeSpec, Placement, ServiceSpec, TaskSpec
from shoal.model.states import NodeState, TaskState
from tests.doubles.consensus import make_store, slow_down
from tests.doubles.swarm import service_spec
from tests.sim.virtual_loop import VirtualLoop
from tests.unit.manager.test_loop import node_plan

READY = NodeStatus(state=NodeState.READY)


def run(main) -> None:
    loop = VirtualLoop()
    try:
        loop.run_until_complete(main())
    finally:
        loop.close()


async def until(store, condition, seconds=600) -> None:
    follower = store.follow()
    async with asyncio.timeout(seconds):
        while not condition():
            await follower.wait()


@pytest.mark.parametrize("refusal", [NotLeader("transferring"), Unavailable("the disk is full")])
def test_a_dead_node_is_marked_down_although_writes_are_refused(refusal) -> None:
    async def main() -> None:
        store = make_store()
        await store.update(lambda _view: [Create(object=Node(id="n", status=READY))])
        consensus, leader = slow_down(store), Leader(store, ManualClock(), Ids())
        consensus.refusals = [refusal] * 3
        leader.start()
        await until(store, lambda: store.view.get(Node, "n").status.state == NodeState.UNKNOWN)
        consensus.refusals = [refusal] * 3
        await until(store, lambda: store.view.get(Node, "n").status.state == NodeState.DOWN, seconds=30)
        assert not consensus.refusals
        await leader.stop()

    run(main)


def test_loops_go_on_after_a_transfer_of_leadership_was_given_up() -> None:
    async def main() -> None:
        store = make_store()
        await store.update(lambda _view: [Create(object=Service(id="s", spec=service_spec(), spec_version=1))])
        slow_down(store).refusals = [NotLeader("transferring")] * 10
        leader = Leader(store, ManualClock(), Ids())
        leader.start()
        await until(store, lambda: bool(store.view.unassigned_tasks(TaskState.PENDING)), seconds=30)
        await leader.stop()

    run(main)


def test_a_loop_finds_what_no_change_has_told_it() -> None:
    async def main() -> None:
        store, keys = make_store(), []
        loop = Reconciler("test", store, ManualClock(), ("service",), lambda *_: (), lambda _: keys, node_plan(set()))
        running = asyncio.create_task(loop.run())
        await asyncio.sleep(0)
        keys += [f"n{number}" for number in range(5)]
        await until(store, lambda: store.view.count(Node) == len(keys))
        await cancel_and_wait(running)

    run(main)


def test_a_promoted_node_loses_the_tasks_that_need_a_worker() -> None:
    async def main() -> None:
        store = make_store()
        placement = Placement(constraints=("node.role==worker",))
        spec = ServiceSpec(name="s", task_template=TaskSpec(container_spec=ContainerSpec(), placement=placement))
        leader = Leader(store, ManualClock(), Ids())
        leader.start()
        node = Node(id="n", spec=NodeSpec(availability="active"), status=READY)
        await asyncio.sleep(0)
        await store.update(
            lambda _view: [Create(object=node), Create(object=Service(id="s", spec=spec, spec_version=1))]
        )
        await until(store, lambda: bool(store.view.tasks_of_node("n")), seconds=1)
        (task,) = store.view.tasks_of_node("n")
        await asyncio.wait({asyncio.get_running_loop().create_future()}, timeout=1)
        await store.update(lambda _view: [PatchNode(id="n", manager_status=ManagerStatus(raft_id=1, address="a"))])
        await until(store, lambda: not store.view.get(Task, task.id).is_wanted, seconds=1)
        await leader.stop()

    run(main)


def test_a_new_task_pushes_an_old_one_out_of_the_history() -> None:
    async def main() -> None:
        store, ended = make_store(), TaskStatus(state=TaskState.SHUTDOWN)
        new = Task(id="new", service_id="s", spec_version=1, slot=1)
        old = [replace(new, id=f"t{n}", desired_state=ended.state, status=ended) for n in range(TASK_HISTORY_LIMIT)]
        service = Service(id="s", spec=service_spec(), spec_version=1)
        await store.update(lambda _view: [Create(object=each) for each in (service, *old)])
        running = asyncio.create_task(reaper(store, ManualClock()).run())
        await asyncio.sleep(0)
        await store.update(lambda _view: [Create(object=new)])
        await until(store, lambda: store.view.get(Task, "t0") is None, seconds=1)
        await cancel_and_wait(running)

    run(main)


def test_a_key_whose_plan_crashes_stops_no_other_and_is_tried_again() -> None:
    async def main() -> None:
        store, broken = make_store(), {"b"}

        def plan(view, keys, now_ns):
            if broken & set(keys):
                raise KeyError("b")
            return node_plan(set())(view, keys, now_ns)

        loop = Reconciler("test", store, ManualClock(), ("service",), lambda *_: (), lambda _: "abc", plan)
        running = asyncio.create_task(loop.run())
        await until(store, lambda: store.view.count(Node) == 2, seconds=1)
        broken.clear()
        await until(store, lambda: store.view.count(Node) == 3)
        await cancel_and_wait(running)

    run(main)
