"""The full world: three or five managers with the real Raft, and clients whose histories must be linearizable."""

from __future__ import annotations

import asyncio
import os
import shutil
import sqlite3
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

from shoal.ca.root import make_request
from shoal.daemon.host.layout import SwarmMembership
from shoal.daemon.swarm.credentials import Credentials
from shoal.daemon.swarm.joining import prepare_founding
from shoal.model.node_port import CertificateCall
from shoal.model.objects import Node
from shoal.model.specs import ClusterSpec, DispatcherConfig, InitRequest, RaftConfig
from shoal.model.states import NodeState, Role
from tests.sim.cluster.clients import NAMES, Client, History
from tests.sim.cluster.full_host import FullHost
from tests.sim.cluster.host import Host
from tests.sim.cluster.world import World

FOUNDING_SECONDS = 60.0
LAST_READ_SECONDS = 30.0
CATCHING_UP_SECONDS = 10.0
CLIENTS = 4


class KillableConnection(sqlite3.Connection):
    """A killed daemon closes no database, which Python 3.13 and later would warn of."""

    def __del__(self) -> None:
        self.close()


class FullWorld(World):
    has_disks = True

    def __init__(self, seed: int, says: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, says)
        self.directory = Path(tempfile.mkdtemp(prefix="shoal-sim-", dir=scratch()))
        self.managers_at_first = managers = self.chance.choice([3, 3, 3, 5])
        workers = self.chance.randint(1, 2) if managers == 5 else self.chance.randint(1, 3)
        self.count = managers + workers
        self.chaos_seconds = self.chance.choice([20.0, 30.0, 45.0])
        self.plan += f", {managers} managers, {workers} workers, {self.chaos_seconds:.0f} s"
        self.history = History()
        self._clients = [
            Client(f"c{number}", self.loop, self.hosts, self.history, f"client {seed} {number}")
            for number in range(CLIENTS)
        ]

    def run(self) -> World:
        try:
            with mock.patch("sqlite3.connect", partial(sqlite3.connect, factory=KillableConnection)):
                return super().run()
        finally:
            shutil.rmtree(self.directory, ignore_errors=True)

    def leader(self) -> Host | None:
        leading = [h for h in self.hosts if h.manager is not None and h.manager.is_leader]
        return max(leading, key=lambda host: host.manager.raft.term, default=None)

    async def change_leader(self) -> None:
        await self.call(lambda manager: manager.raft.transfer_leadership())

    async def _use(self, until: float) -> None:
        await asyncio.gather(super()._use(until), *(client.run(until, self.pass_time) for client in self._clients))

    # -- creating the swarm

    async def _found(self) -> None:
        self.hosts.extend(FullHost(self, number) for number in range(1, self.count + 1))
        self._set_distances()
        founder = self.hosts[0]
        actions: list[Any] = []

        async def begin(host: FullHost) -> None:
            spec = ClusterSpec(
                raft=RaftConfig(
                    snapshot_interval=self.chance.choice([40, 150, 1000]),
                    log_entries_for_slow_followers=self.chance.choice([5, 50, 500]),
                ),
                dispatcher=DispatcherConfig(heartbeat_period=self.chance.choice([2, 5]) * 1_000_000_000),
            )
            request = InitRequest(listen_addr=host.address, advertise_addr=host.address, spec=spec)
            membership, made = prepare_founding(request, host.layout, host.clock, host.ids)
            actions.extend(self.with_settings(made))
            host.layout.write_membership(membership)

        async def write_first(part: Any) -> None:
            await part.manager.wait_until_leading()
            await part.manager.store.update(lambda _view: actions)

        founder.on_started = write_first
        founder.found = begin
        founder.boot()
        await self.until(
            lambda: founder.part is not None and self._nodes_ready(1), FOUNDING_SECONDS, lambda: "the founder is ready"
        )
        founder.on_started = None
        for host in self.hosts[1:]:
            await self._join(founder, host, host.number <= self.managers_at_first)
        await self.until(
            lambda: self._nodes_ready(self.count) and self._voters() == self.managers_at_first,
            FOUNDING_SECONDS,
            lambda: "all are in",
        )

    def _set_distances(self) -> None:
        kind = self.chance.choice(["near", "near", "far", "mixed"])
        for one in self.hosts:
            for other in self.hosts:
                if one is not other and kind != "near":
                    most = 0.04 if kind == "far" else self.chance.choice([0.001, 0.02, 0.1])
                    self.network.far[(one.address, other.address)] = self.chance.uniform(0.0005, most)
        self.plan += f", {kind}"

    async def _join(self, founder: FullHost, host: FullHost, is_manager: bool) -> None:
        manager = founder.manager
        tokens = manager.store.view.cluster().join_tokens
        made = make_request()
        token = tokens.manager if is_manager else tokens.worker
        answer = await manager.authority.admit(CertificateCall(request=made.request, token=token))
        Credentials(host.layout.certificate_files, host.clock).store(made.key, answer.certificate, answer.root)
        host.layout.write_membership(
            SwarmMembership(
                node_id=answer.node_id,
                cluster_id=answer.cluster_id,
                raft_id=0,
                advertise_address=host.address,
                listen_address=host.address,
                node_number=answer.node_number,
                managers=answer.managers,
            )
        )
        host.boot()
        if is_manager:
            # one after the other, as an operator would do it
            number = host.number
            await self.until(lambda: self._voters() == number, FOUNDING_SECONDS, lambda: f"{host.name} votes")

    def _nodes_ready(self, count: int) -> bool:
        leader = self.leader()
        if leader is None:
            return False
        nodes = leader.manager.store.view.all(Node)
        return len(nodes) == count and all(node.status.state == NodeState.READY for node in nodes)

    def _voters(self) -> int:
        leader = self.leader()
        return 0 if leader is None else sum(member.is_voter for member in leader.manager.raft.members())

    # -- checks after the faults

    def _unrecovered(self) -> str:
        if wrong := super()._unrecovered():
            return wrong
        leader = self.leader().manager
        view = leader.store.view
        for host in self.hosts:
            node = view.get(Node, host.node_id)
            if (host.manager is not None) != (node.spec.role == Role.MANAGER):
                return f"{host.name} is to be {node.spec.role} and has a manager: {host.manager is not None}"
        members = leader.raft.members()
        claimed = {n.manager_status.raft_id for n in view.find(Node) if n.manager_status is not None}
        if claimed != {m.raft_id for m in members} or not all(m.is_voter for m in members):
            return f"members {members}, claimed {claimed}"
        managers = [host for host in self.hosts if host.manager is not None]
        return ", ".join(f"{h.name} lags" for h in managers if h.manager.raft.applied_index < leader.raft.applied_index)

    async def _judge_end(self) -> None:
        for name in NAMES:
            for host in self.hosts:
                if host.manager is not None:
                    seen = await self._clients[0].read(name, host, LAST_READ_SECONDS)
                    self.judge.check("managers-recover", seen != "failed", f"{host.name} does not answer")
        await self.settle("one-log", self._different_stores, CATCHING_UP_SECONDS)
        await self.settle("log-is-on-disk", self._unwritten_logs, CATCHING_UP_SECONDS)
        wrong = self.history.judge()
        self.judge.check("linearizable", not wrong, wrong)
        await super()._judge_end()

    def _unwritten_logs(self) -> str:
        """Read the files. A manager that restarts would get lost entries from the others, and hide the fault."""
        rafts = {host.name: host.manager.raft for host in self.hosts if host.manager is not None}
        return ", ".join(
            f"the disk of {name} lacks entry {raft.applied_index}"
            for name, raft in rafts.items()
            if raft._loop.database.load().last_index() < raft.applied_index
        )

    def _different_stores(self) -> str:
        """Return whose store differs from the one derived from the log, if any; one member may still lag briefly."""
        for host in self.hosts:
            if host.manager is not None and (different := self.judge.states_equal(host.manager)):
                return f"{host.name} has another store: {different}"
        return ""


def scratch() -> str | None:
    """Return a directory in memory, if there is one, where fsync is free."""
    return "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
