from __future__ import annotations

import asyncio

import msgspec
import pytest

from shoal.errors import Conflict, InvalidArgument, NameConflict, NotFound, OutOfSequence
from shoal.lib.clock import ManualClock
from shoal.model.actions import (
    Create,
    PatchNode,
    PatchService,
    PatchTask,
    Remove,
    Replace,
    SwitchTraffic,
)
from shoal.model.base import replace
from shoal.model.objects import (
    Endpoint,
    NetworkAttachment,
    Node,
    NodeStatus,
    Revision,
    Scaling,
    Service,
    Task,
    TaskStatus,
    UpdateStatus,
    VirtualIP,
)
from shoal.model.specs import EndpointSpec, PortConfig, ServiceSpec
from shoal.model.states import NodeState, TaskState, UpdateState
from shoal.store import entry_parts
from shoal.store.apply import Change
from shoal.store.feed import CHANGES_BETWEEN_TRIMS, WAKE_UPS_AT_ONCE, ChangeBatch, Feed, with_label
from shoal.store.store import Store
from shoal.store.tables import Tables
from shoal.store.view import View
from tests.doubles.consensus import make_store
from tests.sim.virtual_loop import VirtualLoop


def service(id_: str, name: str, *ports: int, mode: str = "ingress") -> Service:
    endpoint = EndpointSpec(ports=tuple(PortConfig(target_port=80, published_port=p, publish_mode=mode) for p in ports))
    return Service(id=id_, spec=ServiceSpec(name=name, endpoint_spec=endpoint), spec_version=1)


def run(store: Store, *actions: object) -> int:
    return asyncio.run(store.update(lambda _view: actions))  # type: ignore[arg-type,return-value]


def test_create_sets_version_and_times() -> None:
    clock = ManualClock(now_ns=5)
    store = make_store(clock)
    index = run(store, Create(object=service("s1", "web")))
    found = store.view.get(Service, "s1")
    assert found is not None
    assert (found.meta.version, found.meta.created_at_ns, found.meta.updated_at_ns) == (index, 5, 5)
    clock.advance(1)
    run(store, Replace(object=found, expected_version=index))
    again = store.view.get(Service, "s1")
    assert again is not None
    assert again.meta.created_at_ns == 5
    assert again.meta.updated_at_ns == 1_000_000_005


def test_names_are_unique_ignoring_case_and_a_failed_entry_changes_nothing() -> None:
    store = make_store()
    run(store, Create(object=service("s1", "web")))
    with pytest.raises(NameConflict, match="service WEB already exists"):
        run(store, Create(object=service("s2", "other")), Create(object=service("s3", "WEB")))
    assert store.view.get(Service, "s2") is None
    assert store.view.by_name(Service, "other") is None
    assert store.view.revisions_of("s2") == ()


def test_stale_version_is_refused() -> None:
    store = make_store()
    index = run(store, Create(object=service("s1", "web")))
    with pytest.raises(OutOfSequence, match="update out of sequence"):
        run(store, Replace(object=service("s1", "web"), expected_version=index + 1))


def test_removing_an_object_twice_fails_if_it_must_exist() -> None:
    store = make_store()
    run(store, Create(object=service("s1", "web")))
    run(store, Remove(kind="service", id="s1", must_exist=True))
    with pytest.raises(NotFound, match="service s1 not found"):
        run(store, Remove(kind="service", id="s1", must_exist=True))
    run(store, Remove(kind="service", id="s1"))


def test_a_plan_that_fails_is_repeated_with_current_state() -> None:
    """A leader that was deposed without noticing would otherwise refuse because of outdated state."""
    store = make_store()

    async def late_news() -> int:
        store.apply(1, store.encode([Create(object=service("s1", "web"))]))
        return 1

    def plan(view: View) -> list[Remove]:
        if view.by_name(Service, "web") is None:
            raise NotFound("service web not found")
        return [Remove(kind="service", id="s1")]

    store.consensus.read_barrier = late_news  # type: ignore[method-assign]
    asyncio.run(store.update(plan))
    assert store.view.get(Service, "s1") is None


