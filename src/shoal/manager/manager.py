"""The manager of this node: store, consensus, control, and the leader's loops while it is the leader."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import structlog

from shoal.ca.tokens import make_join_token, make_unlock_key
from shoal.core.dispatch.session_pace import tick_factor
from shoal.core.tasks.reachability import is_down
from shoal.core.validation.swarm import LOG_ENTRIES_FOR_SLOW_FOLLOWERS, SNAPSHOT_INTERVAL_ENTRIES
from shoal.errors import NotFound, NotLeader, ShoalError, Unavailable
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.manager.control.attachments import AttachmentControl
from shoal.manager.control.requests import Control
from shoal.manager.external_calls import ExternalCalls
from shoal.manager.group.certificates import CertificateAuthority
from shoal.manager.group.consensus import ConsensusEngine
from shoal.manager.group.membership import MemberControl
from shoal.manager.group.raft_transport import RaftTransport, is_refused
from shoal.manager.group.root_change import Signer, root_rotation
from shoal.manager.leader import RESUME_SECONDS, Leader
from shoal.manager.leases.promises import Promises
from shoal.manager.migrations import migrate_at_election
from shoal.manager.sessions.remote_containers import RemoteContainers
from shoal.manager.sessions.session import max_silence_seconds
from shoal.manager.sessions.streams import NodeStreams
from shoal.manager.status.majority import MajorityWatch
from shoal.manager.status.own_disk import OwnDiskAlarm
from shoal.manager.status.task_output import read_output
from shoal.manager.volumes.work import StateSource
from shoal.model.messages import EndSession
from shoal.model.node_port import Acknowledged, Identity, ManagerAddress, MemberHello
from shoal.model.objects import Node
from shoal.model.states import NodeState
from shoal.model.status.consensus import ConsensusStatus
from shoal.raft.driver import NO_LEADER, RaftDriver
from shoal.rpc.dialer import Dialer
from shoal.rpc.link import Link
from shoal.rpc.relay import OPEN_SECONDS, ManagerEnd
from shoal.rpc.tls import ExternalContext
from shoal.store.store import Store

_log = structlog.get_logger(__name__)

HEALTH_PATH = "/health"
# on this path the leader opens streams to nodes for other managers
RELAY_PATH = "/nodes/{id}/stream"
HEALTH_TIMEOUT_SECONDS = 5.0
HOST_TIMEOUT_SECONDS = 1.0
LEADER_WAIT_SECONDS = 20.0
# longer than a node may take to open a stream, so that the leader can report its timeout
RELAY_TIMEOUT_SECONDS = OPEN_SECONDS + 1.0
# how often to check, while waiting for a leader, whether an election is still possible
LOST_QUORUM_PERIOD_SECONDS = 0.5
# the time between winning an election and the start of the leader's loops, or the leader's first message
LEAD_SETTLES_SECONDS = 0.01

OpenRaft = Callable[[Store, RaftTransport], Awaitable[ConsensusEngine]]


class Manager:
    """A manager from its start to its stop.

    Args:
        clock, ids: sources of time and ids.
        open_raft: starts the consensus engine with a store and a transport.
        dialer: connects to other managers.
        hello: identifies this manager to the others.
        known: addresses of managers that are not in the store yet.
        external_context: creates the TLS context for external CAs.
        outside: reaches registries and webhooks.
    """

    def __init__(
        self,
        clock: Clock,
        ids: Ids,
        open_raft: OpenRaft,
        dialer: Dialer,
        hello: MemberHello,
        promises_file: Path,
        known: tuple[ManagerAddress, ...] = (),
        external_context: ExternalContext | None = None,
        outside: ExternalCalls | None = None,
    ) -> None:
        self._clock = clock
        self.promises = Promises(clock, promises_file)
        self._ids = ids
        self._open_raft = open_raft
        self.dialer = dialer
        self._known = known
        self._hello = hello
        self.store = Store(clock)
        signer = Signer(clock, external_context)
        self.control = Control(
            self.store,
            ids,
            self.store.clock,
            make_join_token=lambda root: make_join_token(root, ids),
            make_unlock_key=lambda: make_unlock_key(ids),
            signer=signer,
        )
        self.attachments = AttachmentControl(self.store, ids, self.store.clock)
        self.authority = CertificateAuthority(self.store, signer, ids)
        self.remote_containers = RemoteContainers(self.open_stream)
        self._outside = dataclasses.replace(
            outside or ExternalCalls(), read_output=partial(read_output, self.remote_containers, self.store)
        )
        self.majority = MajorityWatch(self.store, hello.raft_id, lambda: self.has_quorum, self._outside.post)
        self._own_disk = OwnDiskAlarm(
            self.store,
            hello.raft_id,
            lambda: self.raft.leader_id not in (0, hello.raft_id),
            self._outside.disk_fault,
            self._outside.post,
        )
        self.transport = RaftTransport(dialer, hello, self._known_address)
        # set by the daemon before the start
        self.state_source: StateSource | None = None
        self._raft: ConsensusEngine | None = None
        self._leader: Leader | None = None
        self._leading = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._sessions: set[asyncio.Task[None]] = set()
        # by node id: when it last called while there was no leader
        self._called_at_seconds: dict[str, float] = {}

    # -- who leads

    @property
    def raft(self) -> ConsensusEngine:
        """The consensus engine."""
        if self._raft is None:
            raise Unavailable("the manager on this node is starting or stopping")
        return self._raft

    @property
    def uses_etcd(self) -> bool:
        """Whether the swarm's state is in an etcd, so that managers don't exchange it themselves."""
        return not isinstance(self.raft, RaftDriver)

    @property
    def is_leader(self) -> bool:
        """Whether this manager is the leader and its loops are running."""
        return self._raft is not None and self._raft.is_leader and self._leader is not None

    @property
    def is_current(self) -> bool:
        """Whether this manager's store is up to date, as far as it can tell."""
        return self._raft is not None and self._raft.has_quorum() and self.store.view.cluster() is not None

    @property
    def has_quorum(self) -> bool:
        """Whether a leader backed by a quorum is known."""
        return self.raft.has_quorum()

    @property
    def outage(self) -> str:
        """Why no leader can be elected at present; empty if one can, or if there is one."""
        return self.raft.outage()

    @property
    def member_control(self) -> MemberControl | None:
        """Changes the Raft group's members; None unless this manager is the leader."""
        return self._leader.member_control if self._leader is not None and self.is_leader else None

    @property
    def leader(self) -> Leader:
        """What runs only on the leader. Raises NotLeader."""
        if self._leader is None or not self.is_leader:
            raise NotLeader("only the leader does this", self.leader_address)
        return self._leader

    @property
    def leader_node_id(self) -> str:
        """The leader's node id, empty if unknown."""
        leader_id = self._leader_id
        for node in self.store.view.managers():
            if leader_id and node.manager_status is not None and node.manager_status.raft_id == leader_id:
                return node.id
        return self.transport.node_id_of(leader_id) if leader_id else ""

    @property
    def _leader_id(self) -> int:
        """The leader's Raft id, 0 if it has been silent: a learner never notices elections by itself."""
        return self.raft.leader_id if self.raft.has_quorum() or self.raft.is_leader else 0

    @property
    def leader_address(self) -> str:
        """The address of the leader's node port, empty if unknown."""
        leader_id = self._leader_id
        return self.transport.address_of(leader_id) if leader_id else ""

    def _known_address(self, raft_id: int) -> str:
        for node in self.store.view.managers():
            if node.manager_status is not None and node.manager_status.raft_id == raft_id:
                return node.manager_status.address
        return next((manager.address for manager in self._known if manager.raft_id == raft_id), "")

    def reachability(self, node_id: str) -> str:
        """Return `reachable`, `unreachable` or `unknown` for the manager on a node."""
        node = self.store.view.get(Node, node_id)
        if node is None or node.manager_status is None:
            return "unknown"
        return "reachable" if self._is_reachable(node.manager_status.raft_id) else "unreachable"

    def _is_reachable(self, raft_id: int) -> bool:
        """A follower doesn't hear from other followers, so it also believes the leader that one's node is down."""
        if not self.raft.is_reachable(raft_id):
            return False
        if self.is_leader or raft_id in (self.raft.raft_id, self.raft.leader_id):
            return True
        lost = (node.manager_status for node in self.store.view.nodes() if is_down(node))
        return all(status.raft_id != raft_id for status in lost if status is not None)

    def note_call(self, node_id: str) -> None:
        """Note a node's request. Without a leader, nodes keep asking the managers for a session."""
        if self.is_current:
            self._called_at_seconds.clear()
        elif self.store.view.node(node_id) is not None:
            self._called_at_seconds[node_id] = self._clock.monotonic()

    def hears_from(self, node_id: str) -> bool:
        """Return whether this manager, while it has no leader, knows a node to be alive."""
        if node_id == self._hello.node_id:
            return True
        node = self.store.view.node(node_id)
        member = node.manager_status if node is not None else None
        # Raft notices a dead manager sooner; an etcd that doesn't answer says nothing about managers
        if member is not None and not self.uses_etcd and not self.raft.is_reachable(member.raft_id):
            return False
        called_at = self._called_at_seconds.get(node_id)
        return called_at is not None and self._clock.monotonic() - called_at <= max_silence_seconds(self.store.view)

    def consensus_status(self) -> ConsensusStatus:
        """Return this manager's status in the Raft group."""
        members = self.raft.members()
        return ConsensusStatus(
            is_leader=self.is_leader,
            has_leader=self.raft.has_quorum(),
            term=self.raft.term,
            applied_index=self.raft.applied_index,
            members=len(members),
            members_reachable=sum(self._is_reachable(member.raft_id) for member in members),
        )

    async def wait_for_other_leader(self, address: str, timeout_seconds: float | None = None) -> None:
        """Wait until the manager at `address` is no longer the leader, or the time is up."""
        try:
            async with asyncio.timeout(timeout_seconds):
                while self.transport.address_of(self.raft.leader_id) == address:
                    await self.raft.wait_for_leader(other_than=self.raft.leader_id)
        except TimeoutError:
            return

    async def find_leader(self, timeout_seconds: float = LEADER_WAIT_SECONDS) -> str:
        """Return the address of the leader's node port, or an empty string if this manager leads. Waits for elections.

        Raises:
            Unavailable: there is no leader within the time.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_seconds
        while True:
            if self.is_leader:
                return ""
            address = self.leader_address
            if address and self._leader_id != self._hello.raft_id:
                return address
            remaining = deadline - loop.time()
            outage = self.outage
            if remaining <= 0 or outage:
                raise Unavailable(outage or NO_LEADER)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(remaining, LOST_QUORUM_PERIOD_SECONDS)):
                    await self._wait_for_leader()
            await asyncio.sleep(LEAD_SETTLES_SECONDS)

    async def _wait_for_leader(self) -> None:
        """Wait until this manager or another one is known to lead."""
        waits = [
            asyncio.ensure_future(self._leading.wait()),
            asyncio.ensure_future(self.raft.wait_for_leader(other_than=self._hello.raft_id)),
        ]
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()
            await asyncio.wait(waits)

    # -- life

    async def start(self) -> None:
        """Start the consensus engine, and the loops when this manager is elected."""
        self._raft = await self._open_raft(self.store, self.transport)
        if isinstance(self._raft, RaftDriver):
            self.transport.attach(self._raft)
            self._raft.set_loss_check(self.dialer.paths.is_any_lossy)
        self.store.attach(self._raft)
        self._tasks = [
            asyncio.create_task(supervise("leadership", self._follow_leadership), name="leadership"),
            asyncio.create_task(supervise("raft settings", self._follow_settings), name="raft settings"),
            asyncio.create_task(supervise("majority", self.majority.run), name="majority"),
            asyncio.create_task(supervise("own disk", self._own_disk.run), name="own disk"),
        ]

    async def stop(self) -> None:
        """Stop everything. Acknowledged writes are on disk."""
        await cancel_and_wait(*self._tasks, *self._sessions)
        if self._leader is not None:
            await self._leader.stop()
            self._leader = None
        if self._raft is not None:
            await self._raft.stop()
            self._raft = None
        await self.transport.stop()

    async def wait_until_leading(self) -> None:
        """Wait until this manager is the leader and its loops are running."""
        await self._leading.wait()

    async def _follow_settings(self) -> None:
        """Apply changes of the swarm's Raft settings and of the group's members."""
        follower = self.store.follow("cluster", "node")
        while True:
            cluster = self.store.view.cluster()
            if cluster is not None:
                raft = cluster.spec.raft
                self.raft.set_snapshots(
                    raft.snapshot_interval or SNAPSHOT_INTERVAL_ENTRIES,
                    raft.log_entries_for_slow_followers or LOG_ENTRIES_FOR_SLOW_FOLLOWERS,
                    raft.keep_old_snapshots or 0,
                )
            if self.is_current:
                self.transport.forget_except(member.raft_id for member in self.raft.members())
                self._adapt_to_size()
            await follower.wait()

    def _adapt_to_size(self) -> None:
        if not isinstance(self.raft, RaftDriver):
            return
        factor = self.transport.tick_factor = tick_factor(self.store.view.count(Node))
        self.raft.set_tick_factor(factor)
        if factor > 1:
            # when the leader dies, a new link between the others would wait behind the connections of all nodes
            self.transport.connect_to({member.raft_id for member in self.raft.members()} - {self._hello.raft_id})

    async def _follow_leadership(self) -> None:
        while True:
            await self.raft.wait_for_leadership(True)
            if not await migrate_at_election(self.store):
                await asyncio.sleep(RESUME_SECONDS)
                continue
            member_control = MemberControl(self.store, self.raft, self._check_reachable)
            rotation = root_rotation(self.store, lambda root: make_join_token(root, self._ids))
            self._leader = Leader(
                self.store, self._clock, self._ids, member_control, rotation, self._is_host_up, self._outside
            )
            self._leader.data_work.state_source = self.state_source
            self._leader.start()
            self._leading.set()
            _log.info("this manager leads", applied_index=self.raft.applied_index)
            await self.raft.wait_for_leadership(False)
            self._leading.clear()
            _log.info("this manager no longer leads")
            leader, self._leader = self._leader, None
            await leader.stop()

    async def _is_host_up(self, raft_id: int) -> bool:
        """Return whether a manager's host responds, be it by refusing connections while the daemon restarts."""
        if raft_id == self._hello.raft_id:
            return True
        if not self.uses_etcd:
            return self.transport.is_linked(raft_id)
        # These managers have no links to each other, so this one has to ask.
        address = self.transport.address_of(raft_id)
        try:
            await self.dialer.call(address, HEALTH_PATH, Acknowledged(), Acknowledged, HOST_TIMEOUT_SECONDS)
        except Unavailable as error:
            return is_refused(error)
        except ShoalError:
            return True
        return True

    async def _check_reachable(self, address: str) -> None:
        try:
            await self.dialer.call(address, HEALTH_PATH, Acknowledged(), Acknowledged, HEALTH_TIMEOUT_SECONDS)
        except ShoalError as error:
            raise Unavailable(
                f"could not connect to prospective new cluster member using its advertised address: {error.message}"
            ) from error

    # -- sessions

    async def serve_session(self, link: Link, identity: Identity, address: str) -> None:
        """Serve a node's session over `link` until it ends. A manager that isn't the leader refuses and names the
        leader.
        """
        leader = self._leader
        if leader is None or not self.is_leader:
            address = self.leader_address
            reason = "another manager is the leader" if address else self.outage or NO_LEADER
            await link.send(EndSession(reason=reason, leader_address=address))
            link.close()
            return
        try:
            await leader.dispatcher.serve(link, identity, address)
        except (ShoalError, TimeoutError) as error:
            _log.info("session ended", node=identity.node_id, reason=str(error))

    def accept(self, link: Link, identity: Identity, address: str) -> None:
        """Serve the session of this manager's own node in the background."""
        task = asyncio.create_task(self.serve_session(link, identity, address), name="own session")
        self._sessions.add(task)
        task.add_done_callback(self._sessions.discard)

    # -- streams to nodes

    async def open_stream(self, node_id: str) -> ManagerEnd:
        """Have a node open a stream for requests about its containers; the caller must close it.

        Raises:
            Unavailable: the node or the leader is down or does not respond in time, or the node doesn't support
                streams.
        """
        node = self.store.view.get(Node, node_id)
        name = f"{node.description.hostname} ({node_id})" if node is not None else node_id
        if node is None or node.status.state == NodeState.DOWN:
            raise Unavailable(f"node {name} is {'down' if node is not None else 'no longer part of the swarm'}")
        try:
            address = await self.find_leader(OPEN_SECONDS)
            if not address:
                return ManagerEnd(await self.streams_of(node_id).open(), name)
            path = RELAY_PATH.format(id=node_id)
            frames = await self.dialer.open_frames(address, path, RELAY_TIMEOUT_SECONDS, may_stall=True)
            return ManagerEnd(frames, name)
        except (Unavailable, NotFound) as error:
            raise Unavailable(f"node {name} cannot be reached: {error.message}") from error

    def streams_of(self, node_id: str) -> NodeStreams:
        """Return the streams of a node's session with this manager. Raises NotLeader, Unavailable if there is no
        session.
        """
        leader = self._leader
        if leader is None or not self.is_leader:
            raise NotLeader("only the leader has sessions with nodes", self.leader_address)
        session = leader.dispatcher.session_of(node_id)
        if session is None:
            raise Unavailable("it has no session with the leader")
        return session.streams

    def require_leader(self, what: str) -> None:
        """Raise NotLeader, with the leader's address, unless this manager is the leader."""
        if not self.is_leader:
            raise NotLeader(f"only the leader {what}", self.leader_address)
