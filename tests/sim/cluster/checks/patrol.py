"""The rules that are checked every second, for nodes that have been connected to the leader for a while."""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING

from shoal.core.cluster.shutdown import has_said_goodbye
from shoal.model.objects import Service
from shoal.model.states import HostState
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
        {backend.task_id for port in host.kernel.ingress.ports for backend in (*port.backends, *port.other_backends)},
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
            session = leader.manager.leader.dispatcher.session_of(host.node_id) if is_sound else None
            if session is None or not host.is_well or host.agent is None or host.agent.session_id != session.id:
                self._connected_at.pop(host.node_id, None)
            elif self._sessions.get(host.node_id) != session.id or host.node_id not in self._connected_at:
                self._sessions[host.node_id], self._connected_at[host.node_id] = session.id, world.loop.now

    def _judge_stop(self, known: TaskFacts) -> None:
        if known.run.is_shut_down:
            self._judge_shutdown(known)
            return
        if not known.app.has_route or known.task.is_wanted or known.run.is_sick:
            return
        world = self._world
        self._note_sessions(world.leader())
        since = world.loop.now - TOLD_SECONDS
        told = [host for host in world.hosts if self._connected_at.get(host.node_id, since) < since]
        if any(host.node_id == known.task.node_id for host in told):
            using = [host.name for host in told if known.task.id in host.kernel.routed_task_ids]
            self._check("gateways-let-go-first", not using, f"{known.name} stops while {using} send it requests")

    def _judge_shutdown(self, known: TaskFacts) -> None:
        world = self._world
        self._note_sessions(world.leader())
        since = next(host for host in world.hosts if host.node_id == known.task.node_id).shutdown_at
        told = [host for host in world.hosts if self._connected_at.get(host.node_id, since) < since]
        if any(host.node_id == known.task.node_id for host in told):
            using = [host.name for host in told if known.task.id in balanced_to(host)[0] | host.kernel.routed_task_ids]
            self._check("host-leaves-traffic-first", not using, f"{known.name} stops while {using} send it requests")

    def _judge_loops(self, leader: Host) -> None:
        loops = [task for task in leader.manager.leader._tasks if task.get_name().startswith("leader loop")]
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
        for host in told:
            for known in lost:
                self._judge_lost_task(host, known, since)

    def _judge_lost_task(self, host: Host, known: TaskFacts, since: float) -> None:
        task, facts, kernel = known.task, self._facts, host.kernel
        published, virtual = balanced_to(host)
        is_used = task.id in published | virtual | kernel.routed_task_ids or self._resolves(host, known)
        is_lost = self._world.judge.store.view.node(task.node_id).status.host == HostState.LOST
        owners = {each.node_id: each for each in self._world.hosts}
        others = [each for each in facts.services[task.service_id].tasks if each is not known]
        has_other = any(
            each.confirmed_at < since
            and each.serves
            and not each.task.withheld
            and not owners[each.task.node_id].is_shutting_down
            and self._connected_at.get(each.task.node_id, since) < since
            for each in others
        )
        if has_other or known.unwanted_at < since:
            what = f"{host.name} sends traffic to {known.name} on a node that is down"
            self._check("down-node-gets-no-traffic", not is_used, what)
        if is_lost and known.unwanted_at < since:
            services = [service for each in kernel.overlays.values() for service in each.values()]
            kept = {endpoint.task_id for each in (kernel.ingress, *services) for endpoint in each.endpoints}
            self._check("replaced-task-is-cut-off", task.id not in kept, f"{host.name} still knows {known.name}")
        crashed_at = owners[task.node_id].crashed_at
        # without any other fault since, the leader has seen the link close
        is_crash = crashed_at is not None and self._connected_at[host.node_id] < crashed_at - TOLD_SECONDS
        is_silent = is_lost and not has_said_goodbye(self._world.judge.store.view.node(task.node_id))
        is_last = not any(each.confirmed_at < math.inf and each.unwanted_at > since for each in others)
        was_serving = known.serves and known.confirmed_at < since and not task.withheld
        is_client = known.app.port or any(network_id in kernel.overlays for network_id, _ in addresses_of(known))
        if (
            (is_crash or is_silent)
            and is_last
            and was_serving
            and is_client
            and self._world.judge.store.view.service(task.service_id)
        ):
            self._check("last-task-keeps-traffic", is_used, f"{host.name} cuts its clients off from {known.name}")

    def _resolves(self, host: Host, known: TaskFacts) -> bool:
        names = [f"tasks.{known.spec.name}"]
        if self._world.judge.store.view.node(known.task.node_id).status.host == HostState.LOST:
            names.append(f"{known.spec.name}-{known.place}")
        return any(
            address in host.kernel.resolve(network_id, name)
            for network_id, address in addresses_of(known)
            if network_id in host.kernel.overlays
            for name in names
        )

    def _judge_names(self, told: list[Host]) -> None:
        since = self._world.loop.now - TOLD_SECONDS
        connected = {host.node_id: host for host in told if not host.is_shutting_down}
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
        leaving = {host.node_id for host in self._world.hosts if host.is_shutting_down}
        for known in (each for each in self._facts.alive.values() if each.task.node_id not in leaving):
            is_settled = max(self._connected_at.get(known.task.node_id, since), known.confirmed_at) < since
            if is_settled and known.run.told_at is None and known.run.drain is None and not known.is_removed:
                other = slots.setdefault((known.task.service_id, known.place), known)
                if other is not known and known.app.order != "start-first":
                    self._check("slot-runs-once", False, f"both {other.name} and {known.name} keep running")
