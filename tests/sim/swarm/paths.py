"""The real watch of a host's paths, on the simulated network. `Swarm.watch_paths` adds it."""

from __future__ import annotations

import asyncio
import random

from shoal.agent.status.paths import PathReporter
from shoal.core.paths.backends import node_paths
from shoal.core.paths.routes import GatewayPaths, with_chosen_targets
from shoal.model.monitoring import Problem
from shoal.network.ingress.port_state import desired_ports
from shoal.network.overlay_state import vip_backends
from shoal.network.paths.probing import Echo, SizePassed, TcpAnswered
from shoal.network.paths.watch import PathWatch


class Paths:
    """Both the tunnel and the kernel of a host. The faults only touch its own probes.

    `loss`: the share that each direction loses, by node number. `mtus`: by node number. `has_fragments`: they pass.
    """

    is_encrypted, full_bytes = False, 1500

    def __init__(self, host, world) -> None:
        self._host, self._world = host, world
        self._chance = random.Random(host.number)
        self._arrived = []
        self.loss, self.mtus, self.kernel_mtus = {}, {}, {}
        self.has_icmp = self.has_fragments = True
        self.applied = ()
        self.sent_bytes = 0

    def equip(self, _agent, link) -> None:
        self.watch = PathWatch(self._tunnels, self._apply, self)
        self.watch.adopt(self.applied)
        self.reporter = PathReporter(link, self.watch)
        link.parts.append(self.reporter)
        self._running = asyncio.create_task(self.watch.run())

    async def _tunnels(self):
        self.hosts = {host.number: host.address for host in self._world.hosts if host is not self._host}
        return [self]

    async def _apply(self, paths) -> None:
        self.applied = paths
        failing = [path for path in paths if path.state.fails]
        self._host.reports.problems = [
            Problem(kind="path", about=str(path.node_number), text="no answer") for path in failing
        ]

    def lower(self, address, mtu_bytes) -> None:
        self.kernel_mtus[address] = mtu_bytes

    def send_echo(self, number, sequence) -> None:
        self.sent_bytes += 78
        if self.has_icmp:
            self._send(number, lambda seconds: Echo(sequence, 1000 * seconds))

    def send_size(self, number, size_bytes) -> None:
        self.sent_bytes += size_bytes
        largest_bytes = size_bytes
        if self.has_fragments:
            largest_bytes = min(size_bytes, self.kernel_mtus.get(self.hosts[number], size_bytes))
        if self.has_icmp and largest_bytes <= self.mtus.get(number, self.full_bytes):
            self._send(number, lambda _seconds: SizePassed(size_bytes))

    def try_tcp(self, number) -> None:
        self._send(number, lambda _seconds: TcpAnswered())

    def _send(self, number, answer) -> None:
        network = self._world.network
        ends = self._host.machine, network.machines[self.hosts[number]]
        is_lost = min(self._chance.random(), self._chance.random()) < self.loss.get(number, 0)
        if network.carries_both_ways(*ends) and not is_lost:
            seconds = network.delay(*ends) + network.delay(*reversed(ends))
            network.loop.call_later(
                seconds, self._arrived.append, (number, answer(seconds)), context=network.loop.neutral
            )

    def receive(self):
        arrived = list(self._arrived)
        self._arrived.clear()
        return arrived

    def chosen_nodes(self, service: str) -> dict[str, set[int]]:
        """Return where each of this host's balancers sends the new connections of the only site."""
        kernel, number = self._host.kernel, self._host.number
        paths = node_paths(self.applied, kernel.ingress.cut_off_tasks)
        in_mesh = {endpoint.address: endpoint for endpoint in kernel.ingress.endpoints}
        (port,) = desired_ports(kernel.ingress, (), number, frozenset(self.hosts), paths=paths).balanced
        gateway = GatewayPaths(own_number=number, paths=paths, endpoints=in_mesh)
        (route,) = with_chosen_targets(kernel.gateway, gateway, ()).routes.values()
        chosen = {
            "port": {in_mesh[address].node_number for address in port.addresses},
            "route": {in_mesh[target.address].node_number for target in route.targets if target.weight > 1},
        }
        for services in kernel.overlays.values():
            (own,) = (found for found in services.values() if service in found.names)
            (backends,) = vip_backends([own], number, paths).values()
            chosen["virtual IP"] = {
                task.node_number for task in own.endpoints if task.addresses[0] in backends.addresses
            }
        return chosen