def test_published_ports_belong_to_one_service() -> None:
    store = make_store()
    run(store, Create(object=service("s1", "web", 80)))
    text = r"port '80' is already in use by service 'web' \(s1\) as an ingress port"
    with pytest.raises(InvalidArgument, match=text):
        run(store, Create(object=service("s2", "api", 80)))
    with pytest.raises(InvalidArgument, match=text):
        run(store, Create(object=service("s2", "api", 80, mode="host")))
    run(
        store,
        Create(object=service("s3", "dns", 53, mode="host")),
        Create(object=service("s4", "dns2", 53, mode="host")),
    )
    assert store.view.port_user("tcp", 80) is not None
    run(store, Remove(kind="service", id="s1"))
    assert store.view.port_user("tcp", 80) is None


def test_tasks_only_move_forward() -> None:
    store = make_store()
    run(store, Create(object=service("s1", "web")), Create(object=Task(id="t1", service_id="s1", spec_version=1)))
    run(store, PatchTask(id="t1", status=TaskStatus(state=TaskState.RUNNING), node_id="n1"))
    run(store, PatchTask(id="t1", status=TaskStatus(state=TaskState.PREPARING), node_id="n2"))
    run(store, PatchTask(id="t1", desired_state=TaskState.SHUTDOWN))
    index = run(store, PatchTask(id="t1", desired_state=TaskState.RUNNING), PatchTask(id="gone"))
    task = store.view.get(Task, "t1")
    assert task is not None
    assert (task.status.state, task.node_id, task.desired_state) == (TaskState.RUNNING, "n1", TaskState.SHUTDOWN)
    assert task.meta.version < index, "a patch without changes writes nothing"
    assert [t.id for t in store.view.tasks_of_node("n1")] == ["t1"]


def test_unassigned_tasks_are_found_by_their_state() -> None:
    store = make_store()
    run(store, *(Create(object=Task(id=id_, service_id="s1", spec_version=1)) for id_ in ("t1", "t2", "t3")))
    run(store, PatchTask(id="t2", status=TaskStatus(state=TaskState.PENDING)))
    run(store, PatchTask(id="t3", status=TaskStatus(state=TaskState.ASSIGNED), node_id="n1"))
    assert [task.id for task in store.view.unassigned_tasks(TaskState.NEW)] == ["t1"]
    assert [task.id for task in store.view.unassigned_tasks(TaskState.PENDING)] == ["t2"]
    assert store.view.unassigned_tasks(TaskState.ASSIGNED) == ()


def test_addresses_are_unique_and_released_when_a_task_ends() -> None:
    store = make_store()
    attachment = (NetworkAttachment(network_id="net", addresses=("10.0.0.5/24",)),)
    run(store, Create(object=service("s1", "web")))
    run(
        store,
        PatchService(
            id="s1",
            spec_version=1,
            endpoint=Endpoint(virtual_ips=(VirtualIP(network_id="net", address="10.0.0.2/24"),)),
        ),
    )
    for id_ in ("t1", "t2"):
        run(store, Create(object=Task(id=id_, service_id="s1", spec_version=1)))
    run(store, PatchTask(id="t1", attachments=attachment))
    assert store.view.addresses_in_use("net") == {"10.0.0.2", "10.0.0.5"}
    with pytest.raises(Conflict, match=r"address 10\.0\.0\.5 of network net is in use by t1"):
        run(store, PatchTask(id="t2", attachments=attachment))
    with pytest.raises(Conflict, match="in use by s1"):
        run(store, PatchTask(id="t2", attachments=(NetworkAttachment(network_id="net", addresses=("10.0.0.2/24",)),)))
    run(store, PatchTask(id="t1", status=TaskStatus(state=TaskState.FAILED)))
    run(store, PatchTask(id="t2", attachments=attachment))
    # writing to the ended task doesn't claim its address again
    run(store, PatchTask(id="t1", desired_state=TaskState.REMOVE))
    assert store.view.get(Task, "t1").desired_state == TaskState.REMOVE  # type: ignore[union-attr]


def test_revisions_are_kept_while_used_or_recent() -> None:
    store = make_store()
    run(store, Create(object=service("s1", "web")), Create(object=Task(id="t1", service_id="s1", spec_version=1)))
    for version in range(2, 15):
        run(store, Replace(object=replace(service("s1", "web"), spec_version=version)))
    assert [r.spec_version for r in store.view.revisions_of("s1")] == [1, *range(5, 15)]
    run(store, Remove(kind="task", id="t1"))
    assert [r.spec_version for r in store.view.revisions_of("s1")] == list(range(5, 15))
    run(store, Create(object=Task(id="t2", service_id="s1", spec_version=14)))
    run(store, Remove(kind="service", id="s1"))
    assert [r.spec_version for r in store.view.revisions_of("s1")] == [14]
    run(store, Remove(kind="task", id="t2"))
    assert store.view.count(Revision) == 0


