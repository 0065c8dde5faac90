"""Networks through the whole manager: creation, use, announcement to nodes, removal, and ordered removal of tasks."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from shoal.core.orchestrate.phase import phase_of
from shoal.errors import Forbidden, InvalidArgument, NameConflict, NotFound, Unavailable
from shoal.lib.ids import Ids
from shoal.manager.control.attachments import AttachmentControl
from shoal.manager.control.networks import NetworkControl
from shoal.manager.sessions.removals import MAX_EXTENSIONS, TIMEOUT_SECONDS, Removals
from shoal.model.actions import PatchNode, Remove, Replace
from shoal.model.base import replace
from shoal.model.netstate import NetworkChange
from shoal.model.node_port import AttachCall, Subnets
from shoal.model.objects import Network, Node, Service
from shoal.model.specs import EndpointSpec, NetworkAttachmentConfig, NetworkSpec, Placement, PortConfig, UpdateConfig
from shoal.model.states import Phase, TaskState
from tests.doubles.cluster import FakeCluster, running_cluster
from tests.doubles.releasing import forced
from tests.unit.manager.test_life_of_a_service import change, scaled, spec


def scenario(directory: Path, nodes: int, body: Callable[[FakeCluster, NetworkControl], Awaitable[None]]) -> None:
    async def run() -> None:
        async with running_cluster(directory, nodes) as cluster:
            await body(cluster, NetworkControl(cluster.store, Ids()))

    asyncio.run(run())


def on(*network_ids: str, aliases: tuple[str, ...] = ()) -> tuple[NetworkAttachmentConfig, ...]:
    return tuple(NetworkAttachmentConfig(target=id_, aliases=aliases) for id_ in network_ids)


def test_service_is_announced_to_participating_nodes(tmp_path: Path) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        net = await networks.create(NetworkSpec(name="net", driver="overlay"))
        id_ = await cluster.create(spec("web", 1, networks=on(net, aliases=("www",))))
        await cluster.until(lambda: len(cluster.wanted_running(id_)) == 1, "it runs")
        task = cluster.wanted_running(id_)[0]
        there = next(node for node in cluster.nodes if node.id == task.node_id)
        elsewhere = next(node for node in cluster.nodes if node.id != task.node_id)

        def is_served() -> bool:
            told = there.network.overlays.get(net, {}).get(id_)
            return told is not None and any(endpoint.serving for endpoint in told.endpoints)

        await cluster.until(is_served, "the node knows that it serves")
        told = there.network.overlays[net][id_]
        assert told.names == ("web", "www")
        assert [endpoint.name for endpoint in told.endpoints] == [f"web.1.{task.id}"]
        service = cluster.store.view.get(Service, id_)
        assert service is not None
        addresses = [ip.address.partition("/")[0] for ip in service.endpoint.virtual_ips if ip.network_id == net]
        assert list(told.virtual_ips) == addresses
        assert elsewhere.network.overlays == {}
        request = there.network.attached[task.id]
        assert [link.network_id for link in request.overlays] == [net]
        await cluster.store.update(lambda _view: [Remove(kind="service", id=id_)])
        await cluster.until(lambda: there.network.overlays == {}, "the node is off the network")
        assert not cluster.store.view.addresses_in_use(net)

    scenario(tmp_path, 2, body)


def test_duplicate_names_and_removal_in_use_are_rejected(tmp_path: Path) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        net = await networks.create(NetworkSpec(name="net"))
        with pytest.raises(NameConflict, match="network with name net already exists"):
            await networks.create(NetworkSpec(name="net"))
        with pytest.raises(NameConflict, match="already present"):
            await networks.create(NetworkSpec(name="other", ingress=True))
        with pytest.raises(Forbidden):
            await networks.remove("host")
        with pytest.raises(NotFound):
            await networks.remove("nosuch")
        id_ = await cluster.create(spec("web", 1, networks=on(net)))
        with pytest.raises(InvalidArgument, match="network net is in use by service web"):
            await networks.remove("net")
        assert await networks.prune(lambda _network: True) == ()
        await cluster.until(lambda: len(cluster.wanted_running(id_)) == 1, "it runs")
        await cluster.store.update(lambda _view: [Remove(kind="service", id=id_)])
        await cluster.until(lambda: not cluster.store.view.tasks_on(net), "its task is gone")
        assert await networks.prune(lambda _network: True) == ("net",)
        assert cluster.store.view.get(Network, net) is None
        assert cluster.store.view.by_name(Network, "ingress") is not None
        with pytest.raises(NotFound):
            await cluster.create(spec("late", 1, networks=on(net)))

    scenario(tmp_path, 1, body)


def test_networks_created_concurrently_do_not_overlap(tmp_path: Path) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        await asyncio.gather(*(networks.create(NetworkSpec(name=f"net{number}")) for number in range(20)))
        made = cluster.store.view.all(Network)
        assert len({network.vni for network in made}) == len({network.subnets for network in made}) == 21

    scenario(tmp_path, 1, body)


def test_addresses_of_a_thousand_removed_services_are_released(tmp_path: Path) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        net = await networks.create(NetworkSpec(name="net"))
        port = EndpointSpec(ports=(PortConfig(target_port=80),))
        for turn in range(10):
            wanted = (
                replace(spec(f"web{turn}-{number}", 1, networks=on(net)), endpoint_spec=port) for number in range(100)
            )
            ids = await asyncio.gather(*(cluster.create(one) for one in wanted))
            await cluster.until(
                lambda ids=ids: all(cluster.wanted_running(id_) for id_ in ids),  # type: ignore[misc]
                "all run",
            )
            await cluster.store.update(lambda _view, ids=ids: [Remove(kind="service", id=id_) for id_ in ids])
        view = cluster.store.view
        await cluster.until(lambda: not view.tasks_on(net), "all tasks are gone")
        assert view.addresses_in_use(net) == view.addresses_in_use("ingress-id") == frozenset()
        assert view.port_user("tcp", 30_000) is None

    scenario(tmp_path, 2, body)


def test_task_stops_after_all_nodes_acknowledge(tmp_path: Path) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        port = EndpointSpec(ports=(PortConfig(target_port=80, published_port=8080),))
        id_ = await cluster.create(replace(spec("web", 2), endpoint_spec=port))
        await cluster.until(lambda: len(cluster.wanted_running(id_)) == 2, "two run")
        slow = cluster.nodes[2].network
        gate = asyncio.Event()
        take = slow.change

        async def wait_and_take(change: NetworkChange) -> None:
            await gate.wait()
            await take(change)

        slow.change = wait_and_take  # type: ignore[method-assign]
        await change(cluster, id_, scaled(1))

        def going() -> list[str]:
            return [task.id for task in cluster.tasks(id_) if task.desired_state > TaskState.RUNNING]

        def others_know() -> bool:
            nodes = cluster.nodes[:2]
            return all(len(port.backends) == 1 for node in nodes for port in node.network.ingress.ports)

        await cluster.until(lambda: bool(going()) and others_know(), "one is to go, and two nodes have let go")
        task_id = going()[0]
        task = next(task for task in cluster.tasks(id_) if task.id == task_id)
        assert task.status.state == TaskState.RUNNING, "the third has not"
        gate.set()
        await cluster.until(lambda: len(cluster.tasks(id_, TaskState.RUNNING)) == 1, "it has stopped")

    scenario(tmp_path, 3, body)


def test_unresponsive_node_is_reported_and_delays_a_stop_only_briefly(tmp_path: Path) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        port = EndpointSpec(ports=(PortConfig(target_port=80, published_port=8080),))
        stuck = cluster.nodes[2]
        elsewhere = Placement(constraints=(f"node.id!={stuck.id}",))
        id_ = await cluster.create(replace(spec("web", 1, placement=elsewhere), endpoint_spec=port))
        await cluster.until(lambda: len(cluster.wanted_running(id_)) == 1, "it runs")

        async def hang(_change: NetworkChange) -> None:
            await asyncio.Event().wait()

        stuck.network.change = hang  # type: ignore[method-assign]
        # an update rather than a removal, so that the stopped task remains visible
        await change(cluster, id_, lambda old: replace(old, task_template=replace(old.task_template, force_update=1)))

        def ended() -> list[str]:
            return [task.status.message for task in cluster.tasks(id_) if task.status.state.is_terminal]

        await cluster.until(lambda: bool(ended()), "it has stopped all the same")
        name = stuck.description.hostname
        assert ended()[0].endswith(f"; stopped without the acknowledgement of node {name}")

    scenario(tmp_path, 3, body)


@pytest.mark.parametrize(("replicas", "is_awaited"), [(1, True), (0, False)])
def test_a_busy_node_is_awaited_longer_while_other_tasks_answer(
    tmp_path: Path, replicas: int, is_awaited: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    released, expire = [], Removals.expire
    monkeypatch.setattr(Removals, "expire", lambda *given: released.append(expire(*given)) or released[-1])

    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        port = EndpointSpec(ports=(PortConfig(target_port=80, published_port=8080),))
        busy = cluster.nodes[2]
        elsewhere = Placement(constraints=(f"node.id!={busy.id}",))
        id_ = await cluster.create(replace(spec("web", 2, placement=elsewhere), endpoint_spec=port))
        await cluster.until(lambda: len(cluster.wanted_running(id_)) == 2, "they run")
        busy.network.change = lambda _change: asyncio.Event().wait()
        await change(cluster, id_, scaled(replicas))
        await cluster.until(lambda: any(released), "the wait has ended")
        assert (released.count(()) >= MAX_EXTENSIONS) == is_awaited

    monkeypatch.setattr("shoal.manager.sessions.removals.TIMEOUT_SECONDS", 0.1)
    scenario(tmp_path, 3, body)


def test_an_update_is_not_completed_while_a_node_sends_traffic_to_the_old_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        port = EndpointSpec(ports=(PortConfig(target_port=80, published_port=8080),))
        slow, config = cluster.nodes[2], UpdateConfig(order="start-first", monitor=1)
        web = spec("web", 1, placement=Placement(constraints=(f"node.id!={slow.id}",)))
        id_ = await cluster.create(replace(web, endpoint_spec=port, update_config=config))
        await cluster.until(lambda: len(cluster.wanted_running(id_)) == 1, "it runs")
        slow.network.change = lambda _change: asyncio.Event().wait()
        await change(cluster, id_, forced)
        view = cluster.store.view
        await cluster.until(lambda: phase_of(view.service(id_)) == Phase.COMPLETED, "the update completes")
        assert len(cluster.tasks(id_, TaskState.RUNNING)) == 1

    monkeypatch.setattr("shoal.manager.sessions.removals.TIMEOUT_SECONDS", 0.5)
    scenario(tmp_path, 3, body)


def test_removals() -> None:
    removals = Removals()
    removals.begin("t1", 10, ("a", "b"), now=0.0)
    removals.begin("t2", 11, ("a",), now=1.0)
    removals.begin("t3", 11, (), now=1.0)
    assert [removals.is_held(id_) for id_ in ("t1", "t2", "t3")] == [True, True, False]
    assert removals.acknowledge("a", 10) == ()
    assert removals.acknowledge("b", 10) == ("t1",)
    assert removals.next_deadline() == 1.0 + TIMEOUT_SECONDS
    assert removals.expire(0.5 + TIMEOUT_SECONDS, lambda _id: False) == ()
    assert removals.expire(1.0 + TIMEOUT_SECONDS, lambda _id: False) == (("t2", ("a",)),)
    assert removals.lagging_nodes("t2")
    removals.acknowledge("a", 11)
    assert not removals.lagging_nodes("t2")
    removals.begin("t4", 12, ("a", "c"), now=2.0)
    assert removals.forget_node("a") == ()
    assert removals.forget_node("c") == ("t4",)
    removals.note("t4", "why")
    assert removals.note_of("t4") == "why"
    removals.forget_task("t4")
    assert removals.note_of("t4") == ""


def test_encrypted_network_requires_a_capable_node(tmp_path: Path) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        secret = NetworkSpec(name="secret", driver="overlay", options={"encrypted": ""})
        with pytest.raises(Unavailable, match="no node of the swarm supports encryption: install wireguard-tools"):
            await networks.create(secret)
        node = next(iter(cluster.store.view.find(Node)))
        able = replace(node, description=replace(node.description, wireguard_key="k"))
        await cluster.store.update(lambda _view: [Replace(object=able)])
        assert cluster.store.view.get(Network, await networks.create(secret)) is not None
        mesh = next(each for each in cluster.store.view.find(Network) if each.spec.ingress)
        await networks.remove(mesh.id)
        again = cluster.store.view.get(Network, await networks.create(replace(secret, name="mesh", ingress=True)))
        assert again is not None
        assert again.vni == 4096

    scenario(tmp_path, 1, body)


def test_new_network_avoids_routed_subnets(tmp_path: Path) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        node = next(iter(cluster.store.view.find(Node)))
        routed = replace(node, description=replace(node.description, routed_networks=("10.0.1.0/24",)))
        await cluster.store.update(lambda _view: [Replace(object=routed)])
        made = cluster.store.view.get(Network, await networks.create(NetworkSpec(name="back", driver="overlay")))
        assert made is not None
        assert made.subnets == ("10.0.2.0/24",)

    scenario(tmp_path, 1, body)


def test_a_claim_is_answered_once_the_subnet_is_avoided_and_with_networks_under_way(tmp_path: Path) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        store, claim = cluster.store, Subnets(subnets=("10.0.1.0/24",))
        node = next(iter(store.view.find(Node)))
        propose, planned, released = store.consensus.propose, asyncio.Event(), asyncio.Event()

        async def delayed(data: bytes) -> object:
            if b"under-way" in data:
                planned.set()
                await released.wait()
            return await propose(data)

        store.consensus.propose = delayed
        settling = asyncio.create_task(networks.settle_claim(claim, node.id))
        creating = asyncio.create_task(networks.create(NetworkSpec(name="under-way", driver="overlay")))
        await planned.wait()
        assert not settling.done()
        description = replace(node.description, routed_networks=claim.subnets)
        await store.update(lambda _view: [PatchNode(id=node.id, description=description)])
        await asyncio.wait({settling}, timeout=0.05)
        released.set()
        assert "10.0.1.0/24" in (await settling).subnets
        await creating

    scenario(tmp_path, 1, body)


def test_plain_container_is_announced_until_it_or_its_node_is_gone(tmp_path: Path) -> None:
    async def body(cluster: FakeCluster, networks: NetworkControl) -> None:
        net = await networks.create(NetworkSpec(name="net", driver="overlay", attachable=True))
        attachments = AttachmentControl(cluster.store, Ids(), cluster.clock)
        here, other = cluster.nodes[0], cluster.nodes[1]
        call = AttachCall(network="net", container_id="c" * 64, name="one", aliases=("uno",))
        first = await attachments.attach(call, here.id)
        second = await attachments.attach(replace(call, name="two"), other.id)
        await cluster.until(lambda: second.task_id in here.network.overlays.get(net, {}), "the nodes are told")
        (endpoint,) = here.network.overlays[net][first.task_id].endpoints
        assert (endpoint.name, endpoint.serving, endpoint.aliases) == ("one", True, ("cccccccccccc", "uno"))
        # other tasks are scheduled and run alongside
        id_ = await cluster.create(spec("web", 2))
        await cluster.until(lambda: len(cluster.wanted_running(id_)) == 2, "they run")
        with pytest.raises(InvalidArgument, match="in use by container one"):
            await networks.remove(net)
        assert (await attachments.release((second.task_id,), here.id)).task_ids == (first.task_id,), "another's"
        await attachments.release((first.task_id,), here.id)
        await cluster.until(lambda: here.network.overlays == {}, "it takes part no more")
        await cluster.store.update(lambda _view: [Remove(kind="node", id=other.id)])
        await cluster.until(lambda: not cluster.store.view.tasks_on(net), "what it had is free")
        with pytest.raises(Forbidden, match="network ingress not manually attachable"):
            await attachments.attach(replace(call, network="ingress"), here.id)

    scenario(tmp_path, 2, body)
