"""The agent: the node's end of its session with a manager."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

import structlog

from shoal.agent.monitoring import LeaderLink
from shoal.agent.streams.server import StreamServer
from shoal.agent.worker import Worker
from shoal.core.cluster.shutdown import LEFT_MESSAGE
from shoal.core.dispatch.overlay import changed_data_path, data_path_digest
from shoal.core.dispatch.session_pace import MIN_OPENING_SECONDS, opening_seconds
from shoal.errors import ShoalError
from shoal.lib.backoff import Backoff
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.model.base import replace
from shoal.model.floating_address import AddressRequest
from shoal.model.messages import (
    Assignments,
    DescribeNode,
    EndSession,
    Heartbeat,
    ImagePulled,
    Message,
    NetworkAcknowledged,
    NetworkUpdate,
    NodeChanged,
    OpenSession,
    OpenStream,
    PullImage,
    SessionOpened,
    StatusAcknowledged,
    StreamRefused,
)
from shoal.model.monitoring import CheckNode, CollectImages, KeepImage, NeededImages, WatchLoad
from shoal.model.netstate import DataPath, NetworkChange
from shoal.model.objects import NodeDescription
from shoal.model.states import ShutdownStage
from shoal.rpc.link import Frames, Link, LinkClosed

_log = structlog.get_logger(__name__)

MAX_RETRY_SECONDS = 2.0
GOODBYE_TIMEOUT_SECONDS = 1.0
# The leader answers once the node's report is on the managers' disks, which may be slow. The link notices a dead one.
REGISTRATION_SECONDS = 30.0
# the number of concurrent streams that managers may open on this node
MAX_STREAMS = 512


class LeaderElsewhere(LinkClosed):
    """The dialled manager isn't the leader, and has named the one that is."""


class NodeObserver(Protocol):
    """What the agent reports to the daemon."""

    async def dial(self) -> Link:
        """Connect to the manager that serves sessions, as far as it is known."""

    async def dial_stream(self, stream_id: str) -> Frames:
        """Open a stream that the manager of the current session requested. Raises Unavailable, NotFound."""

    def handle_node(self, changed: NodeChanged) -> None:
        """Apply what the swarm says about this node: its role, the managers' addresses, the trusted roots."""

    def session_refused(self, ended: EndSession) -> None:
        """A manager refused a session: another one leads, or this node was removed from the swarm."""


class MeshNetwork(Protocol):
    """The node's network, as the agent uses it."""

    async def change(self, change: NetworkChange) -> None:
        """Apply a new network state; returns once kernel and resolver have it."""

    async def wait_for_routes(self) -> None:
        """Wait until the gateway has the state too."""


