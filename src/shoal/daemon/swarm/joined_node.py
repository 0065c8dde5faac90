"""This node as part of a swarm, from joining to leaving: its agent, its certificate, and its manager if it has one.

What the swarm decides about the node (its role, the managers' addresses, the trusted roots) arrives over the agent's
session and is applied here. Nothing here depends on Docker's API.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial

import structlog

from shoal.agent.agent import Agent
from shoal.agent.data_requests import DataRequests
from shoal.agent.database import TaskDatabase
from shoal.agent.images import ImageSource
from shoal.agent.node_parts import NodeParts
from shoal.agent.shutdown import shut_down
from shoal.agent.streams.handlers import handler_table
from shoal.agent.streams.server import StreamServer
from shoal.agent.swarm_images import SwarmImages
from shoal.agent.worker import Worker
from shoal.core.pruning.protected import NodeTasks
from shoal.daemon.host.layout import SwarmMembership
from shoal.daemon.node_port.routes import PROMISE_PATH
from shoal.daemon.settings.addresses import data_path_host
from shoal.daemon.swarm.certificate_renewal import CertificateRenewal
from shoal.daemon.swarm.joined_state import JoinedState
from shoal.daemon.swarm.manager_host import ManagerHost
from shoal.daemon.swarm.manager_links import ManagerLinks
from shoal.daemon.swarm.node_runtime import NodeRuntime
from shoal.daemon.swarm.own_addresses import inner_addresses
from shoal.daemon.swarm.unlock_change import finish_change
from shoal.errors import Forbidden, Locked, Unavailable
from shoal.lib.disk import database_space
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.lib.threads import write_in_thread
from shoal.manager.images.needed import images_to_keep
from shoal.manager.manager import Manager
from shoal.model.base import replace
from shoal.model.containers.container import TASK_ID_LABEL, RunStatus
from shoal.model.events import Event
from shoal.model.messages import Assignments, EndSession, NodeChanged, OpenSession
from shoal.model.node_port import Acknowledged
from shoal.model.objects import Node, NodeDescription
from shoal.model.relay import ReachManager
from shoal.model.states import Role
from shoal.model.volumes.pool_calls import PromiseAge
from shoal.rpc.dialer import Dialer
from shoal.rpc.link import Frames, Link

_log = structlog.get_logger(__name__)

ANNOUNCE_SECONDS = 1.0
PREFER_OFFLINE_VARIABLE = "DOCKER_SERVICE_PREFER_OFFLINE_IMAGE"


class JoinedNode:
    """A node in a swarm.

    Args:
        runtime: the parts of the node that exist with or without a swarm.
        membership: what the node has stored about the swarm.
        failed: called when the manager can only recover by a restart of the daemon.
        unlock_key: decrypts the manager's data on disk; empty if it isn't encrypted.
    """

    def __init__(
        self,
        runtime: NodeRuntime,
        membership: SwarmMembership,
        failed: Callable[[BaseException], None],
        unlock_key: str = "",
    ) -> None:
        self._runtime = runtime
        self.state = JoinedState(runtime, membership, unlock_key)
        self.links = ManagerLinks(self.state, lambda: self.manager)
        self.manager_host = ManagerHost(self.state, self.links, self._renew_expired, self._reconnect, failed)
        self._renewal = CertificateRenewal(self.state, self.links, self.manager_host, self._reconnect)
        self._is_removed = False
        self._worker: Worker | None = None
        self._database: TaskDatabase | None = None
        self._agent: Agent | None = None
        self._tasks: list[asyncio.Task[None]] = []
        # each message is complete, so only the newest waits
        self._changes: asyncio.Queue[NodeChanged] = asyncio.Queue(1)

    @property
    def manager(self) -> Manager | None:
        """The manager on this node."""
        return self.manager_host.manager

    @property
    def membership(self) -> SwarmMembership:
        """What the node has stored about the swarm."""
        return self.state.membership

    @property
    def dialer(self) -> Dialer:
        """Opens connections to managers. Raises Unavailable while this node takes no part in the swarm."""
        return self.links.dialer

    async def start(self, founds: bool = False, forgets_others: bool = False) -> None:
        """Start taking part in the swarm, with a manager if that is the node's role.

        Args:
            founds: this node's manager creates the swarm.
            forgets_others: the manager continues alone (force-new-cluster).

        Raises:
            InvalidArgument: the node port can't listen on its address.
            Locked, WrongUnlockKey: the manager's data is encrypted, and the unlock key is missing or wrong.
        """
        layout, credentials, unlock_key = self._runtime.layout, self.state.credentials, self.state.unlock_key
        finish_change(layout.unlock_change, layout.data_key, credentials.files.key)
        credentials.repair()
        if credentials.is_locked():
            if not unlock_key:
                raise Locked
            credentials.unlock(unlock_key)
        self.links.open()
        await self._runtime.network.set_node_number(self.membership.node_number)
        if credentials.identity().role == Role.MANAGER and not await self._is_cloned_manager():
            await self.manager_host.start(founds, forgets_others)
        await write_in_thread(self._open_database)

    async def _is_cloned_manager(self) -> bool:
        admission, former_address = self.state.admission, self.membership.advertise_address
        if not admission.is_clone and self.state.advertised_address() != former_address and self._may_be_copy():
            await admission.look_for_original(self.dialer, former_address)
        return admission.is_clone

    def _may_be_copy(self) -> bool:
        """A copy of a disk has neither sessions nor running tasks."""
        admission = self.state.admission
        if admission.granted.is_set() or admission.has_moved:
            return False
        running = (each for each in self._runtime.engine.list() if each.state.status == RunStatus.RUNNING)
        return not any(TASK_ID_LABEL in each.config.labels for each in running)

    def _introduce(self, opening: OpenSession) -> OpenSession:
        admission = self.state.admission
        return replace(opening, run_id=admission.run_id, may_be_copy=self._may_be_copy(), is_clone=admission.is_clone)

    def _open_database(self) -> None:
        """The database keeps space in reserve, so it can be written on a full disk. Blocking."""
        path = self._runtime.layout.worker_database
        self._database = TaskDatabase(path)
        database_space.after_opening(path)

    def start_agent(self) -> None:
        """Start running assigned tasks, and renewing the certificate."""
        runtime, node_id = self._runtime, self.membership.node_id
        prefer_local = os.environ.get(PREFER_OFFLINE_VARIABLE, "") in ("1", "true")
        images = SwarmImages(runtime.engine, os.uname().machine, self.links.obtain_image)
        parts = NodeParts(
            node_id,
            self.describe(),
            runtime.engine,
            runtime.network,
            ImageSource(runtime.engine, prefer_local, images, runtime.monitoring.pull if runtime.monitoring else None),
            runtime.clock,
            runtime.own_networks,
        )
        assert self._database is not None, "`start` has opened it"
        self._worker = Worker(parts, self._database)
        data = DataRequests(runtime.engine, parts, runtime.layout.exec_root, self._ask_for_promise, self._last_promise)
        monitoring = runtime.monitoring
        read_usage, read_log = (monitoring.usage.handle, monitoring.read_route_log) if monitoring else (None, None)
        read_paths, read_top = (monitoring.paths.read, monitoring.read_top) if monitoring else (None, None)
        handlers = handler_table(data.handle, read_usage, self._reach_manager, read_log, read_paths, read_top)
        streams = StreamServer(runtime.engine, node_id, handlers)
        self._agent = Agent(node_id, self.describe, self, self._worker, runtime.network, streams, self._introduce)
        if runtime.monitoring is not None:
            self._agent.carry(runtime.monitoring.leader)
            runtime.monitoring.copier.obtain = self.links.obtain_image
            runtime.monitoring.paths.intermediary_id = lambda: self.links.session_intermediary_id
        self._worker.start(self._may_be_copy())
        self._tasks = [
            asyncio.create_task(supervise("agent", self._agent.run), name="agent"),
            asyncio.create_task(supervise("task database", self._database.run), name="task database"),
            asyncio.create_task(supervise("role", self._renewal.follow_role), name="role"),
            asyncio.create_task(supervise("certificate", self._renewal.run), name="certificate"),
            asyncio.create_task(supervise("holdings", self._follow_holdings), name="holdings"),
            asyncio.create_task(supervise("copies of volumes", data.sweep), name="copies of volumes"),
            asyncio.create_task(supervise("pool", data.keep_pool_lease), name="pool"),
            asyncio.create_task(supervise("node changes", self._follow_changes), name="node changes"),
            asyncio.create_task(supervise("address", self.manager_host.follow_address), name="address"),
        ]
        if monitoring is not None:
            recorders: dict[str, Callable[[], Awaitable[None]]] = {
                "usage": monitoring.usage.run,
                "presence": partial(monitoring.presence.run, node_id),
            }
            self._tasks += [asyncio.create_task(supervise(name, run), name=name) for name, run in recorders.items()]

    async def _ask_for_promise(self, address: str) -> None:
        await self.dialer.call(address, PROMISE_PATH, Acknowledged(), Acknowledged)

    def _last_promise(self, node_id: str) -> PromiseAge:
        if self.manager is None:
            raise Unavailable("this node is no manager any more, and doesn't know what it has promised")
        return self.manager.promises.last(node_id)

    async def _reach_manager(self, call: ReachManager) -> None:
        from shoal.daemon.swarm.port_move import reach_manager

        await reach_manager(self.state, call)

    async def set_addresses(self, hosts: Mapping[str, str]) -> None:
        """Find the swarm again after all have moved. `hosts`: addresses by node id. Raises InvalidArgument."""
        await self.state.remember_addresses(hosts)
        if self.manager is not None:
            self.manager.transport.announce(self.state.advertised_address())
            for each in self.membership.managers:
                if each.node_id in hosts:
                    self.manager.transport.redirect(each.raft_id, each.address)
        self.report_description()

    async def wait_for_session(self) -> None:
        """Wait until a manager serves this node."""
        await self.state.admission.granted.wait()

    async def announce_stop(self, for_good: bool) -> None:
        """Tell the manager, if possible, that this node leaves `for_good` or only stops for a while."""
        if self._agent is not None:
            await self._agent.announce_stop(for_good)

    async def shut_down(self, stop_containers: Callable[[], Awaitable[None]]) -> None:
        """Leave the traffic and stop the containers, because the host shuts down. Does nothing without an agent."""
        if self._agent is not None and self._worker is not None:
            await shut_down(self._agent, self._worker, stop_containers)

    async def stop(self) -> None:
        """Stop taking part; containers keep running."""
        await cancel_and_wait(*self._tasks)
        self._tasks = []
        if self._worker is not None:
            await self._worker.stop()
            self._worker = None
        await self.manager_host.stop()
        if self._database is not None:
            database, self._database = self._database, None
            await write_in_thread(database.close)
        await self.links.close()

    def describe(self) -> NodeDescription:
        """Return this node's description for the swarm."""
        state, membership = self.state, self.membership
        self.manager_host.check_address()
        address = state.addresses.current(data_path_host(membership.data_path_address, membership.advertise_address))
        description = self._runtime.describe(state.credentials.describe())
        images = self._runtime.engine.images
        description = replace(description, data_path_address=address, inner_addresses=inner_addresses(address))
        description = replace(description, has_pool=self._runtime.engine.volumes.pool.exists)
        return replace(description, images=images.shared(), pulled_images=images.pulled(), ended_tags=images.ended_tags)

    @property
    def has_session(self) -> bool:
        """Whether a manager serves this node at present."""
        return self._agent is not None and bool(self._agent.session_id)

    def report_description(self) -> bool:
        """Send this node's description now if it has changed; return False if there is no session to send it over."""
        if self._agent is None or not self.has_session:
            return False
        self._agent.report_description()
        return True

    async def _follow_holdings(self) -> None:
        """Let the swarm know soon which images and volumes this node has: the next command may need one."""
        events = self._runtime.engine.events
        follower = events.follow()
        try:
            while True:
                changes = await follower.wait()
                if self._agent is not None and any(map(_changes_holdings, changes)):
                    self._agent.report_description()
        finally:
            events.leave(follower)

    def tasks(self) -> NodeTasks:
        """Return the tasks of this node, including those that have ended."""
        return self._worker.tasks() if self._worker is not None else {}

    async def needed_images(self) -> Iterable[str]:
        """Return the names of the images that a prune must keep. Raises ShoalError if nobody says."""
        monitoring, manager = self._runtime.monitoring, self.manager
        if monitoring is None:
            raise Unavailable("this node doesn't collect images")
        # a manager can tell without a leader
        needed = await (manager.store.view.examine(images_to_keep) if manager else monitoring.leader.needed_images())
        return needed.kept_from_prune(lacks_room=monitoring.lacks_room)

    async def announce_images(self) -> None:
        """Report this node's images, and wait until its manager, and so the leader, knows them.

        Workers can't see what managers know. Without a leader this gives up after `ANNOUNCE_SECONDS`.
        """
        manager = self.manager
        if self._agent is None:
            return
        if self._runtime.monitoring is not None:
            self._runtime.monitoring.note_new_image()
        self._agent.report_description()
        if manager is None:
            return
        follower = manager.store.follow("node")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ANNOUNCE_SECONDS):
                while not self._are_images_known(manager):
                    await follower.wait()

    def _are_images_known(self, manager: Manager) -> bool:
        node = manager.store.view.get(Node, self.membership.node_id)
        images = self._runtime.engine.images
        if node is None or node.description.images != images.shared():
            return False
        return node.description.ended_tags == images.ended_tags

    async def _renew_expired(self, starting: Manager) -> None:
        await self._renewal.renew_expired(starting)

    def _reconnect(self, reason: str) -> None:
        if self._agent is not None:
            self._agent.reconnect(reason)

    # -- what the agent needs (agent.NodeObserver)

    async def dial(self) -> Link:
        """Connect to the manager that serves sessions, as far as it is known."""
        self.manager_host.check_address()
        try:
            return await self.links.open_session()
        except Forbidden as error:
            self._note_removal(error.message)
            raise

    async def dial_stream(self, stream_id: str) -> Frames:
        """Open a stream that was requested by the manager of the current session."""
        return await self.links.open_stream(stream_id)

    def session_refused(self, ended: EndSession) -> None:
        """Handle a refused session: another manager leads, this node was removed, or this host is its clone."""
        self.links.note_leader(ended.leader_address)
        if ended.removed:
            self._note_removal(ended.reason)
        if ended.is_clone:
            self._note_clone()

    def _note_clone(self) -> None:
        if not self.state.admission.is_clone:
            self._renewal.note_clone()
        if self._worker is not None:
            self._worker.end_tasks()

    def _note_removal(self, reason: str) -> None:
        """Stop all tasks because this node was removed from the swarm: they run on other nodes by now."""
        self.state.error = f"{reason}: leave the swarm (docker swarm leave) and join again"
        if not self._is_removed:
            self._is_removed = True
            _log.warning("this node was removed from its swarm", reason=reason)
            if self._worker is not None:
                self._worker.handle(Assignments(sequence=0, complete=True))

    def handle_node(self, changed: NodeChanged) -> None:
        """Apply what the swarm decided about this node: its role, the managers' addresses, the trusted roots."""
        self.state.error = ""
        self.state.admission.granted.set()
        self._runtime.session_began()
        if self._changes.full():
            self._changes.get_nowait()
        self._changes.put_nowait(changed)

    async def _follow_changes(self) -> None:
        state = self.state
        while True:
            changed = await self._changes.get()
            self.links.set_silence_timeout(changed.manager_silence_seconds)
            if changed.managers and changed.managers != self.membership.managers:
                await state.remember(managers=changed.managers)
            if changed.node.number != self.membership.node_number:
                # the network first: if the disk refuses, the number is known and this branch isn't taken again
                await self._runtime.network.set_node_number(changed.node.number)
                await state.remember(node_number=changed.node.number)
            if changed.roots and changed.roots != state.credentials.roots:
                await write_in_thread(state.credentials.store_roots, changed.roots)
                await self._renewal.renew_contexts()
            if changed.certificate_wanted:
                state.credentials.renew_soon()
            if changed.node.spec.role == Role.MANAGER and changed.node.manager_status is None:
                self._renewal.note_missing_member()


def _changes_holdings(event: Event) -> bool:
    is_about_volume = event.kind == "volume" and event.action in ("create", "destroy")
    return is_about_volume or event.kind == "image" or event.action == "commit"
