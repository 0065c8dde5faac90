"""What many nodes do at the same moment shares writes, or needs none."""

from __future__ import annotations

import asyncio
import time

from shoal.ca.root import create_root, make_request
from shoal.ca.tokens import make_join_token
from shoal.lib.clock import SystemClock
from shoal.lib.ids import Ids
from shoal.manager.members.certificates import CertificateAuthority
from shoal.manager.members.root_change import Signer
from shoal.model.actions import Create
from shoal.model.node_port import CertificateCall
from shoal.model.objects import Cluster, JoinTokens, Node
from shoal.model.states import TaskState
from tests.doubles.cluster import running_cluster
from tests.doubles.consensus import make_store, slow_down
from tests.unit.manager.test_life_of_a_service import spec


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
