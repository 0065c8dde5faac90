"""Which sessions learn of new nodes, and when."""

from __future__ import annotations

import asyncio

from shoal.lib.supervise import cancel_and_wait
from shoal.manager.sessions.session_feed import NODES_NOTIFIED_AT_ONCE, SessionFeed, Subscription
from shoal.model.actions import Create, PatchNode, Remove
from shoal.model.objects import Network, Node, NodeStatus, Service, Task
from shoal.model.specs import NetworkAttachmentConfig, NetworkSpec, ServiceSpec, TaskSpec
from shoal.store.store import Store
from tests.doubles.consensus import make_store

WAIT_SECONDS = 20


async def add_node(store: Store, number: int) -> None:
    node = Node(id=f"n{number}", number=number, status=NodeStatus(address=f"10.0.0.{number}"))
    await store.update(lambda _view: [Create(object=node)])


async def follow(count: int) -> tuple[Store, SessionFeed, dict[str, Subscription]]:
    """Return a feed with a session for each of `count` nodes, which have taken their first state. n1 has a task."""
    store = make_store()
    for number in range(1, count + 1):
        await add_node(store, number)
    service = Service(id="s", spec=ServiceSpec(name="s"), spec_version=1)
    task = Task(id="t", service_id="s", spec_version=1, node_id="n1")
    await store.update(lambda _view: [Create(object=service), Create(object=task)])
    feed = SessionFeed(store)
    subscriptions = {f"n{number}": feed.subscribe(f"n{number}") for number in range(1, count + 1)}
    feed.network()
    for subscription in subscriptions.values():
        subscription.take()
    return store, feed, subscriptions


async def next_with_peers(subscription: Subscription) -> None:
    while not subscription.take().peers:
        await subscription.wait()


def test_all_nodes_of_a_small_swarm_learn_of_a_new_one_at_once() -> None:
    async def main() -> None:
        store, feed, subscriptions = await follow(NODES_NOTIFIED_AT_ONCE)
        running = asyncio.create_task(feed.run())
        await add_node(store, 200)
        async with asyncio.timeout(WAIT_SECONDS):
            await next_with_peers(subscriptions["n1"])
        assert all(each.take().peers for id_, each in subscriptions.items() if id_ != "n1")
        await cancel_and_wait(running)

    asyncio.run(main())


def test_nodes_without_tasks_of_a_large_swarm_learn_of_new_ones_later() -> None:
    async def main() -> None:
        store, feed, subscriptions = await follow(NODES_NOTIFIED_AT_ONCE + 5)
        assert feed.is_idle("n2")
        assert not feed.is_idle("n1")
        running = asyncio.create_task(feed.run())
        await add_node(store, 200)
        async with asyncio.timeout(WAIT_SECONDS):
            await next_with_peers(subscriptions["n1"])
            assert not any(each.take().peers for each in subscriptions.values())
            await asyncio.gather(*(next_with_peers(each) for id_, each in subscriptions.items() if id_ != "n1"))
        await cancel_and_wait(running)

    asyncio.run(main())


def test_all_nodes_learn_at_once_that_another_has_moved() -> None:
    async def main() -> None:
        store, feed, subscriptions = await follow(NODES_NOTIFIED_AT_ONCE + 5)
        running = asyncio.create_task(feed.run())
        moved = PatchNode(id="n3", status=NodeStatus(address="10.9.9.9"))
        await store.update(lambda _view: [moved])
        async with asyncio.timeout(WAIT_SECONDS):
            # nodes are told in the order of their sessions, and idle ones that may wait are told last
            await next_with_peers(subscriptions["n2"])
            await next_with_peers(subscriptions[f"n{NODES_NOTIFIED_AT_ONCE + 5}"])
        assert not feed._behind
        await cancel_and_wait(running)

    asyncio.run(main())


def test_a_node_that_gets_its_first_task_learns_of_new_ones_at_once_from_then_on() -> None:
    async def main() -> None:
        store, feed, subscriptions = await follow(NODES_NOTIFIED_AT_ONCE + 5)
        late = f"n{NODES_NOTIFIED_AT_ONCE + 5}"
        await store.update(lambda _view: [Create(object=Task(id="u", service_id="s", spec_version=1, node_id=late))])
        feed.network()
        subscriptions[late].take()
        running = asyncio.create_task(feed.run())
        await add_node(store, 200)
        async with asyncio.timeout(WAIT_SECONDS):
            await next_with_peers(subscriptions["n1"])
        assert subscriptions[late].take().peers
        await cancel_and_wait(running)

    asyncio.run(main())


def test_nothing_is_remembered_of_removed_networks() -> None:
    async def main() -> None:
        store, feed, _ = await follow(1)
        network = Network(id="net", spec=NetworkSpec(name="net", driver="overlay"), subnets=("10.0.1.0/24",), vni=4097)
        template = TaskSpec(networks=(NetworkAttachmentConfig(target="net"),))
        service = Service(id="web", spec=ServiceSpec(name="web", task_template=template), spec_version=1)
        await store.update(lambda _view: [Create(object=network), Create(object=service)])
        feed.network()
        await store.update(lambda _view: [Remove(kind="service", id="web")])
        await store.update(lambda _view: [Remove(kind="network", id="net")])
        assert feed.network()._overlays == {}

    asyncio.run(main())
