"""A node's session: sends assignments, network state and changes of the node itself, and receives task statuses.

A session remembers what it has sent, and a new session starts over with the full state. The dispatcher tracks which
nodes have sessions and decides what the end of a session means.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable
from functools import partial

from shoal.ca.root import issuer_of
from shoal.core.data.volumes.anonymous import plan_keeping
from shoal.core.dispatch.assign import SentAssignments, diff
from shoal.core.dispatch.prefetch import upcoming_service
from shoal.core.dispatch.session_pace import heartbeat_period_seconds, manager_silence_seconds
from shoal.core.routes.changes import gateway_change
from shoal.core.services.defaults import HEARTBEAT_PERIOD_NS
from shoal.core.settings.swarm import ALLOW
from shoal.errors import ShoalError, Unavailable
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.group.certificates import managers_of, role_to_certify
from shoal.manager.group.root_change import active_root
from shoal.manager.sessions.monitoring import NodeLinks
from shoal.manager.sessions.network_feed import NetworkFeed
from shoal.manager.sessions.node_reports import write_node_report
from shoal.manager.sessions.session_feed import SessionChanges, SessionFeed, Subscription
from shoal.manager.sessions.shutdowns import enter_stage
from shoal.manager.sessions.streams import NodeStreams
from shoal.model.actions import Action, PatchTask
from shoal.model.base import replace
from shoal.model.messages import (
    Assignments,
    DescribeNode,
    EndSession,
    Heartbeat,
    ImagePulled,
    NetworkAcknowledged,
    NetworkUpdate,
    NodeChanged,
    OpenSession,
    PullImage,
    ReportStatus,
    SessionOpened,
    StatusAcknowledged,
    StreamRefused,
    TaskReport,
)
from shoal.model.monitoring import FromNode
from shoal.model.netstate import DataPath, DataPathChange, IngressState, NetworkChange, OverlayUpdate
from shoal.model.objects import Cluster, Meta, Node, NodeDescription, NodeStatus, Task, TaskStatus
from shoal.model.routes import GatewayState
from shoal.model.states import Role, ShutdownStage, TaskState
from shoal.rpc.link import Link, LinkClosed, may_be_network_fault
from shoal.store.store import Planned, Store
from shoal.store.view import View

# changes made in quick succession are sent together: the first one waits this long for more
ASSIGNMENT_DEBOUNCE_SECONDS = 0.005
# Changes that only affect other nodes' tasks wait longer, because the node applies each to every client's namespace.
NETWORK_DEBOUNCE_SECONDS = 0.025
MAX_REPORTS_QUEUED = 10_000
# a node counts as hung after this many missed heartbeats
MAX_HEARTBEATS_MISSED = 3


class SessionEnded(Unavailable):
    """The leader ends the session and sends the reason to the node."""


class NodeLeft(SessionEnded):
    """The node has left the swarm and will not return."""


class NodeRestarting(SessionEnded):
    """The node's daemon is restarting while its containers keep running."""


class HeartbeatMissed(SessionEnded):
    """The node has missed three heartbeats although its host responds."""