def test_a_patch_for_an_older_spec_is_ignored() -> None:
    store = make_store()
    run(store, Create(object=replace(service("s1", "web"), spec_version=2)))
    run(store, PatchService(id="s1", spec_version=1, endpoint=Endpoint(mode="vip")))
    found = store.view.get(Service, "s1")
    assert found is not None
    assert found.endpoint == Endpoint()


@pytest.mark.parametrize(("spec_version", "is_switched"), [(1, True), (2, False)])
def test_traffic_is_switched_at_one_index_or_not_at_all(spec_version: int, is_switched: bool) -> None:
    store = make_store()
    old, new = (Task(id=id_, service_id="s1", spec_version=1, withheld=id_ == "new") for id_ in ("old", "new"))
    run(store, Create(object=service("s1", "web")), Create(object=old), Create(object=new))
    done = UpdateStatus(state=UpdateState.COMPLETED)
    switch = SwitchTraffic(
        service_id="s1",
        spec_version=spec_version,
        released_task_ids=("new", "gone"),
        stopped_task_ids=("old", "gone"),
        update_status=done,
    )
    run(store, switch)
    found = {task.id: task for task in store.view.find(Task)}
    assert (found["old"].is_wanted, found["new"].withheld) == (not is_switched, not is_switched)
    after = store.view.get(Service, "s1")
    assert after is not None
    assert after.update_status == (done if is_switched else None)
    if is_switched:
        assert found["old"].meta.version == found["new"].meta.version == after.meta.version


def test_a_snapshot_restores_the_state_at_its_start() -> None:
    store = make_store()
    run(store, Create(object=service("s1", "web", 80)), Create(object=Node(id="n1")))
    run(store, PatchNode(id="n1", status=NodeStatus(state=NodeState.READY)))
    chunks = store.snapshot()
    first = next(chunks)
    run(store, Create(object=service("s2", "later")))
    snapshot = [first, *chunks]
    other = make_store()
    follower = other.follow()
    other.restore(snapshot)
    assert other.view.by_name(Service, "web") == store.view.by_name(Service, "web")
    assert other.view.by_name(Service, "later") is None
    assert other.view.port_user("tcp", 80) is not None
    assert other.view.events()[-1].attributes == {"name": "", "state.new": "ready", "state.old": "unknown"}
    assert follower.take().gap
    found = other.view.get(Service, "s1")
    revision = other.view.revision("s1", 1)
    assert found is not None
    assert revision is not None
    assert found.spec is revision.spec


def test_batch_splits_changes_that_exceed_one_entry() -> None:
    store = make_store()
    actions = [Create(object=Task(id=f"t{n}", service_id="s", spec_version=1)) for n in range(2500)]
    asyncio.run(store.batch(lambda _view: actions))
    assert store.view.count(Task) == 2500
    assert store.consensus.applied_index >= 3


def test_a_follower_sees_each_change_once_and_a_gap_when_it_is_too_slow() -> None:
    async def scenario() -> None:
        store = make_store()
        follower = store.follow("service")
        await store.update(lambda _view: [Create(object=service("s1", "web")), Create(object=Node(id="n1"))])
        batch = await follower.wait()
        assert [(c.id, c.old) for c in batch.changes] == [("s1", None)]
        assert not follower.take().changes
        for number in range(20_001):
            store._feed.publish(_change(number))
        assert follower.take().gap

    asyncio.run(scenario())


def _change(number: int):  # type: ignore[no-untyped-def]
    return [Change(kind="service", id=str(number), old=None, new=None)]


def test_the_feed_keeps_only_what_a_follower_can_still_read() -> None:
    feed = Feed(changes_kept=4 * CHANGES_BETWEEN_TRIMS)
    quick, slow, abandoned = feed.follow(), feed.follow(), feed.follow()

    def publish(count: int, *readers) -> None:
        for number in range(count):
            feed.publish(_change(number))
            assert all(len(reader.take().changes) == 1 for reader in readers)

    publish(3 * CHANGES_BETWEEN_TRIMS, quick)
    assert len(slow.take().changes) == 3 * CHANGES_BETWEEN_TRIMS
    publish(3 * CHANGES_BETWEEN_TRIMS, quick, slow)
    assert len(feed._ring) <= CHANGES_BETWEEN_TRIMS
    assert abandoned.take().gap


