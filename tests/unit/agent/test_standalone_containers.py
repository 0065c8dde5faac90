"""Standalone containers with an in-memory engine and networks: what is released, and when."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import pytest

from shoal.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable
from shoal.lib.clock import ManualClock
from shoal.lib.ids import Ids
from shoal.model.base import replace
from shoal.model.containers.container import Amendment, ContainerConfig
from shoal.model.containers.standalone import EndpointRequest, PortRequest, RestartName, RestartRule, StandaloneConfig
from shoal.model.netstate import JoinedNetwork
from shoal.model.node_port import AttachCall, AttachResponse
from shoal.standalone.container_network import ContainerNetwork
from shoal.standalone.containers import StandaloneContainers
from tests.doubles.daemon import MemoryNetwork
from tests.doubles.fake_engine import FakeEngine

NET = EndpointRequest(network="net")


class MemorySwarm:
    """In-memory networks of the swarm; while `away` is set, no manager responds."""

    def __init__(self) -> None:
        self.held: list[str] = []
        self.away = False
        self.names = {"bridge", "host", "none", "net", "other"}
        self._count = 0

    def find(self, reference: str) -> JoinedNetwork | None:
        name = reference.removeprefix("id-")
        return JoinedNetwork(name=name, network_id=f"id-{name}") if name in self.names else None

    async def attach(self, call: AttachCall) -> AttachResponse:
        self._require()
        self._count += 1
        name = call.network.removeprefix("id-")
        self.held.append(f"t{self._count}")
        address = f"10.0.1.{self._count + 1}/24"
        return AttachResponse(task_id=self.held[-1], network_id=f"id-{name}", network_name=name, addresses=(address,))

    async def release(self, task_ids: Sequence[str]) -> tuple[str, ...]:
        self._require()
        self.held = [each for each in self.held if each not in task_ids]
        return tuple(self.held)

    def _require(self) -> None:
        if self.away:
            raise Unavailable("no leader")


class Bench:
    def __init__(self) -> None:
        self.engine = FakeEngine(ManualClock(), Ids())
        self.network = MemoryNetwork()
        self.swarm = MemorySwarm()
        self._drawn = -1
        self.containers = self.fresh()

    def _below(self, most: int) -> int:
        self._drawn += 1
        return self._drawn % most

    def fresh(self) -> StandaloneContainers:
        """Return the state after a restart of the daemon."""
        return StandaloneContainers(self.engine, ContainerNetwork(self.engine, self.network, self.swarm), self._below)

    async def create(self, **standalone: object) -> str:
        config = ContainerConfig(name="", image="busybox", standalone_config=replace(StandaloneConfig(), **standalone))
        return (await self.containers.create(config)).id

    def attachments(self, container_id: str) -> list[str]:
        standalone = self.engine.get(container_id).config.standalone_config
        return [each.task_id for each in standalone.attachments] if standalone is not None else []


def run(body: Callable[[Bench], Awaitable[None]]) -> None:
    async def main() -> None:
        bench = Bench()
        await body(bench)
        await bench.containers.close()

    asyncio.run(main())


async def until(is_so: Callable[[], bool]) -> None:
    async with asyncio.timeout(5):
        while not is_so():  # noqa: ASYNC110 - nothing announces it
            await asyncio.sleep(0)


def test_container_has_a_network_while_running() -> None:
    async def body(bench: Bench) -> None:
        id_ = await bench.create(
            network_mode="net", endpoints=(NET,), ports=(PortRequest(protocol="tcp", target_port=80),)
        )
        assert bench.engine.get(id_).config.name == "amber_babbage"
        assert await bench.containers.start(id_)
        assert not await bench.containers.start(id_)
        assert bench.attachments(id_) == bench.swarm.held == ["t1"]
        (port,) = bench.network.requests[id_].host_ports
        assert port.published_port
        assert await bench.containers.stop(id_)
        assert (bench.swarm.held, bench.attachments(id_), bench.network.requests) == ([], [], {})

    run(body)


def test_unreleased_attachments_are_released_in_a_later_session() -> None:
    async def body(bench: Bench) -> None:
        id_ = await bench.create(network_mode="net", endpoints=(NET,))
        await bench.containers.start(id_)
        other = await bench.create(network_mode="net", endpoints=(NET,))
        await bench.containers.start(other)
        bench.swarm.away = True
        await bench.containers.remove(id_, force=True)
        assert bench.swarm.held == ["t1", "t2"]
        bench.swarm.away = False
        bench.containers.session_began()
        await until(lambda: bench.swarm.held == ["t2"])

    run(body)


def test_failed_start_releases_everything() -> None:
    async def body(bench: Bench) -> None:
        id_ = await bench.create(network_mode="net", endpoints=(NET,), auto_remove=True)
        bench.engine.refuse_start = "no such program"
        with pytest.raises(NotFound):
            await bench.containers.start(id_)
        assert (bench.swarm.held, bench.network.requests, bench.engine.list()) == ([], {}, ())

    run(body)


def test_container_started_with_the_daemon_waits_for_its_networks() -> None:
    async def body(bench: Bench) -> None:
        always = RestartRule(name=RestartName.ALWAYS)
        id_ = await bench.create(network_mode="net", endpoints=(NET,), restart=always)
        await bench.engine.start(id_)
        bench.engine.finish(id_, 1)
        bench.swarm.away = True
        bench.containers = bench.fresh()
        await bench.containers.start_up()
        await bench.containers.wait_for_starts()
        assert bench.engine.get(id_).state.status == "exited"
        bench.swarm.away = False
        await until(lambda: bench.engine.get(id_).state.status == "running")

    run(body)


def test_connecting_and_disconnecting() -> None:
    async def body(bench: Bench) -> None:
        id_ = await bench.create()
        await bench.containers.connect(id_, NET)
        assert bench.swarm.held == [], "it does not run"
        await bench.containers.start(id_)
        assert bench.swarm.held == ["t1"]
        with pytest.raises(Forbidden, match="is already attached to network net"):
            await bench.containers.connect(id_, NET)
        await bench.containers.connect(id_, EndpointRequest(network="other"))
        assert [link.network_id for link in bench.network.requests[id_].overlays] == ["id-net", "id-other"]
        await bench.containers.disconnect(id_, "id-net")
        assert bench.swarm.held == bench.attachments(id_) == ["t2"]
        with pytest.raises(Forbidden, match="is not connected to network net"):
            await bench.containers.disconnect(id_, "net")
        await bench.containers.leave_swarm()
        assert (bench.swarm.held, bench.network.requests[id_].overlays) == ([], ())
        assert all(each.network != "other" for each in bench.engine.get(id_).config.standalone.endpoints)
        for mode in ("host", "none", f"container:{id_}"):
            private = await bench.create(network_mode=mode)
            with pytest.raises(InvalidArgument):
                await bench.containers.connect(private, NET)

    run(body)


def test_a_network_has_one_endpoint_whatever_it_is_called() -> None:
    async def body(bench: Bench) -> None:
        id_ = await bench.create(network_mode="net", endpoints=(NET, EndpointRequest(network="id-net", aliases=("a",))))
        standalone = bench.engine.get(id_).config.standalone_config
        assert standalone is not None
        assert [(each.network, each.aliases) for each in standalone.endpoints] == [("net", ("a",))]
        await bench.containers.connect(id_, EndpointRequest(network="id-net", aliases=("b",)))
        await bench.containers.start(id_)
        assert [link.network_id for link in bench.network.requests[id_].overlays] == ["id-net"]
        standalone = bench.engine.get(id_).config.standalone_config
        assert standalone is not None
        assert [each.aliases for each in standalone.attachments] == [("b",)]
        with pytest.raises(Forbidden, match="is already attached to network id-net"):
            await bench.containers.connect(id_, EndpointRequest(network="id-net"))

    run(body)


def test_leaving_a_network_that_is_gone() -> None:
    async def body(bench: Bench) -> None:
        id_ = await bench.create(network_mode="net", endpoints=(NET,))
        bench.swarm.names.remove("net")
        with pytest.raises(NotFound, match="network other2 not found"):
            await bench.containers.disconnect(id_, "other2")
        await bench.containers.disconnect(id_, "net", is_forced=True)
        standalone = bench.engine.get(id_).config.standalone_config
        assert standalone is not None
        assert standalone.endpoints == ()

    run(body)


def test_leaving_the_predefined_bridge_and_coming_back() -> None:
    async def body(bench: Bench) -> None:
        id_ = await bench.create()
        await bench.containers.start(id_)
        assert bench.network.requests[id_].outside
        await bench.containers.disconnect(id_, "bridge")
        assert not bench.network.requests[id_].outside
        with pytest.raises(Forbidden, match="is not connected to network bridge"):
            await bench.containers.disconnect(id_, "bridge")
        await bench.containers.stop(id_)
        await bench.containers.start(id_)
        assert not bench.network.requests[id_].outside
        with pytest.raises(InvalidArgument, match="network-scoped aliases are only supported"):
            await bench.containers.connect(id_, EndpointRequest(network="bridge", aliases=("a",)))
        await bench.containers.connect(id_, EndpointRequest(network="bridge"))
        assert bench.network.requests[id_].outside

    run(body)


def test_unavailable_ports_and_networks_are_rejected() -> None:
    async def body(bench: Bench) -> None:
        wanted = (PortRequest(protocol="tcp", target_port=80, published_port=18_080),)
        first, second = await bench.create(ports=wanted), await bench.create(ports=wanted)
        await bench.containers.start(first)
        with pytest.raises(ShoalError, match=r"Bind for 0\.0\.0\.0:18080 failed: port is already allocated"):
            await bench.containers.start(second)
        shared = await bench.create(network_mode=f"container:{second}")
        with pytest.raises(Conflict, match="cannot join network of a non running container"):
            await bench.containers.start(shared)
        config = bench.engine.get(second).config
        own = Amendment(config=replace(config, standalone_config=StandaloneConfig(network_mode=f"container:{second}")))
        await bench.engine.changes.amend(second, own)
        with pytest.raises(InvalidArgument, match="cannot join own network"):
            await bench.containers.start(second)
        await bench.engine.changes.amend(
            second, Amendment(config=replace(config, standalone_config=StandaloneConfig(network_mode="none")))
        )
        await bench.containers.start(second)
        assert set(bench.network.requests) == {first, second}
        bare = bench.network.requests[second]
        assert (bare.outside, bare.host_ports, bare.overlays) == (False, (), ())

    run(body)


def test_container_is_never_exited_between_restarts() -> None:
    async def body(bench: Bench) -> None:
        id_ = await bench.create(restart=RestartRule(name=RestartName.ALWAYS))
        await bench.containers.start(id_)
        bench.engine.finish(id_, 1)
        assert bench.engine.get(id_).state.restarting
        with pytest.raises(Conflict, match="container is restarting"):
            await bench.containers.remove(id_)
        await bench.containers.kill(id_, "SIGTERM")
        state = bench.engine.get(id_).state
        assert (state.status, state.restarting) == ("exited", False)
        await bench.containers.remove(id_)

    run(body)


def test_paused_container_is_not_started() -> None:
    async def body(bench: Bench) -> None:
        id_ = await bench.create()
        await bench.containers.start(id_)
        await bench.engine.changes.pause(id_)
        with pytest.raises(Conflict, match="try unpause instead"):
            await bench.containers.start(id_)

    run(body)


def test_reason_of_a_failed_start_is_recorded() -> None:
    async def body(bench: Bench) -> None:
        id_ = await bench.create(network_mode="container:nobody")
        with pytest.raises(NotFound):
            await bench.containers.start(id_)
        assert bench.engine.get(id_).state.error == "No such container: nobody"

    run(body)


def test_removal_by_force_during_a_start_ends_the_container() -> None:
    async def body(bench: Bench) -> None:
        id_, start = await bench.create(), bench.engine.start
        is_starting, may_start = asyncio.Event(), asyncio.Event()

        async def slow_start(container: str):
            is_starting.set()
            await may_start.wait()
            return await start(container)

        bench.engine.start = slow_start
        starting = asyncio.ensure_future(bench.containers.start(id_))
        await is_starting.wait()
        removing = asyncio.ensure_future(bench.containers.remove(id_, force=True))
        await asyncio.sleep(0)
        may_start.set()
        async with asyncio.timeout(10):
            await asyncio.gather(starting, removing)
        assert bench.engine.list() == ()

    run(body)


def test_a_slow_attachment_delays_no_other_container() -> None:
    async def body(bench: Bench) -> None:
        slow, other = await bench.create(endpoints=(NET,)), await bench.create(endpoints=(NET,))
        attach, is_requested, may_answer = bench.swarm.attach, asyncio.Event(), asyncio.Event()

        async def slow_attach(call: AttachCall) -> AttachResponse:
            if call.container_id == slow:
                is_requested.set()
                await may_answer.wait()
            return await attach(call)

        bench.swarm.attach = slow_attach
        starting = asyncio.ensure_future(bench.containers.start(slow))
        async with asyncio.timeout(10):
            await is_requested.wait()
            await bench.containers.start(other)
        may_answer.set()
        await starting

    run(body)
