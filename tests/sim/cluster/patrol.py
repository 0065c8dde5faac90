"""The rules that are checked every second, for nodes that have been connected to the leader for a while."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from shoal.model.objects import Service
from tests.sim.cluster.facts import TaskFacts
from tests.sim.cluster.host import Host

if TYPE_CHECKING:
    from tests.sim.cluster.world import World

# the time that a connected node may take to learn of a change
TOLD_SECONDS = 3.0
# a node that reconnects must first report, and then be told to stop tasks that were replaced elsewhere
SETTLED_SECONDS = 8.0


def addresses_of(known: TaskFacts) -> list[tuple[str, str]]:
    """Return the overlay networks of a task, each with its address there."""
    overlays = [each for each in known.task.attachments if each.driver == "overlay"]
    return [(each.network_id, each.addresses[0].partition("/")[0]) for each in overlays]


def balanced_to(host: Host) -> tuple[set[str], set[str]]:
    """Return the tasks to which a host sends traffic: of published ports, and of virtual addresses."""
    services = [service for services in host.kernel.overlays.values() for service in services.values()]
    return (
        {backend.task_id for port in host.kernel.ingress.ports for backend in port.backends},
        {endpoint.task_id for service in services for endpoint in service.endpoints if endpoint.serving},
    )


class Patrol:
    def __init__(self, world: World) -> None:
        self._world = world
        self._facts = world.facts
        self._check = world.judge.check
        self._sessions: dict[str, str] = {}
        self._connected_at = world.promises.connected_at
        self._ended_loops: list[asyncio.Task[None]] = []
        world.promises.on_stop = self._judge_stop

    def look(self) -> None:
        world, now = self._world, self._world.loop.now
        leader = world.leader()
        self._note_sessions(leader)
        if leader is None or not self._connected_at:
            return
        self._judge_loops(leader)
        latest = max((*self._connected_at.values(), self._facts.changed_at))
        if latest < now - SETTLED_SECONDS - 2:
            return
        told = [host for host in world.hosts if self._connected_at.get(host.node_id, now) < now - TOLD_SECONDS]
        self._judge_traffic(told)
        self._judge_names(told)
        self._judge_slots()

    def _note_sessions(self, leader: Host | None) -> None:
        world = self._world
        is_sound = leader is not None and leader.is_well and not world.failing_writes and not world.network.cut
        for host in world.hosts:
            session = leader.manager._leader.dispatcher.session_of(host.node_id) if is_sound else None
            if session is None or not host.is_well or host.agent is None or host.agent.session_id != session.id:
                self._connected_at.pop(host.node_id, None)
            elif self._sessions.get(host.node_id) != session.id or host.node_id not in self._connected_at:
                self._sessions[host.node_id], self._connected_at[host.node_id] = session.id, world.loop.now

    def _judge_stop(self, known: TaskFacts) -> None:
        if not known.app.has_route or known.task.is_wanted or known.run.is_sick:
            return
        world = self._world
        self._note_sessions(world.leader())
        since = world.loop.now - TOLD_SECONDS
        told = [host for host in world.hosts if self._connected_at.get(host.node_id, since) < since]
        if any(host.node_id == known.task.node_id for host in told):
            using = [host.name for host in told if known.task.id in host.kernel.routed_task_ids]
            self._check("gateways-let-go-first", not using, f"{known.name} stops while {using} send it requests")

    def _judge_loops(self, leader: Host) -> None:
        loops = [task for task in leader.manager._leader._tasks if task.get_name().startswith("leader loop")]
        ended = [task for task in loops if task.done()]
        names = [task.get_name() for task in ended if task in self._ended_loops]
        self._check("leader-loops-last", loops and not names, f"{leader.name} leads without {names}")
        self._ended_loops = ended

    def _judge_traffic(self, told: list[Host]) -> None:
        since = self._world.loop.now - TOLD_SECONDS
        down = {id_ for id_, node in self._facts.nodes.items() if node.is_down and node.down_at < since}
        if not down:
            return
        lost = [
            known
            for known in self._facts.tasks.values()
            if known.task.node_id in down and known.task.attachments and not known.task.status.state.is_terminal
        ]
        for host in told if lost else ():
            published, virtual = balanced_to(host)
            for known in lost:
                is_used = known.task.id in published | virtual | host.kernel.routed_task_ids or self._resolves(
                    host, known
                )
                what = f"{host.name} sends traffic to {known.name} on a node that is down"
                self._check("down-node-gets-no-traffic", not is_used, what)

    def _resolves(self, host: Host, known: TaskFacts) -> bool:
        names = (f"tasks.{known.spec.name}", f"{known.spec.name}-{known.place}")
        return any(
            address in host.kernel.resolve(network_id, name)
            for network_id, address in addresses_of(known)
            if network_id in host.kernel.overlays
            for name in names
        )

    def _judge_names(self, told: list[Host]) -> None:
        since = self._world.loop.now - TOLD_SECONDS
        connected = {host.node_id: host for host in told}
        members = [
            known
            for known in self._facts.alive.values()
            if known.app.has_network
            and known.task.node_id in connected
            and known.serves
            and known.run.started_at < since
        ]
        for known in members:
            if not known.app.has_names or self._world.judge.store.view.get(Service, known.task.service_id) is None:
                continue
            name, ((network_id, address),) = known.run.config.hostname, addresses_of(known)
            self._world.judge.seen["names of tasks that aren't healthy yet"] += (
                known.confirmed_at > since + TOLD_SECONDS
            )
            is_shared = any(other is not known and other.unwanted_at > since for other in self._facts.slot_of(known))
            for node_id in {other.task.node_id for other in members if addresses_of(other)[0][0] == network_id}:
                kernel = connected[node_id].kernel
                found = kernel.resolve(network_id, name) if network_id in kernel.overlays else set()
                what = f"{name} is {found or 'unknown'} on {connected[node_id].name}, but {known.name} has {address}"
                self._check("host-names-resolve", address in found or (found and is_shared), what)

    def _judge_slots(self) -> None:
        """Check that the second copy of a slot is told to stop once both nodes are connected."""
        since = self._world.loop.now - SETTLED_SECONDS
        slots: dict[tuple[str, int | str], TaskFacts] = {}
        for known in self._facts.alive.values():
            is_settled = max(self._connected_at.get(known.task.node_id, since), known.confirmed_at) < since
            if is_settled and known.run.told_at is None and known.run.drain is None and not known.is_removed:
                other = slots.setdefault((known.task.service_id, known.place), known)
                if other is not known and known.app.order != "start-first":
                    self._check("slot-runs-once", False, f"both {other.name} and {known.name} keep running")
