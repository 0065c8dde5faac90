"""What many nodes do at the same moment shares writes, or needs none."""

from __future__ import annotations

import asyncio
import time

import pytest

from shoal import __version__
from shoal.ca.root import create_root, make_request
from shoal.ca.tokens import make_join_token
from shoal.lib.clock import SystemClock
from shoal.lib.ids import Ids
from shoal.manager.group.certificates import CertificateAuthority
from shoal.manager.group.root_change import Signer
from shoal.manager.leader import Leader
from shoal.manager.sessions.dispatcher import Dispatcher
from shoal.model.actions import Create
from shoal.model.messages import NetworkUpdate, OpenSession, SessionOpened
from shoal.model.node_port import CertificateCall, Identity, JoinTokens
from shoal.model.objects import Cluster, Node, NodeDescription, NodeStatus
from shoal.model.specs import NodeSpec
from shoal.model.states import NodeState, Role, TaskState
from shoal.rpc.link import LinkClosed, make_pair
from shoal.store.store import MAX_ACTIONS_PER_ENTRY
from tests.doubles.cluster import FakeCluster, FakeNode, running_cluster
from tests.doubles.consensus import make_store, slow_down
from tests.sim.virtual_loop import VirtualLoop
from tests.unit.manager.test_life_of_a_service import spec


async def connect(dispatcher, node_id):
    ours, theirs = make_pair()
    await ours.send(OpenSession(node_id=node_id, description=NodeDescription(shoal_version=__version__)))
    await dispatcher.serve(theirs, Identity(node_id=node_id, role=Role.WORKER, cluster_id="c"), "127.0.0.1")


def test_joins_that_overlap_get_numbers_of_their_own_even_if_a_caller_leaves():
    async def check():
        store, root = make_store(SystemClock()), create_root(time.time_ns())
        worker, manager = (make_join_token(root, Ids()) for _ in range(2))
        cluster = Cluster(id="c", root_ca=root, join_tokens=JoinTokens(worker=worker, manager=manager))
        await store.update(lambda _view: [Create(object=cluster)])
        slow_down(store)
        authority = CertificateAuthority(store, Signer(SystemClock(), None), Ids())
        call = CertificateCall(request=make_request().request, token=worker)
        leaving = asyncio.ensure_future(authority.admit(call))
        await asyncio.sleep(0)
        leaving.cancel()
        await asyncio.wait({leaving})
        await asyncio.gather(*(authority.admit(call) for _ in range(20)))
        assert sorted(node.number for node in store.view.find(Node)) == list(range(1, 22))

    asyncio.run(check())


def test_a_new_session_writes_no_status_that_the_store_has(tmp_path):
    async def check():
        async with running_cluster(tmp_path, 1) as cluster:
            service_id = await cluster.create(spec("web", 3))
            await cluster.until(lambda: len(cluster.tasks(service_id, TaskState.RUNNING)) == 3, "all run")
            (node,) = cluster.nodes
            acknowledge, acknowledged = node.worker.acknowledge, []
            encode, written = cluster.store.encode, []
            before = node.agent.session_id
            node.worker.acknowledge = lambda number: (acknowledged.append(node.agent.session_id), acknowledge(number))
            cluster.store.encode = lambda actions, actor: (written.extend(actions), encode(actions, actor))[1]
            node.agent.reconnect("a test")
            await cluster.until(lambda: bool(set(acknowledged) - {before}), "the report is acknowledged")
            assert [type(action).__name__ for action in written] == ["PatchNode"]

    asyncio.run(check())


