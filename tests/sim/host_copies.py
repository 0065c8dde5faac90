"""Histories of the full world in which a snapshot of a host's disk is booted: beside that host, or instead of it."""

from __future__ import annotations

import shutil
from pathlib import Path

from shoal.core.cluster.clones import clone_findings
from shoal.daemon.swarm.own_addresses import OwnAddresses
from shoal.lib.addresses import host_of
from tests.sim.cluster.full_host import FullHost
from tests.sim.cluster.full_world import FullWorld
from tests.sim.cluster.world import RECOVERY_SECONDS

FIRST_CLONE_NUMBER = 100
NOTICE_SECONDS = 60.0


class Clone(FullHost):
    """It doesn't `notice_address` if its node advertises a router's address."""

    def __init__(self, world: FullWorld, number: int, original: FullHost, notice_address: bool) -> None:
        super().__init__(world, number)
        self.original = original
        shutil.copytree(original.layout.data_root, self.layout.data_root, dirs_exist_ok=True)
        if notice_address:
            links = self.layout.swarm / "links.json"
            OwnAddresses(links, lambda _address: "eth0").current(host_of(original.address))
            self.addresses = OwnAddresses(links, lambda _address: "", lambda _link: host_of(self.address))


class HostCopiesWorld(FullWorld):
    """Clones of the leader, a follower and a worker live through all faults. Then a manager is restored."""

    async def _found(self) -> None:
        await super()._found()
        self.clones: list[Clone] = []
        await self.pass_time(5.0)
        for original in (self.hosts[0], self.hosts[1], self.hosts[-1]):
            await self._clone(original)

    async def _clone(self, original: FullHost) -> None:
        def standing() -> tuple[object, ...]:
            node = self.judge.store.view.node(original.node_id)
            return original.agent.session_id, node.status, node.manager_status, self.leader().manager.raft.term

        before = standing()
        clone = Clone(self, FIRST_CLONE_NUMBER + len(self.clones), original, self.chance.random() < 0.5)
        self.clones.append(clone)
        self.say(f"-- {clone.name} is booted as a clone of {original.name}")
        clone.boot()
        await self.until(lambda: self._is_reported(clone), NOTICE_SECONDS, lambda: f"{clone.name} is reported")
        await self.pass_time(8.0)
        assert standing() == before, f"{clone.name} has disturbed {original.name}"

    def _is_reported(self, clone: Clone) -> bool:
        texts = [finding.text for finding in clone_findings(self.judge.store.view)]
        return any(clone.address in text and host_of(clone.original.address) in text for text in texts)

    async def _use(self, until: float) -> None:
        for clone in self.clones:
            self.loop.call_at(self.chance.uniform(self.loop.now, until), self._reboot, clone)
        await super()._use(until)

    def _reboot(self, host: FullHost, disk: Path | None = None) -> None:
        host.power_off()
        if disk is not None:
            shutil.rmtree(host.layout.data_root)
            disk.rename(host.layout.data_root)
        host.power_on()
        host.boot()

    async def _judge_end(self) -> None:
        await self._clone(max(self.hosts, key=lambda host: (host is not self.leader(), len(host.engine.runs))))
        for clone in self.clones:
            assert not clone.part.state.admission.granted.is_set(), f"{clone.name} has had a session"
            assert not clone.engine.list(), f"{clone.name} has containers"
            assert clone.manager is None, f"{clone.name} runs a manager"
            clone.power_off()
        await self._restore_manager()
        await self.until(
            lambda: not any(clone_findings(self.judge.store.view)), NOTICE_SECONDS, lambda: "the findings are over"
        )
        await super()._judge_end()

    async def _restore_manager(self) -> None:
        managers = [host for host in self.hosts if host.manager is not None]
        if len(managers) < 2:
            return
        host = self.chance.choice(managers)
        snapshot = shutil.copytree(host.layout.data_root, self.directory / "snapshot")
        await self._clients[0].run(self.loop.now + 5.0, self.pass_time)
        await self.settle("managers-recover", self._unrecovered, RECOVERY_SECONDS)
        self.say(f"-- {host.name} is put back to its snapshot")
        self._reboot(host, snapshot)
        lives = host.lives
        await self.pass_time(10.0)
        await self.settle("managers-recover", self._unrecovered, RECOVERY_SECONDS)
        assert host.lives == lives, f"the daemon of {host.name} has ended"
