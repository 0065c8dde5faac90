"""Consensus in memory: a manager leads while it runs and reaches most managers. Only the leader has a store."""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Callable, Iterable, Sequence

from shoal.core.bootstrap import first_actions
from shoal.errors import NotLeader, ShoalError, Unavailable
from shoal.manager.control.attachments import AttachmentControl
from shoal.manager.control.requests import Control
from shoal.manager.external_calls import ExternalCalls
from shoal.manager.group.root_change import Signer
from shoal.manager.leader import Leader
from shoal.model.actions import Action, Create, PatchNode
from shoal.model.node_port import Identity, JoinTokens
from shoal.model.objects import ManagerStatus, Node, RootCA
from shoal.model.specs import InitRequest, NodeSpec
from shoal.model.states import Availability, Role
from shoal.store.store import Store
from tests.sim.cluster.host import Host
from tests.sim.cluster.judge import Judge
from tests.sim.cluster.network import Connection, Listener, Network, Refused, Serve
from tests.sim.cluster.wires import MessageLink

CLUSTER_ID = "swarm"
ELECTION_PERIOD_SECONDS = 1.0
# after this long, nodes leave a manager whose process is stopped
TIMEOUT_SECONDS = 3.0


class Term:
    """A manager while it leads, and the consensus engine of its store."""

    def __init__(self, leadership: Leadership, host: Host) -> None:
        self._leadership = leadership
        self.host, self.process = host, host.process
        self.is_leader = True
        self.leader_id = host.number
        self.applied_index = leadership.judge.applied
        self._proposed: deque[tuple[bytes, asyncio.Future[object]]] = deque()
        self._over = asyncio.Event()
        self.store = Store(host.clock)
        self.store.restore(leadership.judge.store.snapshot())
        self.store.attach(self)
        host.let_writes_fail(self.store)
        signer = Signer(host.clock, None)
        self.control = Control(
            self.store, host.ids, self.store.clock, make_join_token=str, make_unlock_key=str, signer=signer
        )
        self.attachments = AttachmentControl(self.store, host.ids, self.store.clock)
        self.leader = Leader(self.store, host.clock, host.ids, outside=leadership.outside)
        host.machine.listener = Listener(self.process, self._admit)
        leadership.loop.create_task(self._lead(), context=self.process.context.copy())

    async def _lead(self) -> None:
        self.leader.start()
        await self._over.wait()
        await self.leader.stop()

    def _admit(self, path: str, identity: Identity) -> Serve:
        if path.startswith("/streams/"):
            return self._admit_stream(path.rpartition("/")[2], identity)
        return self._admit_session(identity)

    def _admit_stream(self, stream_id: str, identity: Identity) -> Serve:
        async def check() -> None:
            if self.leader.dispatcher.session_of(identity.node_id) is None:
                raise Refused("it has no session with the leader")

        async def serve(connection: Connection) -> None:
            session = self.leader.dispatcher.session_of(identity.node_id)
            if session is None or (awaited := session.streams._awaited.get(stream_id)) is None or awaited.done():
                connection.close()
                return
            await session.streams.take(stream_id, connection).wait_closed()

        return Serve(check, serve)

    def _admit_session(self, identity: Identity) -> Serve:
        async def check() -> None:
            if not self.is_leader:
                raise Refused("another manager is the leader")

        async def serve(connection: Connection) -> None:
            try:
                await self.leader.dispatcher.serve(MessageLink(connection), identity, connection.peer_machine.address)
            except (ShoalError, TimeoutError):
                return

        return Serve(check, serve)

    @property
    def has_quorum(self) -> bool:
        return self.process.is_alive and self._leadership.can_lead(self.host)

    async def propose(self, data: bytes) -> object:
        if not self.is_leader:
            raise NotLeader("this manager does not lead the swarm")
        loop = self._leadership.loop
        done = loop.create_future()
        self._proposed.append((data, done))
        if len(self._proposed) == 1:
            loop.call_later(
                self._leadership.commit_seconds * (1 + self.host.chance.random()), self.commit, context=loop.neutral
            )
        return await done

    async def read_barrier(self) -> int:
        if not self.is_leader:
            raise Unavailable("this manager is no longer the leader")
        return self.applied_index

    def commit(self) -> None:
        """Apply everything that was proposed, if most managers can be reached."""
        if self._proposed and self.is_leader and self.has_quorum:
            while self._proposed:
                data, done = self._proposed.popleft()
                result = self.apply(data)
                if not done.done():
                    done.set_result(result)

    def apply(self, data: bytes) -> object:
        self.applied_index += 1
        self._leadership.judge.note_entry(self.host, self.applied_index, data)
        return self.store.apply(self.applied_index, data)

    def end(self) -> None:
        """Lose the lead. Some of the waiting entries may have reached the next leader."""
        self.is_leader = False
        self._over.set()
        reached = self.host.chance.randint(0, len(self._proposed))
        for position, (data, done) in enumerate(self._proposed):
            if position < reached:
                self._leadership.judge.note_entry(self.host, self._leadership.judge.applied + 1, data)
            if not done.done():
                done.set_exception(NotLeader("this manager lost leadership; the change may still be made"))
                # its process may be dead
                done.exception()
        self._proposed.clear()
        self._leadership.loop.call_later(TIMEOUT_SECONDS, self._lose_nodes, context=self._leadership.loop.neutral)

    def _lose_nodes(self) -> None:
        for end in sorted(self.host.machine.ends, key=lambda end: end.number):
            if end.process is self.process and self.process.is_stopped and not end.peer.process.is_stopped:
                end.peer.abort()