def test_a_new_leader_declares_no_node_down_while_others_still_arrive():
    async def check():
        store, loop = make_store(), asyncio.get_running_loop()
        ready = NodeStatus(state=NodeState.READY)
        nodes = [Node(id=f"n{number}", spec=NodeSpec(), number=number, status=ready) for number in range(1, 21)]
        await store.update(lambda _view: [Create(object=node) for node in nodes])
        dispatcher, follower, sessions = Dispatcher(store, Ids()), store.follow("node"), []

        # one after another, for four times the usual 15 seconds; the first never comes
        for node in nodes[1:]:
            loop.call_later(
                3 * node.number - 3, lambda id_=node.id: sessions.append(loop.create_task(connect(dispatcher, id_)))
            )
        await dispatcher.expect_nodes()
        arrived = set()
        while store.view.node("n1").status.state != NodeState.DOWN:
            for change in (await follower.wait()).changes:
                if change.new.status.state == NodeState.READY:
                    arrived.add(change.id)
                assert change.new.status.state != NodeState.DOWN or change.id in {*arrived, "n1"}
        assert len(arrived) == len(nodes) - 1
        await dispatcher.stop()

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(check())


def test_a_node_that_connects_while_a_new_leader_marks_all_as_unknown_stays_ready():
    async def check():
        store, ready = make_store(), NodeStatus(state=NodeState.READY)
        numbers = range(1, 3 * MAX_ACTIONS_PER_ENTRY)
        nodes = [Node(id=f"n{number}", spec=NodeSpec(), number=number, status=ready) for number in numbers]
        await store.batch(lambda _view: [Create(object=node) for node in nodes])
        slow_down(store)
        dispatcher, early = Dispatcher(store, Ids()), {node.id for node in nodes[::100]}
        sessions = [asyncio.create_task(connect(dispatcher, node_id)) for node_id in early]
        await dispatcher.expect_nodes()
        assert not any(each.done() for each in sessions)
        assert {node.id for node in store.view.nodes() if node.status.state == NodeState.READY} == early
        await dispatcher.stop()

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(check())


def test_a_node_closes_the_link_to_a_manager_that_opens_no_session_in_time(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.agent.agent.MIN_OPENING_SECONDS", 0.01)
    monkeypatch.setattr("shoal.agent.agent.REGISTRATION_SECONDS", 0.01)

    async def check():
        cluster, links = FakeCluster(tmp_path, SystemClock()), asyncio.Queue()
        cluster.serve = lambda link, _node_id: links.put_nowait(link)
        node = FakeNode(cluster, 1)
        node.start()
        try:
            abandoned = await links.get()
            await links.get()
            # otherwise the manager would count it as ready, and send tasks that nobody reads
            with pytest.raises(LinkClosed):
                await abandoned.send(SessionOpened(session_id="late", heartbeat_period_seconds=5))
        finally:
            await node.stop()

    asyncio.run(check())


@pytest.mark.parametrize("has_changed", [False, True])
def test_a_new_leader_sends_the_addresses_of_nodes_only_if_they_have_changed(tmp_path, has_changed):
    async def check():
        async with running_cluster(tmp_path, 3) as cluster:
            node, serve, sent = cluster.nodes[0], cluster.serve, []

            def knows(count):
                return node.network.data_path is not None and len(node.network.data_path.peers) == count

            def serve_and_record(link, node_id):
                if node_id == node.id:
                    link.send = lambda message, send=link.send: (sent.append(message), send(message))[1]
                serve(link, node_id)

            await cluster.until(lambda: knows(3), "it knows all nodes")
            cluster.serve = lambda link, _node_id: link.close()
            await cluster.leader.stop()
            if has_changed:
                joined = Node(id="new", spec=NodeSpec(), number=4, status=NodeStatus(address="10.0.0.4"))
                await cluster.store.update(lambda _view: [Create(object=joined)])
            # the kernel gets all of them in any case, since the last session may have failed to apply them
            node.network.data_path = None
            cluster.leader, cluster.serve = Leader(cluster.store, cluster.clock, cluster.ids), serve_and_record
            cluster.leader.start()
            await cluster.until(lambda: knows(3 + has_changed), "it has the addresses again")
            assert any(each.change.data_path for each in sent if isinstance(each, NetworkUpdate)) == has_changed

    asyncio.run(check())