class Agent:
    """Keeps a session with a manager, and passes what it receives to the worker and the network.

    Args:
        node_id: id of this node.
        describe: returns the current node description.
        keeper: connects to managers, and learns what the swarm wants from this node.
        worker: runs the tasks.
        network: applies network state.
        streams: serves managers' requests about containers on this node.
        introduce: adds to the first message of a session which host it comes from.
    """

    def __init__(
        self,
        node_id: str,
        describe: Callable[[], NodeDescription],
        keeper: NodeObserver,
        worker: Worker,
        network: MeshNetwork,
        streams: StreamServer,
        introduce: Callable[[OpenSession], OpenSession] = lambda opening: opening,
    ) -> None:
        self._introduce = introduce
        self._node_id = node_id
        self._describe = describe
        self._keeper = keeper
        self._worker = worker
        self._network = network
        self._streams = streams
        self._open_streams: set[asyncio.Task[None]] = set()
        self._leads_since_ns = 0
        self._works: set[asyncio.Task[None]] = set()
        self.session_id = ""
        self._heartbeat_period_seconds = 5.0
        self._opening_seconds = MIN_OPENING_SECONDS
        self._description_changed = asyncio.Event()
        self._described = DescribeNode(description=NodeDescription())
        self._describing = asyncio.Lock()
        self._link: Link | None = None
        self._monitoring = LeaderLink()
        self._had_session = False
        # as managers have last described it, in this session or an earlier one
        self._data_path = DataPath()
        self._stage = self.confirmed_stage = ShutdownStage.NONE
        self._has_signed_off = False
        worker.stamps.on_change = self.report_description

    def carry(self, monitoring: LeaderLink) -> None:
        """Let sessions from now on carry the messages of the node's monitoring."""
        self._monitoring = monitoring
        monitoring.revisions = self._worker.revisions
        monitoring.tasks = self._worker.tasks_with_revisions

    async def announce_stop(self, for_good: bool) -> None:
        """Tell the manager that this node leaves the swarm, or that its daemon restarts. Best effort."""
        ending = EndSession(reason="the daemon is stopping; its containers keep running", returns=True)
        if for_good:
            ending = EndSession(reason=LEFT_MESSAGE, removed=True)
        elif self._stage:
            ending = EndSession(reason="the host is shutting down")
        await self._send_end(ending)

    def announce_shutdown(self, stage: ShutdownStage) -> None:
        """Tell the leader, and any later one, how far the host's shutdown has come."""
        self._stage = stage
        self.report_description()

    async def sign_off(self) -> None:
        """Make a leader that doesn't know shutdowns count this node as down at once, and open no further session."""
        self._has_signed_off = True
        await self._send_end(EndSession(reason="the host is shutting down", removed=True))

    async def _send_end(self, ending: EndSession) -> None:
        if self._link is None or not self.session_id:
            return
        with contextlib.suppress(LinkClosed, TimeoutError):
            async with asyncio.timeout(GOODBYE_TIMEOUT_SECONDS):
                await self._link.send(ending)

    def reconnect(self, reason: str) -> None:
        """End the current session; a new one is opened at once."""
        if self._link is not None:
            _log.info("reopening the session", node=self._node_id, reason=reason)
            self._link.close()

    def report_description(self) -> None:
        """Send the node's description now, if it has changed, instead of with the next heartbeat."""
        self._description_changed.set()

    async def run(self) -> None:
        """Keep a session open forever."""
        try:
            await self._keep_session()
        finally:
            await cancel_and_wait(*self._open_streams)

    async def _keep_session(self) -> None:
        backoff = Backoff(max_seconds=MAX_RETRY_SECONDS)
        redirected = False
        while True:
            if self._has_signed_off:
                await asyncio.Event().wait()
            try:
                self._link = link = await self._keeper.dial()
                with contextlib.closing(link):
                    await self._serve(link, backoff)
            except LeaderElsewhere:
                # follow a redirection at once only the first time: two managers that name each other are retried with
                # back-off
                redirected = not redirected
                if redirected:
                    continue
            except (ShoalError, OSError, TimeoutError) as error:
                redirected = False
                _log.info("session lost", node=self._node_id, reason=str(error))
            self.session_id = ""
            self._link = None
            await asyncio.sleep(backoff.next_delay_seconds())

    async def _serve(self, link: Link, backoff: Backoff) -> None:
        ended = await self._worker.ended_tasks()
        described = self._described = self._describe_node(self._describe())
        opening = OpenSession(
            node_id=self._node_id,
            description=described.description,
            volumes=described.volumes,
            stamps=described.stamps,
            takes_upkeep=bool(self._monitoring.parts),
            had_session=self._had_session,
            data_path_digest=data_path_digest(self._data_path) if self._data_path.peers else "",
            shutdown=described.shutdown,
            ended=ended,
        )
        await link.send(self._introduce(opening))
        async with asyncio.timeout(max(self._opening_seconds, REGISTRATION_SECONDS)):
            opened = await link.receive()
        if not isinstance(opened, SessionOpened):
            raise await self._handle_refusal(opened)
        if opened.leads_since_ns != self._leads_since_ns:
            # no request of a former leader may be carried out after one of this leader
            await cancel_and_wait(*self._open_streams)
            self._leads_since_ns = opened.leads_since_ns
        self.session_id = opened.session_id
        self._heartbeat_period_seconds = opened.heartbeat_period_seconds
        self._had_session = True
        backoff.reset()
        self._worker.report_all()
        for serve in self._monitoring.begin_session(link if opened.takes_upkeep else None):
            self._begin(supervise("monitoring", serve), "monitoring")
        # holds only the latest, which includes the earlier ones
        applied = asyncio.Queue[NetworkAcknowledged](maxsize=1)
        tasks = [
            asyncio.create_task(self._receive(link, applied)),
            asyncio.create_task(self._acknowledge(link, applied)),
            asyncio.create_task(self._send_reports(link)),
            asyncio.create_task(self._beat(link, opened)),
        ]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._monitoring.begin_session(None)
            await cancel_and_wait(*tasks)
            await cancel_and_wait(*self._works)
        for task in done:
            task.result()

    async def _handle_refusal(self, answer: Message) -> LinkClosed:
        """Act on an answer that opens no session, and return the error for it."""
        if not isinstance(answer, EndSession):
            return LinkClosed("the manager opened no session")
        self._keeper.session_refused(answer)
        if answer.removed or answer.is_clone:
            await cancel_and_wait(*self._open_streams)
        return LeaderElsewhere(answer.reason) if answer.leader_address else LinkClosed(answer.reason)

    async def _receive(self, link: Link, applied: asyncio.Queue[NetworkAcknowledged]) -> None:
        while True:
            message = await link.receive()
            match message:
                case Assignments():
                    self._worker.handle(message)
                case NetworkUpdate():
                    await self._network.change(self._with_data_path(message.change))
                    acknowledged = NetworkAcknowledged(version=message.change.version)
                    if applied.full():
                        applied.get_nowait()
                    applied.put_nowait(acknowledged)
                case StatusAcknowledged():
                    self._worker.acknowledge(message.sequence)
                case NodeChanged():
                    self._heartbeat_period_seconds = message.heartbeat_period_seconds
                    self._opening_seconds = opening_seconds(message.manager_silence_seconds)
                    self.confirmed_stage = message.shutdown
                    self._worker.handle_policy(message.allowed)
                    self._keeper.handle_node(message)
                case PullImage():
                    self._begin(self._pull(link, message), "pull ahead")
                case NeededImages() | KeepImage() | CollectImages() | WatchLoad() | CheckNode() | AddressRequest():
                    self._begin(self._monitoring.handle(message), "monitoring")
                case OpenStream():
                    await self._begin_stream(link, message.stream_id)
                case EndSession():
                    self._keeper.session_refused(message)
                    raise LinkClosed(message.reason)
                case _:
                    raise ShoalError(f"a manager does not send {type(message).__name__}")

    async def _acknowledge(self, link: Link, applied: asyncio.Queue[NetworkAcknowledged]) -> None:
        """Confirm changes of the network once the gateway has them: the leader then stops the tasks that they drop."""
        while True:
            acknowledged = await applied.get()
            await self._network.wait_for_routes()
            await link.send(acknowledged)

    def _with_data_path(self, change: NetworkChange) -> NetworkChange:
        """Return a change with the whole data path, where the manager has left out what this node knows."""
        if change.data_path is not None:
            self._data_path = change.data_path
        elif change.data_path_change is not None:
            self._data_path = changed_data_path(self._data_path, change.data_path_change)
        elif not (change.complete and self._data_path.peers):
            return change
        return replace(change, data_path=self._data_path, data_path_change=None)

    async def _begin_stream(self, link: Link, stream_id: str) -> None:
        if len(self._open_streams) >= MAX_STREAMS:
            reason = f"the node already serves {MAX_STREAMS} streams: end some and try again"
            await link.send(StreamRefused(stream_id=stream_id, message=reason))
            return
        task = asyncio.create_task(self._serve_stream(link, stream_id), name="stream")
        self._open_streams.add(task)
        task.add_done_callback(self._open_streams.discard)

    def _begin(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        """Start a task that is cancelled when the session ends."""
        task = asyncio.create_task(work, name=name)
        self._works.add(task)
        task.add_done_callback(self._works.discard)
        return task

    async def _pull(self, link: Link, request: PullImage) -> None:
        if not request.task_id:
            await self._worker.prefetch(request.revision)
            return
        refused = await self._worker.pull_ahead(request.revision)
        with contextlib.suppress(LinkClosed):
            await link.send(ImagePulled(task_id=request.task_id, refused=refused))

    async def _serve_stream(self, link: Link, stream_id: str) -> None:
        try:
            frames = await self._keeper.dial_stream(stream_id)
        except ShoalError as error:
            _log.info("could not open a stream", reason=error.message)
            with contextlib.suppress(LinkClosed):
                await link.send(StreamRefused(stream_id=stream_id, message=error.message))
            return
        await self._streams.serve(frames)

    async def _send_reports(self, link: Link) -> None:
        while True:
            report = await self._worker.next_report()
            # managers take a volume that a prepared task's node doesn't list for one that is not on its disk
            await self._send_description(link, self._described.description)
            await link.send(report)

    def _describe_node(self, description: NodeDescription) -> DescribeNode:
        return DescribeNode(
            description=replace(description, shared_volumes=self._worker.shared_volumes()),
            volumes=self._worker.volumes(),
            stamps=self._worker.stamps.report(),
            shutdown=self._stage,
        )

    async def _send_description(self, link: Link, description: NodeDescription) -> None:
        async with self._describing:
            fresh = self._describe_node(description)
            if fresh != self._described:
                self._described = fresh
                await link.send(fresh)

    async def _beat(self, link: Link, opened: SessionOpened) -> None:
        loop = asyncio.get_running_loop()
        last_beat = loop.time()
        while True:
            try:
                async with asyncio.timeout_at(last_beat + self._heartbeat_period_seconds):
                    await self._description_changed.wait()
                self._description_changed.clear()
            except TimeoutError:
                last_beat = loop.time()
                if opened.wants_heartbeats:
                    await link.send(Heartbeat(session_id=opened.session_id))
            await self._send_description(link, self._describe())