class Leadership:
    """Elects leaders among `hosts`. The judge's store is the log that all managers agree on.

    `term`: None while nobody leads. `successor`: wins the next election if it can; otherwise chance decides.
    """

    def __init__(self, network: Network, judge: Judge, hosts: Sequence[Host], chance: random.Random) -> None:
        self.loop, self.judge = network.loop, judge
        self._network, self._hosts, self._chance = network, hosts, chance
        self.commit_seconds = 0.002
        self.outside: ExternalCalls | None = None
        self.term: Term | None = None
        self.successor: Host | None = None

    def found(self, managers: int, adjust: Callable[[Iterable[Action]], list[Action]] = list) -> None:
        """Make a swarm of all hosts and boot them. The first ones manage. `adjust` may change the first entry."""
        founder = self._hosts[0]
        ids = (CLUSTER_ID, founder.node_id, founder.ids.new())
        root, tokens = RootCA(certificate="", key=""), JoinTokens(worker="", manager="")
        actions = adjust(first_actions(InitRequest(), ids, root, tokens, founder.number, founder.address))
        actions += [Create(object=node_of(host, is_manager=host.number <= managers)) for host in self._hosts[1:]]
        self.judge.note_entry(founder, 1, self.judge.store.encode(actions))
        for host in self._hosts:
            host.boot()
        self._elect()

    def leader(self) -> Host | None:
        return self.term.host if self.term is not None and self.term.process.is_alive else None

    def members(self) -> list[Host]:
        view = self.judge.store.view
        return [host for host in self._hosts if (node := view.node(host.node_id)) and node.manager_status is not None]

    def reached_by(self, host: Host) -> list[Host]:
        """Return the members that answer this host."""
        well = (each for each in self.members() if each.is_well)
        return [each for each in well if self._network.carries_both_ways(host.machine, each.machine)]

    def can_lead(self, host: Host) -> bool:
        reached = self.reached_by(host)
        return host in reached and 2 * len(reached) > len(self.members())

    def depose(self) -> None:
        term, self.term = self.term, None
        if term is not None:
            term.end()

    def _elect(self) -> None:
        """Replace a leader that has no majority, and otherwise let the members follow the roles of the nodes."""
        if self._network.is_gone:
            return
        self.loop.call_later(ELECTION_PERIOD_SECONDS, self._elect, context=self.loop.neutral)
        if self.term is None:
            if candidates := [host for host in self._hosts if self.can_lead(host)]:
                winner = self.successor if self.successor in candidates else self._chance.choice(candidates)
                self.term, self.successor = Term(self, winner), None
                self.judge.leaders[len(self.judge.leaders) + 1] = self.term.leader_id
                self.judge.say(f"-- {winner.name} leads")
        elif not self.term.has_quorum:
            self.depose()
        else:
            self.term.commit()
            if change := self._next_change_of_members():
                self.term.apply(self.term.store.encode([change]))

    def _next_change_of_members(self) -> Action | None:
        for host in self._hosts:
            if (node := self.judge.store.view.node(host.node_id)) is None:
                continue
            if node.spec.role == Role.MANAGER and node.manager_status is None and host.is_well:
                return PatchNode(id=node.id, manager_status=ManagerStatus(raft_id=host.number, address=host.address))
            if node.spec.role == Role.WORKER and node.manager_status is not None and len(self.members()) > 1:
                return PatchNode(id=node.id, clear_manager_status=True)
        return None


def node_of(host: Host, is_manager: bool = False) -> Node:
    """Return the node of a host that has just joined."""
    spec = NodeSpec(role=Role.MANAGER if is_manager else Role.WORKER, availability=Availability.ACTIVE)
    member = ManagerStatus(raft_id=host.number, address=host.address) if is_manager else None
    return Node(id=host.node_id, spec=spec, number=host.number, manager_status=member)