def test_a_waiting_follower_does_not_fall_behind_because_of_other_changes() -> None:
    async def main() -> None:
        feed = Feed(changes_kept=5)
        waiting = asyncio.create_task(feed.follow("task").wait())
        await asyncio.sleep(0)
        for number in range(20):
            feed.publish([Change(kind="node", id=str(number), old=None, new=None)])
        wanted = Change(kind="task", id="t", old=None, new=None)
        feed.publish([wanted])
        assert await waiting == ChangeBatch(changes=(wanted,))

    asyncio.run(main())


def test_a_follower_of_a_label_sleeps_until_a_service_gets_or_loses_it() -> None:
    async def main() -> None:
        without = Service(id="s", spec=ServiceSpec(), spec_version=1)
        labelled = replace(without, spec=ServiceSpec(labels={"mine": ""}))
        feed = Feed(changes_kept=5)
        follower = feed.follow("service", only=with_label("mine"))
        other = Change(kind="service", id="s", old=without, new=without)
        for old, new in ((None, labelled), (without, labelled), (labelled, without), (labelled, None)):
            waiting = asyncio.create_task(follower.wait())
            await asyncio.sleep(0)
            for _ in range(20):
                feed.publish([other])
            wanted = Change(kind="service", id="s", old=old, new=new)
            feed.publish([other, wanted])
            assert await waiting == ChangeBatch(changes=(wanted,))

    asyncio.run(main())


def test_waiting_followers_return_after_their_timeout() -> None:
    async def scenario() -> None:
        follower = make_store().follow("task")
        assert (await follower.wait(timeout_seconds=0.01)).changes == ()

    asyncio.run(scenario())


def test_everything_lists_all_tables() -> None:
    tables = Tables()
    tables.nodes.put(Node(id="n1"))
    assert [value.id for value in tables.everything()] == ["n1"]


def test_a_spec_version_identifies_one_spec() -> None:
    store = make_store()
    run(store, Create(object=service("s1", "web")))
    with pytest.raises(Conflict, match="another spec needs another spec version than 1"):
        run(store, Replace(object=service("s1", "web", 80)))
    found = store.view.get(Service, "s1")
    assert found is not None
    assert found.spec.endpoint_spec == EndpointSpec()


def test_a_steady_stream_of_changes_wakes_a_follower_less_often_and_loses_none() -> None:
    async def main() -> None:
        feed, batches = Feed(), []
        follower = feed.follow()
        for number in range(1000):
            asyncio.get_running_loop().call_later(number / 1000, feed.publish, _change(number))
        while sum(batches) < 1000:
            batches.append(len((await follower.wait()).changes))
        assert batches[:WAKE_UPS_AT_ONCE] == [1] * WAKE_UPS_AT_ONCE
        assert sum(batches) == 1000
        assert len(batches) < 100

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(main())


def test_an_entry_that_no_manager_could_read_is_never_proposed() -> None:
    store = make_store()
    with pytest.raises(msgspec.ValidationError):
        run(store, Create(object=replace(service("s1", "web"), spec_version="1")))
    assert store.consensus.applied_index == 0
    # as Shoal 0.6 has logged it
    run(store, Create(object=replace(service("s1", "web"), scaling=Scaling(replicas=True))))
    assert store.view.service("s1").scaling.replicas == 1


def test_a_change_in_parts_applies_whole_or_leaves_nothing() -> None:
    def large(number: int) -> Service:
        return replace(service(f"id{number}", "s"), spec=ServiceSpec(name=f"s{number}", labels={"a": "x" * 400_000}))

    async def check() -> None:
        store = make_store()
        creations = [Create(object=large(number)) for number in range(5)]
        with pytest.raises(NameConflict):
            await store.update(lambda _: [*creations, Create(object=service("other", "s0"))])
        assert not store.view.all(Service)
        await store.update(lambda _: [Create(object=service("small", "small"))])
        assert not store.view.records(entry_parts.TOPIC)
        await store.update(lambda _: creations)
        assert (store.view.count(Service), store.view.records(entry_parts.TOPIC)) == (6, ())

    asyncio.run(check())
