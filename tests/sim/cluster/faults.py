"""The faults of a history, drawn from its seed, and the recovery from them."""

from __future__ import annotations

import asyncio
import random
import sqlite3
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from shoal.model.objects import Node
from shoal.model.states import Availability, Role
from tests.sim.cluster.host import Host

if TYPE_CHECKING:
    from tests.sim.cluster.world import World

# in a history, each kind of fault occurs with this probability: a few kinds then meet often
KIND_SHARE = 0.6
# all waits of a shutdown, the longest grace period, and the time for which its daemon may have been stopped
MAX_SHUTDOWN_SECONDS = 300.0


class Faults:
    """Causes random faults for a while, then heals everything."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self._world = world
        self._chance = chance
        self._cuts: list[set[tuple[str, str]]] = []
        # hosts whose daemon only the fault itself may restart
        self._held: set[int] = set()
        self._is_demoting = False
        kinds: list[tuple[Callable[[], Awaitable[None]], int]] = [
            (self._leader_dies, 4),
            (self._daemon_dies, 4),
            (self._daemon_restarts, 2),
            (self._host_dies, 3),
            (self._host_reboots, 4),
            (self._partition, 4),
            (self._one_way, 3),
            (self._worker_from_leader, 3),
            (self._stopped, 3),
            (self._container_ends, 4),
            (self._drained, 4),
            (self.role_changes, 3),
            (self._all_are_demoted, 1),
            (self._cut_off, 6),
            (self._writes_fail, 4),
            (self._leader_changes, 2),
        ]
        if world.has_disks:
            kinds += [(self._disk_is_lost, 2), (self._disk_is_full, 1), (self._slow, 3)]
        self._kinds = [kind for kind in kinds if chance.random() < KIND_SHARE] or kinds

    async def run(self, until: float) -> None:
        """Cause up to three faults at a time."""
        if self._world.has_disks:
            self._keeping = asyncio.ensure_future(self._keep_running())
        count = self._chance.choice([1, 2, 2, 3] if self._world.has_disks else [1, 1, 2])
        await asyncio.gather(*(self._one_after_another(until) for _ in range(count)))

    async def _one_after_another(self, until: float) -> None:
        kinds, weights = zip(*self._kinds, strict=True)
        while self._world.loop.now < until:
            await self._world.pass_time(self._chance.uniform(0.2, 6.0))
            kind = self._chance.choices(kinds, weights)[0]
            self._world.judge.seen[f"fault: {kind.__name__.strip('_').replace('_', ' ')}"] += 1
            await kind()

    async def heal(self) -> None:
        """Start all daemons, heal all partitions, make all nodes available."""
        world = self._world
        self._cuts.clear()
        world.network.set_cut(set())
        for host in world.hosts:
            host.power_on()
            if host.process is not None:
                host.process.slow_seconds = 0.0
                host.process.disk_error = None
                if host.process.is_stopped:
                    world.loop.resume(host.process)
        for host in world.hosts:
            self._start(host)
        await world.pass_time(2.0)
        for host in world.hosts:
            # A needless write would remind the leader of what it has forgotten. But Raft may still have an earlier one.
            if world.has_disks or not world.facts.nodes[host.node_id].is_active:
                await self._administer_until_done(host, {"availability": Availability.ACTIVE})

    async def begin_outage(self) -> None:
        """Take one node away until `heal`, but not the managers' majority."""
        hosts = self._spare_hosts()
        if not hosts:
            return
        host = self._chance.choice([host for host in hosts if host.engine.runs] or hosts)
        if self._chance.random() < 0.25:
            self._world.judge.seen["rest with a drained node"] += 1
            await self._administer_until_done(host, {"availability": Availability.DRAIN})
        else:
            self._world.judge.seen["rest with a dead node"] += 1
            self._report(f"{host.name} loses its power for long")
            host.power_off()

    async def crash_beside_a_last_task(self) -> None:
        """Kill the daemon of a service's only task until its node is down, while no other node takes tasks.

        Among other faults, this is too seldom undisturbed for long enough to be judged.
        """
        world = self._world
        serving = ([each for each in service.tasks if each.serves] for service in world.facts.services.values())
        lone = (tasks[0] for tasks in serving if len(tasks) == 1)
        node_ids = {each.task.node_id for each in lone if each.task.attachments}
        host = self._any(
            lambda each: each.node_id in node_ids and each in self._spare_hosts() and each is not world.leader()
        )
        if host is not None:
            for other in (each for each in world.hosts if each is not host):
                await self._administer_until_done(other, {"availability": Availability.PAUSE})
            await self._die(host, (10.0, 15.0))

    async def _keep_running(self) -> None:
        """Restart exited daemons, like systemd."""
        while True:
            await self._world.pass_time(2.0)
            for host in self._world.hosts:
                self._start(host)

    # -- helpers

    def _spare_hosts(self) -> list[Host]:
        nodes = self._world.facts.nodes
        has_spare = sum(node.is_manager for node in nodes.values()) >= 3
        return [host for host in self._world.hosts if has_spare or not nodes[host.node_id].is_manager]

    def _report(self, text: str) -> None:
        self._world.say(f"-- {text}")

    async def _hold(self, least: float, most: float) -> None:
        await self._world.pass_time(self._chance.uniform(least, most))

    def _start(self, host: Host) -> None:
        if host.process is None and host.machine.is_powered and host.number not in self._held:
            self._report(f"{host.name} is started")
            host.boot()

    def _any(self, holds: Callable[[Host], bool] = lambda _host: True) -> Host | None:
        hosts = [h for h in self._world.hosts if h.is_up and h.number not in self._held and holds(h)]
        return self._chance.choice(hosts) if hosts else None

    def _apply_cuts(self) -> None:
        self._world.network.set_cut(set().union(*self._cuts))

    async def _cut(self, ways: set[tuple[str, str]], text: str, seconds: tuple[float, float] = (0.5, 15.0)) -> None:
        self._report(f"cut: {text}")
        self._cuts.append(ways)
        self._apply_cuts()
        await self._hold(*seconds)
        self._cuts.remove(ways)
        self._apply_cuts()
        self._report(f"healed: {text}")

    # -- faults

    async def _leader_dies(self) -> None:
        leader = self._world.leader()
        if leader is not None and leader.number not in self._held:
            await self._die(leader)

    async def _daemon_dies(self) -> None:
        host = self._any()
        if host is not None:
            await self._die(host)

    async def _die(self, host: Host, seconds: tuple[float, float] | None = None) -> None:
        self._report(f"{host.name} is killed")
        self._held.add(host.number)
        host.kill()
        await self._hold(*(seconds or self._chance.choice([(0.1, 8.0)] * 3 + [(8.0, 25.0)])))
        self._held.discard(host.number)
        self._start(host)

    async def _daemon_restarts(self) -> None:
        host = self._any()
        if host is not None:
            self._report(f"{host.name} is restarted")
            process = host.process
            host.terminate()
            await self._hold(1.0, 5.0)
            # a process that is stopped exits only when it goes on
            while host.process is process:  # noqa: ASYNC110 - in simulated time
                await asyncio.sleep(0.1)
            self._start(host)

    async def _host_dies(self) -> None:
        host = self._any()
        if host is not None:
            self._report(f"{host.name} loses its power")
            self._held.add(host.number)
            host.power_off()
            await self._hold(*self._chance.choice([(0.5, 15.0)] * 3 + [(25.0, 45.0)]))
            host.power_on()
            self._held.discard(host.number)
            self._start(host)

    async def _host_reboots(self) -> None:
        host = self._any()
        if host is not None:
            self._report(f"{host.name} shuts down")
            self._held.add(host.number)
            host.shut_down()
            await asyncio.wait({host.died}, timeout=MAX_SHUTDOWN_SECONDS)
            self._world.judge.check("shutdown-ends", not host.is_up, f"{host.name} never finishes its shutdown")
            host.power_off()
            await self._hold(*self._chance.choice([(0.5, 15.0)] * 3 + [(25.0, 45.0)]))
            host.power_on()
            self._held.discard(host.number)
            self._start(host)

    async def _disk_is_lost(self) -> None:
        """Only while all voters run: losing a second disk could lose data permanently."""
        host = self._any()
        if host is None or not self._may_lose_disk():
            return
        self._report(f"{host.name} loses its disk")
        self._held.add(host.number)
        host.power_off()
        host.lose_disk()
        await self._hold(0.5, 6.0)
        host.power_on()
        self._held.discard(host.number)
        self._start(host)

    def _may_lose_disk(self) -> bool:
        leader = self._world.leader()
        if leader is None or any(host.part is None for host in self._world.hosts):
            return False
        members = leader.manager.raft.members()
        managers = {host.part.membership.raft_id for host in self._world.hosts if host.manager is not None}
        roles = [node.spec.role for node in leader.manager.store.view.find(Node)]
        has_spare = roles.count(Role.MANAGER) == len(members) >= 3 and not self._is_demoting
        return has_spare and all(m.is_voter for m in members) and {m.raft_id for m in members} == managers

    async def _disk_is_full(self) -> None:
        host = self._any()
        if host is not None:
            process = host.process
            self._report(f"the disk of {host.name} is full")
            process.disk_error = sqlite3.OperationalError("database or disk is full")
            await self._hold(0.5, 5.0)
            process.disk_error = None
            await self._hold(0.0, 3.0)
            self._start(host)

    async def _partition(self) -> None:
        hosts = list(self._world.hosts)
        self._chance.shuffle(hosts)
        size = self._chance.randint(1, len(hosts) // 2)
        one, other = hosts[:size], hosts[size:]
        there = {(a.address, b.address) for a in one for b in other}
        await self._cut(there | {(b, a) for a, b in there}, f"{[h.name for h in one]} from {[h.name for h in other]}")

    async def _cut_off(self) -> None:
        """A node with tasks loses its network: just long enough to count as down, or for longer than any delay."""
        host = self._any(lambda h: bool(h.engine.runs))
        if host is not None:
            there = {(host.address, other.address) for other in self._world.hosts if other is not host}
            seconds = self._chance.choice([(3.0, 6.0), (3.0, 6.0), (6.0, 20.0), (35.0, 45.0)])
            await self._cut(there | {(b, a) for a, b in there}, f"{host.name} from all", seconds)

    async def _writes_fail(self) -> None:
        share = self._world.failing_writes = self._chance.choice([0.2, 0.5, 1.0])
        self._report(f"{share:.0%} of all writes fail")
        await self._hold(1.0, 10.0)
        self._world.failing_writes = 0.0
        self._report("writes succeed")

    async def _leader_changes(self) -> None:
        self._report("the leader hands over")
        await self._world.change_leader()

    async def _one_way(self) -> None:
        hosts = self._world.hosts
        one = self._chance.choice(hosts)
        others = [h for h in hosts if h is not one]
        if self._chance.random() < 0.5:
            others = [self._chance.choice(others)]
        if self._chance.random() < 0.5:
            await self._cut({(one.address, o.address) for o in others}, f"{one.name} to {[h.name for h in others]}")
        else:
            await self._cut({(o.address, one.address) for o in others}, f"{[h.name for h in others]} to {one.name}")

    async def _worker_from_leader(self) -> None:
        leader = self._world.leader()
        if leader is not None:
            other = self._chance.choice([h for h in self._world.hosts if h is not leader])
            ways = {(leader.address, other.address), (other.address, leader.address)}
            await self._cut(ways, f"{other.name} from {leader.name}, which leads")

    async def _stopped(self) -> None:
        host = self._any(lambda h: not h.process.is_stopped)
        if host is not None:
            process = host.process
            self._report(f"{host.name} is stopped")
            process.is_stopped = True
            await self._hold(0.5, 20.0)
            self._report(f"{host.name} goes on")
            self._world.loop.resume(process)

    async def _slow(self) -> None:
        host = self._any(lambda h: not h.process.slow_seconds)
        if host is not None:
            process = host.process
            process.slow_seconds = self._chance.choice([0.0002, 0.001, 0.003])
            self._report(f"{host.name} is slow: {process.slow_seconds} s a callback")
            await self._hold(1.0, 12.0)
            process.slow_seconds = 0.0

    async def _container_ends(self) -> None:
        host = self._any(lambda h: bool(h.engine.runs))
        if host is not None:
            run = self._chance.choice(list(host.engine.runs.values()))
            host.engine.exit(run, self._chance.choice([0, 1]))

    async def _drained(self) -> None:
        host = self._any(lambda h: h.part is not None)
        if host is not None:
            to = self._chance.choice([Availability.DRAIN, Availability.DRAIN, Availability.PAUSE])
            await self._administer(host, {"availability": to})
            await self._hold(1.0, 10.0)
            await self._administer(host, {"availability": Availability.ACTIVE})

    def _managers(self) -> list[Host]:
        view = self._world.judge.store.view
        return [host for host in self._world.hosts if view.get(Node, host.node_id).spec.role == Role.MANAGER]

    async def role_changes(self) -> None:
        host, managers = self._chance.choice(self._world.hosts), self._managers()
        if host not in managers:
            await self._administer(host, {"role": Role.MANAGER})
        elif len(managers) > (3 if self._world.has_disks else 1):
            await self._administer(host, {"role": Role.WORKER})

    async def _all_are_demoted(self) -> None:
        """Demote all managers at once, which must fail for one of them, and promote them again."""
        if self._held or self._is_demoting:
            return
        self._is_demoting = True
        managers = self._managers()
        await asyncio.gather(*(self._administer(host, {"role": Role.WORKER}) for host in managers))
        await self._hold(2.0, 8.0)
        for host in managers:
            await self._administer(host, {"role": Role.MANAGER})
        self._is_demoting = False

    async def _administer(self, host: Host, spec: dict[str, Any]) -> bool:
        """Change a node through some manager, like an operator with the docker command; return whether that worked."""
        self._report(f"{host.name} is to be {spec}")
        return not await self._world.ask({"op": "node", "id": host.node_id, "spec": spec})

    async def _administer_until_done(self, host: Host, spec: dict[str, Any]) -> None:
        world = self._world
        deadline = world.loop.now + 60.0
        while not await self._administer(host, spec):
            assert world.loop.now < deadline, f"{host.name} could not be changed in 60 s: nobody answers"
            await world.pass_time(1.0)