class Session:
    """A session with one node.

    Args:
        store: the replicated store.
        feed: selects the changes that concern this node.
        link: carries the session.
        ids: generates ids for the session and its streams.
        opening: the node's first message; its node id has been checked against the certificate.
        certified_role: the role in the node's certificate.
        leads_since_ns: as in `SessionOpened`.
    """

    def __init__(
        self,
        store: Store,
        feed: SessionFeed,
        link: Link,
        ids: Ids,
        opening: OpenSession,
        certified_role: Role,
        leads_since_ns: int,
    ) -> None:
        self._leads_since_ns = leads_since_ns
        self.id = ids.new()
        self.run_id = opening.run_id
        self._feed = feed
        self.streams = NodeStreams(link, ids)
        self._store = store
        self._ids = ids
        self._link = link
        self._node_id = opening.node_id
        self._certified_role = certified_role
        self._sent = SentAssignments()
        self._node_sent: NodeChanged | None = None
        self._supports_monitoring = opening.takes_upkeep
        self._pulls: set[str] = set()
        self._ingress_sent: IngressState | None = None
        self._data_path_sent = feed.network().find_data_path(opening.data_path_digest)
        # by service: the revision whose image the node was last told to fetch ahead
        self._prefetched: dict[str, int] = {}
        self._routes_sent: GatewayState | None = None
        # Whether the node sends heartbeats, and when it last sent something; the dispatcher watches that.
        self.has_heartbeats = not link.notices_silence
        self.heard_at = asyncio.get_running_loop().time()
        self._reports: asyncio.Queue[ReportStatus] = asyncio.Queue(MAX_REPORTS_QUEUED)
        self._announced_stage = opening.shutdown
        self._confirmed_stage = ShutdownStage.NONE
        self._stage_announced = asyncio.Event()
        self._ending: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def run(self, monitoring: NodeLinks | None = None) -> None:
        """Serve the session until it ends. `monitoring` gets its messages, if the node has that part.

        Raises:
            LinkClosed, LinkSilent: the link was closed, or the node went silent.
            SessionEnded, HeartbeatMissed: the leader ended the session.
        """
        period_seconds = heartbeat_seconds(self._store.view)
        monitoring = monitoring if self._supports_monitoring else None
        await self._link.send(
            SessionOpened(
                session_id=self.id,
                heartbeat_period_seconds=period_seconds,
                wants_heartbeats=self.has_heartbeats,
                takes_upkeep=monitoring is not None,
                leads_since_ns=self._leads_since_ns,
            )
        )
        self.streams.begin()
        tasks = [
            asyncio.create_task(self._send_assignments()),
            asyncio.create_task(self._write_reports()),
            asyncio.create_task(self._receive(monitoring)),
            asyncio.create_task(self._follow_shutdown()),
        ]
        try:
            with (
                monitoring.connected(self._node_id, self._link) if monitoring is not None else contextlib.nullcontext()
            ):
                done, _ = await asyncio.wait((*tasks, self._ending), return_when=asyncio.FIRST_COMPLETED)
            if any(may_be_network_fault(task.exception()) for task in done):
                self.streams.detach()
        finally:
            await cancel_and_wait(*tasks)
            self.streams.close("the node's session ended")
            self._link.close()
        for task in done:
            error = task.exception()
            if error is not None:
                raise error

    def end(self, reason: str) -> None:
        """End the session and send `reason` to the node."""
        self._end_with(SessionEnded(reason))

    def miss_heartbeats(self) -> None:
        """End the session because the node has missed too many heartbeats."""
        self._end_with(HeartbeatMissed("heartbeat failure"))

    def _end_with(self, error: SessionEnded) -> None:
        if not self._ending.done():
            self._ending.set_exception(error)
            # the session may end for another reason first
            self._ending.exception()

    async def _follow_shutdown(self) -> None:
        while True:
            while (stage := self._announced_stage) > self._confirmed_stage:
                await enter_stage(self._store, self._feed, self._node_id, stage)
                self._confirmed_stage = stage
                await self._send_node(self._store.view)
            self._stage_announced.clear()
            await self._stage_announced.wait()

    async def _send_assignments(self) -> None:
        subscription = self._feed.subscribe(self._node_id)
        try:
            while True:
                await subscription.wait()
                await asyncio.sleep(ASSIGNMENT_DEBOUNCE_SECONDS)
                await subscription.wait_for_tasks(NETWORK_DEBOUNCE_SECONDS)
                await self._send_changes(subscription, subscription.take())
        finally:
            self._feed.unsubscribe(self._node_id, subscription)

    async def _send_changes(self, subscription: Subscription, changes: SessionChanges) -> None:
        view = self._store.view
        if changes.everything or changes.node:
            await self._send_node(view)
        # no waiting from here until both messages are made: the feed must know of every task that is to stop
        network = self._feed.network()
        assignments = self._assignments(view, changes)
        # The network update goes first. A task that starts then finds its network, and a task that must stop has been
        # removed from load balancing before it is told to.
        update = self._network_update(subscription, changes, network)
        if update is not None:
            await self._link.send(update)
        if assignments is not None:
            await self._link.send(assignments)
        await self._send_pulls(view, changes)
        for message in self._prefetches(view, changes):
            await self._link.send(message)

    def _prefetches(self, view: View, changes: SessionChanges) -> list[PullImage]:
        """Return the requests for new images of the services that the node runs. No task waits for their results."""
        if changes.everything:
            found: Iterable[Task | None] = view.tasks_of_node(self._node_id)
        else:
            found = (view.get(Task, id_) for id_ in changes.tasks)
        messages = []
        for task in found:
            service = upcoming_service(view, task) if task is not None and task.node_id == self._node_id else None
            if service is None or self._prefetched.get(service.id) == service.spec_version:
                continue
            self._prefetched[service.id] = service.spec_version
            if (revision := view.revision(service.id, service.spec_version)) is not None:
                messages.append(PullImage(task_id="", revision=revision))
        if messages:
            self._prefetched = {id_: version for id_, version in self._prefetched.items() if view.service(id_)}
        return sorted(messages, key=lambda each: each.revision.id)

    async def _send_pulls(self, view: View, changes: SessionChanges) -> None:
        """Tell the node to pull images for tasks that will replace others on this node."""
        if changes.everything:
            found: Iterable[Task | None] = view.tasks_to_pull_for(self._node_id)
        else:
            found = (view.get(Task, id_) for id_ in changes.tasks)
        for task in found:
            if task is None or not self._must_pull(task) or task.id in self._pulls:
                continue
            self._pulls.add(task.id)
            await self._link.send(PullImage(task_id=task.id, revision=view.revision_of(task)))

    def _must_pull(self, task: Task) -> bool:
        is_requested = task.pull_node_id == self._node_id and not task.pulled
        return is_requested and task.is_wanted and task.status.state <= TaskState.PENDING

    async def _write_pulled(self, pulled: ImagePulled) -> None:
        self._pulls.discard(pulled.task_id)

        def plan(view: View) -> list[Action]:
            task = view.get(Task, pulled.task_id)
            if task is None or not self._must_pull(task):
                return []
            if pulled.refused is not None and pulled.refused.state == TaskState.REJECTED:
                return [PatchTask(id=task.id, node_id=self._node_id, status=pulled.refused)]
            return [PatchTask(id=task.id, pulled=True)]

        await self._store.batch(plan)

    def _network_update(
        self, subscription: Subscription, changes: SessionChanges, network: NetworkFeed
    ) -> NetworkUpdate | None:
        """Return the changes to the node's network state, None if there are none."""
        ingress = network.mesh if network.mesh is not self._ingress_sent else None
        data_path, data_path_change = self._data_path_update(changes, network, has_new_mesh=ingress is not None)
        self._ingress_sent = network.mesh
        before = frozenset[str]() if changes.everything else subscription.networks
        wanted = subscription.networks
        if changes.everything or changes.tasks:
            wanted = network.networks_of_node(self._node_id)
        subscription.networks = wanted
        overlays: list[OverlayUpdate | None] = [network.full_update(id_) for id_ in sorted(wanted - before)]
        changed = sorted(changes.services.keys() & wanted & before)
        overlays += [network.partial_update(id_, changes.services[id_]) for id_ in changed]
        removed = tuple(sorted(before - wanted))
        path_differs = data_path is not None or data_path_change is not None
        gateway = None
        if network.routes.state is not self._routes_sent:
            sent, state = self._routes_sent, network.routes.state
            self._routes_sent = state
            gateway = gateway_change(sent, state)
        has_news = ingress is not None or gateway is not None or path_differs or overlays or removed
        if not (has_news or changes.everything or changes.needs_acknowledgement):
            return None
        change = NetworkChange(
            version=network.version,
            ingress=ingress,
            data_path=data_path,
            data_path_change=data_path_change,
            overlays=tuple(overlay for overlay in overlays if overlay is not None),
            removed_network_ids=removed,
            complete=changes.everything,
            gateway=gateway,
        )
        return NetworkUpdate(change=change)

    def _data_path_update(
        self, changes: SessionChanges, network: NetworkFeed, has_new_mesh: bool
    ) -> tuple[DataPath | None, DataPathChange | None]:
        """Return the data path if the node doesn't have it: completely, or what has changed.

        An idle node gets it when the feed says so. Until then its own address is enough, unless ports are published.
        """
        if not changes.peers and self._feed.is_idle(self._node_id):
            is_used = bool(network.mesh.all_ports or network.routes.state.routes)
            if self._data_path_sent is None and not is_used:
                return network.own_data_path(self._node_id), None
            if self._data_path_sent is not None and not (has_new_mesh and is_used):
                return None, None
        before, after = self._data_path_sent, network.data_path
        self._data_path_sent = after
        if after is before:
            return None, None
        if before is None or changes.everything:
            return after, None
        return None, network.data_path_change(before)

    async def _send_node(self, view: View) -> None:
        """Send what has changed about the node itself, the managers or the root certificate."""
        node = view.get(Node, self._node_id)
        if node is None:
            await self._link.send(EndSession(reason=f"node {self._node_id} was removed from the swarm", removed=True))
            raise SessionEnded(f"node {self._node_id} was removed")
        cluster = view.cluster()
        changed = NodeChanged(
            # omit what the node itself reports, and what only managers need
            node=replace(
                node, meta=Meta(), description=NodeDescription(), status=NodeStatus(), volumes=None, data_homes=()
            ),
            managers=managers_of(view),
            roots=cluster.root_ca.certificate if cluster is not None and cluster.root_ca is not None else "",
            certificate_wanted=role_to_certify(node) != self._certified_role or _has_old_issuer(node, cluster),
            heartbeat_period_seconds=heartbeat_seconds(self._store.view),
            manager_silence_seconds=manager_silence_seconds(view.count(Node)),
            allowed=tuple(sorted(frozenset(ALLOW.of(cluster.spec.labels)))) if cluster is not None else (),
            shutdown=self._confirmed_stage,
        )
        if changed != self._node_sent:
            self._node_sent = changed
            await self._link.send(changed)

    def _assignments(self, view: View, changes: SessionChanges) -> Assignments | None:
        """Return assignments that the node doesn't have yet, examining only changed tasks."""
        if not changes.everything and not changes.tasks:
            return None
        if changes.everything:
            wanted, among = view.tasks_of_node(self._node_id), None
        else:
            found = [view.get(Task, id_) for id_ in changes.tasks]
            wanted = tuple(task for task in found if task is not None and task.node_id == self._node_id)
            among = changes.tasks
        return diff(self._sent, [self._feed.as_sent(task) for task in wanted], view, among)

    async def _receive(self, monitoring: NodeLinks | None) -> None:
        while True:
            message = await self._link.receive()
            self.heard_at = asyncio.get_running_loop().time()
            match message:
                case ReportStatus():
                    await self._reports.put(message)
                case Heartbeat():
                    pass
                case DescribeNode():
                    await write_node_report(self._store, self._node_id, message)
                    self._announced_stage = message.shutdown
                    self._stage_announced.set()
                case NetworkAcknowledged():
                    self._feed.acknowledge(self._node_id, message.version)
                case ImagePulled():
                    await self._write_pulled(message)
                case _ if monitoring and isinstance(message, FromNode):
                    monitoring.handle(self._node_id, message)
                case StreamRefused():
                    self.streams.refuse(message)
                case EndSession():
                    raise _ended_by_node(message)
                case _:
                    raise ShoalError(f"unexpected {type(message).__name__} from a node")

    def _with_note(self, report: TaskReport) -> TaskStatus:
        """Return a reported status with the leader's remark about the task's end, if there is one."""
        note = self._feed.note_of(report.task_id)
        status = report.status
        return replace(status, message=f"{status.message}; {note}") if note else status

    def _patches(self, view: View, messages: Iterable[ReportStatus]) -> list[Action]:
        """Return the patches for reported statuses. A new session reports all tasks, and few of them have changed."""
        patches: list[Action] = []
        patched: dict[str, Task] = {}
        for message in messages:
            for report in message.reports:
                task, status = view.get(Task, report.task_id), self._with_note(report)
                # nodes may report only their own tasks
                if task is None or task.node_id != self._node_id:
                    continue
                if task.id in patched or replace(status, applied_at_ns=task.status.applied_at_ns) != task.status:
                    patches.append(PatchTask(id=task.id, status=status))
                    patched[task.id] = replace(task, status=status)
        keeping = (task for task in patched.values() if task.status.kept_volumes)
        return [*patches, *plan_keeping(view, keeping, self._ids.new)]

    async def _write(self, messages: list[ReportStatus]) -> None:
        if any(report.status.kept_volumes for message in messages for report in message.reports):
            # this may write a service, which a client or a loop can change meanwhile
            await self._store.update_with_retries(lambda view: Planned(self._patches(view, messages), None))
        else:
            await self._store.batch(partial(self._patches, messages=messages))

    async def _write_reports(self) -> None:
        """Write reported statuses; all that are queued share a log entry."""
        while True:
            reports = [await self._reports.get()]
            while not self._reports.empty():
                reports.append(self._reports.get_nowait())
            await self._write(reports)
            await self._link.send(StatusAcknowledged(sequence=reports[-1].sequence))


def heartbeat_seconds(view: View) -> float:
    """Return the heartbeat period of nodes."""
    cluster = view.cluster()
    configured_ns = (cluster.spec.dispatcher.heartbeat_period if cluster else 0) or HEARTBEAT_PERIOD_NS
    return heartbeat_period_seconds(configured_ns / 1e9, view.count(Node))


def max_silence_seconds(view: View) -> float:
    """Return how long a node whose host responds may send nothing before it counts as hung."""
    return MAX_HEARTBEATS_MISSED * heartbeat_seconds(view)


def _ended_by_node(message: EndSession) -> ShoalError:
    if message.removed:
        return NodeLeft(message.reason)
    return NodeRestarting(message.reason) if message.returns else LinkClosed(message.reason)


def _has_old_issuer(node: Node, cluster: Cluster | None) -> bool:
    """Return whether a node's certificate was issued by a root other than the active one."""
    issuer = node.description.certificate_issuer_public_key
    if cluster is None or cluster.root_ca is None or not issuer:
        return False
    return issuer != issuer_of(active_root(cluster).certificate).public_key
