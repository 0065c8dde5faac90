"""The dispatcher: tracks which nodes are available through one session per node. Runs on the leader only.

A node is READY while its session lasts. How the session ends decides how soon the node counts as DOWN:
- The link was closed: the node has a moment to reconnect. A daemon that announced its restart has longer, because its
  containers keep running. During an upgrade it has as long as that takes (`core/cluster/restarts.py`).
- The link went silent: the host or the network has failed, so the node is DOWN at once. But if the leader's own host
  has just been paused, that is the likely cause, and the node has time to reconnect.
- Three heartbeats were missed though the host responds: the daemon hangs, so the node is DOWN at once.
If the owner has set a heartbeat period, a node has three of them to reconnect after a closed or silent link.
The status also says whether the host is up, in which case its tasks may still answer (`core/dispatch/traffic.py`).
A new leader gives all nodes three heartbeat periods to connect, and more while they keep arriving: the rest may be
waiting in its own queue. A node that is refused still runs its tasks, so it isn't DOWN for as long as it keeps asking.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from itertools import islice

import structlog

from shoal.core.cluster.restarts import is_excused
from shoal.core.cluster.shutdown import LEFT_MESSAGE, connected_status, shutdown_stage
from shoal.core.data.backups.recipe_keys import worker_obstacle
from shoal.core.dispatch.session_pace import manager_silence_seconds, opening_seconds
from shoal.core.services.stateful import SILENCE_BEFORE_DOWN_NS, has_own_heartbeat
from shoal.errors import Forbidden, NotFound, ShoalError
from shoal.language.predecessor import why_too_old
from shoal.lib.backoff import Backoff
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.lib.units import SECOND_NS
from shoal.manager.sessions.clones import CloneGuard
from shoal.manager.sessions.monitoring import NodeLinks
from shoal.manager.sessions.node_reports import write_node_report
from shoal.manager.sessions.session import (
    HeartbeatMissed,
    NodeLeft,
    NodeRestarting,
    Session,
    SessionEnded,
    heartbeat_seconds,
    max_silence_seconds,
)
from shoal.manager.sessions.session_feed import SessionFeed
from shoal.manager.sessions.silent_nodes import SilenceRecorder
from shoal.model.actions import PatchNode
from shoal.model.base import replace
from shoal.model.messages import EndSession, OpenSession
from shoal.model.node_port import Identity
from shoal.model.objects import Node, NodeStatus, node_name
from shoal.model.states import HostState, NodeCause, NodeState, ShutdownStage
from shoal.rpc.link import Link, LinkClosed, LinkSilent, PeerHangs
from shoal.store.store import MAX_ACTIONS_PER_ENTRY, Planned, Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

LEADER_CHANGED = 'Node moved to "unknown" state due to leadership change in cluster'
# how long a node may take to reconnect after its link was closed
RETURN_SECONDS = 2.0
# how long a refused node may take to ask again
ASKING_SECONDS = 5.0
HEARTBEAT_WATCH_SECONDS = 1.0
# the longest time a link may go without an acknowledgement, plus time for the first link to open
MEMBER_SILENCE_SECONDS = 3.5
ROLL_CALL_SECONDS = 60.0
# from this length on, a pause of the leader costs it its links
OWN_PAUSE_SECONDS = 3.0
MAX_RETRY_SECONDS = 2.0

IsHostUp = Callable[[int], Awaitable[bool]]


class Dispatcher:
    """Serves the sessions of nodes while this manager is the leader.

    Args:
        store: the replicated store.
        ids: generates session ids.
        is_host_up: returns whether the host of another manager responds, by the manager's id in the group. A new leader
            has no sessions to judge by yet.
        monitoring: gets the sessions' messages about disks and load.
    """

    def __init__(
        self, store: Store, ids: Ids, is_host_up: IsHostUp | None = None, monitoring: NodeLinks | None = None
    ) -> None:
        self._monitoring = monitoring
        self._is_host_up = is_host_up
        self._store = store
        self._ids = ids
        self._leads_since_ns = store.clock.now_ns()
        self._sessions: dict[str, Session] = {}
        self.silences = SilenceRecorder(store)
        self._clones = CloneGuard(store, self._sessions)
        self._serving: set[asyncio.Task[None]] = set()
        self._absences: dict[str, asyncio.Task[None]] = {}
        self._stopping = False
        self._roll_call = asyncio.Lock()
        # when a node last connected that had been ready under the previous leader
        self._arrival_at = -math.inf
        # when the watch of heartbeats last ran, and when it last found that this process had been suspended
        self._looked_at, self._resumed_at = math.inf, -math.inf
        self._feed = SessionFeed(store)
        self.network_failures = self._feed.network_failures
        self._background: tuple[asyncio.Task[None], ...] = ()

    async def watch_nodes(self) -> None:
        """Expect the nodes again from time to time, so that none without a session stays ready.

        Raises:
            ShoalError: the nodes' state could not be written.
        """
        while True:
            await asyncio.sleep(ROLL_CALL_SECONDS)
            await self.expect_nodes()

    async def expect_nodes(self) -> None:
        """Give every node that was ready under the previous leader time to connect. Until then it gets no new tasks.

        Raises:
            ShoalError: the nodes' state could not be written.
        """

        def plan(view: View) -> Planned[bool]:
            patches = (
                PatchNode(
                    id=node.id,
                    status=replace(
                        node.status, state=NodeState.UNKNOWN, message=LEADER_CHANGED, cause=NodeCause.LEADER_CHANGED
                    ),
                )
                for node in view.find(Node)
                if node.status.state == NodeState.READY and not self._is_watched(node.id)
            )
            actions = tuple(islice(patches, MAX_ACTIONS_PER_ENTRY))
            return Planned(actions, len(actions) == MAX_ACTIONS_PER_ENTRY)

        # each entry is planned afresh: an older plan would overwrite the status of nodes that have connected since
        has_more = True
        while has_more:
            async with self._roll_call:
                has_more = await self._store.update(plan)
        for node in self._store.view.find(Node):
            if node.status.state == NodeState.UNKNOWN and not self._is_watched(node.id):
                self._mark_down_later(node.id, self._grace_seconds(), "heartbeat failure", HostState.UNKNOWN)

    def _is_watched(self, node_id: str) -> bool:
        return node_id in self._sessions or node_id in self._absences

    def _grace_seconds(self) -> float:
        return max_silence_seconds(self._store.view)

    def _chosen_grace_seconds(self, node_id: str) -> float:
        """Return three heartbeat periods if the owner has set them, else 0. A host that shuts down isn't waited for."""
        view = self._store.view
        node = view.node(node_id)
        if node is None or shutdown_stage(node) or not has_own_heartbeat(view.cluster()):
            return 0.0
        return self._grace_seconds()

    async def stop(self) -> None:
        """End all sessions because this manager lost the lead or the daemon stops. No node is marked DOWN for that."""
        self._stopping = True
        await cancel_and_wait(*self._serving, *self._absences.values(), *self._background)
        self._serving.clear()
        self._absences.clear()

    async def wait_for_gateways(self) -> None:
        """Wait until the nodes serve the routes that the store has now, or some have had enough time."""
        await self._feed.wait_for_gateways()

    def gets_traffic(self, task_id: str) -> bool:
        return self._feed.gets_traffic(task_id)

    def session_of(self, node_id: str) -> Session | None:
        """Return a node's session, None if it has none on this manager."""
        return self._sessions.get(node_id)

    async def serve(self, link: Link, identity: Identity, address: str) -> None:
        """Serve a node's session over `link` until it ends.

        Args:
            link: carries the session; the node sends the first message.
            identity: the node, as identified by its certificate.
            address: the node's address as seen from here, for its status.
        """
        task = asyncio.current_task()
        assert task is not None, "sessions are served in asyncio tasks"
        if not self._background:
            works = {
                "session feed": self._feed.run,
                "heartbeats": self._watch_heartbeats,
                "clones": self._clones.forget_absent,
            }
            self._background = tuple(
                asyncio.create_task(supervise(name, work), name=name) for name, work in works.items()
            )
        self._serving.add(task)
        task.add_done_callback(self._serving.discard)
        try:
            async with asyncio.timeout(opening_seconds(manager_silence_seconds(self._store.view.count(Node)))):
                opening = await link.receive()
            if not isinstance(opening, OpenSession) or opening.node_id != identity.node_id:
                raise Forbidden("the first message must be open-session from the node named in the certificate")
            if self._store.view.get(Node, identity.node_id) is None:
                # a deposed leader that hasn't noticed yet may lack recently joined nodes
                await self._store.barrier()
            if (node := self._store.view.get(Node, identity.node_id)) is None:
                await link.send(EndSession(reason=f"node {identity.node_id} is not part of this swarm", removed=True))
                raise NotFound(f"node {identity.node_id} not found")
            if reason := self._why_refused(node, opening, address):
                await self._note_refusal(node, reason)
                await link.send(EndSession(reason=reason))
                return
            if (refusal := await self._clones.refusal(node, opening, address)) is not None:
                await link.send(refusal)
                return
            self.silences.note_opening(node, opening)
            await self._serve(link, identity, address, opening)
        except asyncio.CancelledError:
            await _send_end(link, "this manager is no longer the leader")
            raise
        finally:
            link.close()

    def _why_refused(self, node: Node, opening: OpenSession, address: str) -> str:
        if reason := why_too_old(f"node {node_name(node, node.id)}", opening.description.shoal_version):
            return reason
        described = replace(node, description=opening.description, status=replace(node.status, address=address))
        return worker_obstacle(self._store.view, described)

    async def _note_refusal(self, node: Node, reason: str) -> None:
        """Say why a node stays away. It can't be told to stop its tasks, so they must not be replaced."""
        if node.id in self._sessions:
            return
        status = replace(node.status, message=reason)
        if node.status.state != NodeState.DOWN:
            status = replace(status, state=NodeState.UNKNOWN, cause=NodeCause.REFUSED)
            self._end_absence(node.id)
            self._mark_down_later(node.id, self._grace_seconds() + ASKING_SECONDS, reason, HostState.UNKNOWN)
        if status != node.status:
            patch = PatchNode(id=node.id, status=status)
            await self._store.update(lambda view: [patch] if view.node(node.id) is node else [])

    async def _serve(self, link: Link, identity: Identity, address: str, opening: OpenSession) -> None:
        node_id = identity.node_id
        session = Session(self._store, self._feed, link, self._ids, opening, identity.role, self._leads_since_ns)
        previous = self._sessions.get(node_id)
        if previous is not None:
            if previous.run_id == session.run_id:
                previous.streams.detach()
            previous.end("replaced by a new session of this node")
        self._sessions[node_id] = session
        self._end_absence(node_id)
        if self._is_expected(node_id):
            self._arrival_at = asyncio.get_running_loop().time()
        status = connected_status(opening.shutdown, address)
        try:
            # a roll call that was planned before this session must be written first, or the node would stay unknown
            async with self._roll_call:
                pass
            await write_node_report(self._store, node_id, opening, status, opening.ended)
            _log.info("node is ready", node=node_id, session=session.id, address=address)
            await session.run(self._monitoring)
        except (HeartbeatMissed, PeerHangs) as error:
            self._session_lost(session, node_id, 0.0, error.message)
        except NodeLeft as error:
            self._session_lost(session, node_id, 0.0, error.message, HostState.LOST)
        except LinkSilent as error:
            left_seconds = max(0.0, self._chosen_grace_seconds(node_id) - SILENCE_BEFORE_DOWN_NS / SECOND_NS)
            self._session_lost(session, node_id, left_seconds, error.message, HostState.LOST)
        except NodeRestarting as error:
            self._session_lost(session, node_id, self._grace_seconds(), error.message)
        except SessionEnded as error:
            await _send_end(link, error.message)
            self._session_lost(session, node_id, RETURN_SECONDS, error.message)
        except LinkClosed as error:
            self._session_lost(
                session, node_id, max(RETURN_SECONDS, self._chosen_grace_seconds(node_id)), error.message
            )
        except ShoalError as error:
            await _send_end(link, error.message)
            self._session_lost(session, node_id, RETURN_SECONDS, error.message)
        finally:
            if node_id not in self._absences:
                self._session_lost(session, node_id, RETURN_SECONDS, "the session was interrupted")
            if self._sessions.get(node_id) is session:
                del self._sessions[node_id]

    async def _watch_heartbeats(self) -> None:
        """End the sessions of nodes that miss their heartbeats, not counting time while this process was suspended.

        Most nodes send none, because their links notice silence.
        """
        loop = asyncio.get_running_loop()
        self._looked_at = loop.time()
        while True:
            await asyncio.sleep(HEARTBEAT_WATCH_SECONDS)
            now = loop.time()
            suspended_seconds = max(0.0, now - self._looked_at - 2 * HEARTBEAT_WATCH_SECONDS)
            if now - self._looked_at > OWN_PAUSE_SECONDS:
                self._resumed_at = now
            self._looked_at = now
            silence_seconds = self._grace_seconds()
            for session in self._sessions.values():
                session.heard_at += suspended_seconds
                if session.has_heartbeats and now - session.heard_at > silence_seconds:
                    session.miss_heartbeats()

    def _session_lost(
        self, session: Session, node_id: str, within_seconds: float, reason: str, host: HostState = HostState.UP
    ) -> None:
        if self._sessions.get(node_id) is not session or self._stopping:
            return
        _log.info("session ended", node=node_id, session=session.id, reason=reason)
        if self._was_paused():
            within_seconds = max(within_seconds, self._grace_seconds())
        self._mark_down_later(node_id, within_seconds, reason, host)

    def _was_paused(self) -> bool:
        """Whether this process has just been suspended, be it so recently that the watch hasn't run since."""
        now = asyncio.get_running_loop().time()
        return now - self._looked_at > OWN_PAUSE_SECONDS or now - self._resumed_at < MEMBER_SILENCE_SECONDS

    def _end_absence(self, node_id: str) -> None:
        if (absence := self._absences.pop(node_id, None)) is not None:
            absence.cancel()

    def _mark_down_later(self, node_id: str, within_seconds: float, reason: str, host: HostState) -> None:
        task = asyncio.create_task(self._mark_down(node_id, within_seconds, reason, host), name=f"absence of {node_id}")
        self._absences[node_id] = task

        def ended(done: asyncio.Task[None]) -> None:
            if self._absences.get(node_id) is done:
                del self._absences[node_id]

        task.add_done_callback(ended)

    async def _is_member_dead(self, node_id: str) -> bool:
        """Return whether the node is a manager whose host does not respond."""
        node = self._store.view.get(Node, node_id)
        if node is None or node.manager_status is None or self._is_host_up is None:
            return False
        return not await self._is_host_up(node.manager_status.raft_id)

    def _can_ask_about(self, node_id: str) -> bool:
        node = self._store.view.node(node_id)
        return node is not None and node.manager_status is not None and self._is_host_up is not None

    def _is_expected(self, node_id: str) -> bool:
        node = self._store.view.node(node_id)
        return (
            node is not None
            and node.status.state == NodeState.UNKNOWN
            and node.status.cause == NodeCause.LEADER_CHANGED
        )

    async def _wait_for_arrivals(self, node_id: str) -> None:
        """Wait until no expected node has arrived for a heartbeat period, if this is one of them."""
        loop = asyncio.get_running_loop()
        while self._is_expected(node_id):
            left_seconds = self._arrival_at + heartbeat_seconds(self._store.view) - loop.time()
            if left_seconds <= 0:
                return
            await asyncio.sleep(left_seconds)

    async def _wait_for_restart(self, node_id: str) -> None:
        while (node := self._store.view.node(node_id)) is not None:
            if not is_excused(self._store.view, node, self._store.clock.now_ns()):
                return
            await asyncio.sleep(HEARTBEAT_WATCH_SECONDS)

    async def _mark_down(self, node_id: str, within_seconds: float, reason: str, host: HostState) -> None:
        first_wait_seconds = min(within_seconds, MEMBER_SILENCE_SECONDS)
        await asyncio.sleep(first_wait_seconds)
        if await self._is_member_dead(node_id):
            # right after a crash, nobody may have tried to connect to it again yet
            host = host if host == HostState.UP else HostState.LOST
            if self._chosen_grace_seconds(node_id):
                await asyncio.sleep(within_seconds - first_wait_seconds)
        else:
            if host == HostState.UNKNOWN and self._can_ask_about(node_id):
                host = HostState.UP
            await asyncio.sleep(within_seconds - first_wait_seconds)
            await self._wait_for_arrivals(node_id)
        if host != HostState.LOST:
            await self._wait_for_restart(node_id)
        backoff = Backoff(max_seconds=MAX_RETRY_SECONDS)
        cause = NodeCause.LEFT if reason == LEFT_MESSAGE else ""
        while (node := self._store.view.get(Node, node_id)) is not None and node_id not in self._sessions:
            if node.status.state == NodeState.DOWN:
                # written again nevertheless: an entry that makes it ready may still be on its way
                host, reason, cause = node.status.host, node.status.message, node.status.cause
            elif stage := shutdown_stage(node):
                host = HostState.LOST
                if stage == ShutdownStage.STOPPED:
                    reason, cause = node.status.message, node.status.cause
            status = NodeStatus(
                state=NodeState.DOWN, message=reason, cause=cause, address=node.status.address, host=host
            )
            try:
                await self._write(PatchNode(id=node_id, status=status))
            except ShoalError as error:
                _log.warning("node status could not be written, will retry", node=node_id, reason=error.message)
                await asyncio.sleep(backoff.next_delay_seconds())
            else:
                _log.warning("node is down", node=node_id, reason=reason)
                return

    async def _write(self, patch: PatchNode) -> None:
        await self._store.update(lambda _view: (patch,))


async def _send_end(link: Link, reason: str) -> None:
    """Send the reason for ending a session, if the node still listens."""
    try:
        async with asyncio.timeout(1.0):
            await link.send(EndSession(reason=reason))
    except (LinkClosed, TimeoutError):
        return
