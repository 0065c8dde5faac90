"""Reads the store's feed once for all sessions and notifies each session only of changes that concern its node.

The cost of a changed task is therefore independent of the number of nodes. Also shared by all sessions are the desired
network state (`network_feed.py`) and the tasks waiting for an ordered removal (`removals.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import cache, partial
from itertools import islice

import structlog

from shoal.core.cluster.recovery import REHEARSAL_VARIABLE, is_rehearsal
from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.data.volumes.keeping import has_keeping_changed, with_keeping
from shoal.core.deployments.folder_versions import with_folder_versions
from shoal.core.dispatch.ingress import is_serving
from shoal.core.dispatch.job_time import tasks_with_other_job_time, with_job_time
from shoal.core.dispatch.page_comparisons import tasks_to_compare_anew, with_comparisons
from shoal.core.dispatch.prefetch import has_new_image
from shoal.core.dispatch.session_pace import manager_silence_seconds
from shoal.core.networks.kinds import OVERLAY_DRIVER
from shoal.core.settings.service import PRIMARY
from shoal.core.tasks.as_in_compose import for_its_node
from shoal.core.tasks.draining import has_drain_changed, with_current_drain
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.reconciler import CRASH_RETRY_SECONDS
from shoal.manager.sessions.network_feed import NetworkChanges, NetworkFeed
from shoal.manager.sessions.removals import Removals
from shoal.manager.sessions.stop_order import StopOrder
from shoal.model.base import Struct, replace
from shoal.model.objects import Node, Service, Task
from shoal.model.states import NodeState, ShutdownStage, TaskState
from shoal.store.apply import Change
from shoal.store.feed import ChangeBatch
from shoal.store.store import Store

# the pace at which nodes learn the addresses of others
NODES_NOTIFIED_PER_SECOND = 1000
NODES_NOTIFIED_AT_ONCE = 20
# In a larger swarm than that, nodes without tasks can wait until no address has changed for a while. They are told at a
# slower pace, because each may need all addresses.
SETTLED_SECONDS = 1.0
IDLE_NODES_NOTIFIED_PER_SECOND = 200
GATEWAYS_SECONDS = 10.0
NETWORKS_SECONDS = 5.0
STOP_ORDER_SECONDS = 5.0

_log = structlog.get_logger(__name__)


class SessionChanges(Struct):
    """Pending changes for a session.

    `everything` requests the full state. `peers`: it is time to send new addresses of other nodes. `services` is
    grouped by overlay network.
    """

    everything: bool = False
    tasks: frozenset[str] = frozenset()
    node: bool = False
    peers: bool = False
    needs_acknowledgement: bool = False
    services: dict[str, frozenset[str]] = {}


class Subscription:
    """Collects the changes for one session until it takes them."""

    def __init__(self) -> None:
        self.everything = True
        self.tasks: set[str] = set()
        self.node = False
        self.peers = False
        self.needs_acknowledgement = False
        # the overlay networks sent to the node; maintained by the session
        self.networks: frozenset[str] = frozenset()
        self._services: dict[str, set[str]] = {}
        self._wake = asyncio.Event()
        self._wake.set()
        self._tasks_changed = asyncio.Event()
        self._tasks_changed.set()

    def wake(self) -> None:
        """Wake the session because changes are pending."""
        self._wake.set()
        if self.everything or self.node or self.tasks:
            self._tasks_changed.set()

    def note_services(self, network_id: str, service_ids: frozenset[str]) -> None:
        """Record changed services on an overlay network that the node takes part in."""
        self._services.setdefault(network_id, set()).update(service_ids)
        self._wake.set()

    async def wait(self) -> None:
        """Wait until changes are pending."""
        await self._wake.wait()

    async def wait_for_tasks(self, seconds: float) -> None:
        """Wait until the node itself or one of its tasks has changed, at most `seconds`."""
        if self._tasks_changed.is_set():
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._tasks_changed.wait()

    def take(self) -> SessionChanges:
        """Return the pending changes and reset them."""
        services = {network_id: frozenset(ids) for network_id, ids in self._services.items()}
        changes = SessionChanges(
            everything=self.everything,
            tasks=frozenset(self.tasks),
            node=self.node,
            peers=self.peers,
            needs_acknowledgement=self.needs_acknowledgement,
            services=services,
        )
        self.everything = self.node = self.peers = self.needs_acknowledgement = False
        self.tasks.clear()
        self._services.clear()
        self._wake.clear()
        self._tasks_changed.clear()
        return changes


class SessionFeed:
    """Distributes the store's changes to the sessions of a leader."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._follower = store.follow("task", "service", "node", "cluster", "network", "secret", "config", "record")
        self._subscriptions: dict[str, set[Subscription]] = {}
        self._stop_order = StopOrder()
        self._network = NetworkFeed(store, self._stop_order.waits)
        self.network_failures = self._network.failures
        self._removals = Removals()
        # the version of the network state that each node with a session has applied
        self._acknowledged: dict[str, int] = {}
        self._has_acknowledged = asyncio.Event()
        self._removal_began = asyncio.Event()
        self._wait_began = asyncio.Event()
        # idle nodes that may lack addresses of others
        self._behind: dict[str, None] = {}
        # all other nodes with a session, so that a join costs nothing for each of the thousands that are behind anyway
        self._following: dict[str, None] = {}
        self._has_new_peers = False
        self._have_peers_moved = False
        self._announcing = asyncio.Event()
        self._silence_seconds = manager_silence_seconds(store.view.count(Node))
        self._read(ChangeBatch(changes=(), gap=True))

    def subscribe(self, node_id: str) -> Subscription:
        """Return a subscription for a session with this node; initially everything is pending."""
        subscription = Subscription()
        self._subscriptions.setdefault(node_id, set()).add(subscription)
        if self.is_idle(node_id):
            self._leave_behind(node_id)
            self._announcing.set()
        else:
            self._following[node_id] = None
        return subscription

    def _leave_behind(self, node_id: str) -> None:
        self._following.pop(node_id, None)
        self._behind[node_id] = None

    def unsubscribe(self, node_id: str, subscription: Subscription) -> None:
        """Remove a subscription."""
        subscriptions = self._subscriptions.get(node_id, set())
        subscriptions.discard(subscription)
        if not subscriptions:
            self._subscriptions.pop(node_id, None)
            self._acknowledged.pop(node_id, None)
            self._following.pop(node_id, None)

    def network(self) -> NetworkFeed:
        """Return the desired network state, including all changes up to now."""
        batch = self._follower.take()
        if batch.changes or batch.gap:
            self._read(batch)
        return self._network

    def as_sent(self, task: Task) -> Task:
        """Return a task in the state that its node should be told.

        A task that must stop is sent to its node as RUNNING as long as other nodes may still send it traffic: the node
        would stop the container at once, and new connections would fail. The store already has the final state, so
        everything else plans with it. When the last node has acknowledged the network update without the task, the
        session is notified and sends the real state.
        """
        task = with_current_drain(self._store.view, for_its_node(self._store.view, task))
        task = with_keeping(self._store.view, with_folder_versions(self._store.view, task))
        task = with_job_time(self._store.view, with_comparisons(self._store.view, task))
        if is_rehearsal(self._store.view):
            task = replace(task, variables=(*task.variables, REHEARSAL_VARIABLE))
        if not task.is_wanted and (self._removals.is_held(task.id) or task.id in self._stop_order.waits):
            return replace(task, desired_state=TaskState.RUNNING, is_leaving=True)
        return task

    def gets_traffic(self, task_id: str) -> bool:
        """Whether a node has yet to acknowledge that it sends nothing to a stopping task."""
        self.network()
        return any(_is_awaited(self._store.view.node(node_id)) for node_id in self._removals.lagging_nodes(task_id))

    def note_of(self, task_id: str) -> str:
        """Return the leader's remark about a task's end, usually empty."""
        return self._removals.note_of(task_id)

    def acknowledge(self, node_id: str, version: int) -> None:
        """Record that a node has applied the network state up to `version`."""
        self._acknowledged[node_id] = version
        self._has_acknowledged.set()
        self._notify_tasks(self._removals.acknowledge(node_id, version))

    async def wait_for_gateways(self) -> None:
        """Wait until the nodes serve the routes that the store has now, or some have had enough time."""
        await self._wait_for_acknowledgements(self.network().routes_version, GATEWAYS_SECONDS)

    async def wait_for_networks(self) -> None:
        """Wait until the nodes have applied the network state that the store has now, or some have had enough time."""
        network = self.network()
        # nodes acknowledge only what they are sent, and all of them are sent the mesh
        network.renew_mesh()
        self._notify_all()
        await self._wait_for_acknowledgements(network.version, NETWORKS_SECONDS)

    async def _wait_for_acknowledgements(self, version: int, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not all(
                    self._acknowledged.get(node.id, 0) >= version
                    for node in self._store.view.nodes()
                    if _is_awaited(node)
                ):
                    self._has_acknowledged.clear()
                    await self._has_acknowledged.wait()

    async def run(self) -> None:
        """Read the store's feed until cancelled."""
        works = [
            asyncio.create_task(self._expire_removals(), name="removals"),
            asyncio.create_task(self._expire_waits(), name="stop order"),
            asyncio.create_task(self._announce_peers(), name="peers"),
        ]
        try:
            while True:
                self._read(await self._follower.wait(CRASH_RETRY_SECONDS if self._network.left_out else None))
        finally:
            await cancel_and_wait(*works)

    def is_idle(self, node_id: str) -> bool:
        """Return whether a node can wait for the addresses of others: it has no tasks, and the swarm is large."""
        return len(self._subscriptions) > NODES_NOTIFIED_AT_ONCE and not self._store.view.tasks_of_node(node_id)

    async def _announce_peers(self) -> None:
        """Tell all nodes about new addresses.

        While thousands of nodes join, each would otherwise cause a message to all others. So idle nodes are told
        later. An update that needs the addresses contains them anyway.
        """
        quiet_seconds = SETTLED_SECONDS
        while True:
            try:
                async with asyncio.timeout(quiet_seconds if self._behind else None):
                    await self._announcing.wait()
            except TimeoutError:
                self._publish_peers(list(islice(self._behind, NODES_NOTIFIED_AT_ONCE)))
                quiet_seconds = NODES_NOTIFIED_AT_ONCE / IDLE_NODES_NOTIFIED_PER_SECOND
                continue
            self._announcing.clear()
            quiet_seconds = SETTLED_SECONDS
            if not self._has_new_peers:
                continue
            can_wait = not self._have_peers_moved
            self._has_new_peers = self._have_peers_moved = False
            for node_id in [each for each in self._following if can_wait and self.is_idle(each)]:
                self._leave_behind(node_id)
            busy = list(self._following if can_wait else self._subscriptions)
            for start in range(0, len(busy), NODES_NOTIFIED_AT_ONCE):
                self._publish_peers(busy[start : start + NODES_NOTIFIED_AT_ONCE])
                await asyncio.sleep(NODES_NOTIFIED_AT_ONCE / NODES_NOTIFIED_PER_SECOND)

    def _publish_peers(self, node_ids: list[str]) -> None:
        for node_id in node_ids:
            self._behind.pop(node_id, None)
            for subscription in self._subscriptions.get(node_id, ()):
                self._following[node_id] = None
                subscription.peers = True
                subscription.wake()

    async def _expire_removals(self) -> None:
        """Release tasks for which some nodes don't acknowledge in time."""
        loop = asyncio.get_running_loop()
        while True:
            deadline = self._removals.next_deadline()
            if deadline is None:
                self._removal_began.clear()
                await self._removal_began.wait()
                continue
            await asyncio.sleep(max(0.0, deadline - loop.time()))
            # thousands of one service's tasks may be due together
            can_wait = partial(self._is_served_by_others, cache(self._has_serving_task))
            for task_id, silent in self._removals.expire(loop.time(), can_wait):
                names = ", ".join(map(self._name_of_node, silent))
                _log.warning("stopping a task that may still receive traffic", task=task_id, nodes=names)
                self._removals.note(task_id, f"stopped without the acknowledgement of {names}")
                self._notify_tasks((task_id,))

    async def _expire_waits(self) -> None:
        """Release tasks whose dependents are stuck."""
        while True:
            await self._wait_began.wait()
            self._wait_began.clear()
            while self._stop_order.waits:
                await asyncio.sleep(STOP_ORDER_SECONDS)
                self._read(self._follower.take())

    def _is_served_by_others(self, has_serving_task: Callable[[str], bool], task_id: str) -> bool:
        """Return whether other tasks answer in the place of this one. A primary has no successor until it stops."""
        view = self._store.view
        task = view.get(Task, task_id)
        service = view.get(Service, task.service_id) if task is not None else None
        if service is None or PRIMARY.of(service.spec.labels):
            return False
        return has_serving_task(service.id)

    def _has_serving_task(self, service_id: str) -> bool:
        return any(map(is_serving, self._store.view.tasks_of_service(service_id)))

    def _name_of_node(self, node_id: str) -> str:
        node = self._store.view.get(Node, node_id)
        return f"node {node.description.hostname or node_id}" if node is not None else f"node {node_id}"

    def _read(self, batch: ChangeBatch) -> None:
        released = self._stop_order.update(self._store.view, batch, self._store.clock.monotonic())
        network_changes = self._network.update(batch, (task.service_id for task in released))
        self._update_removals(batch)
        if self._stop_order.waits:
            self._wait_began.set()
        for task in released:
            self._hold_if_serving(task)
            self._notify_task(task.node_id, task.id)
        if batch.gap:
            self._notify_all(everything=True)
            # any of them may have got tasks
            self._following = dict.fromkeys(self._subscriptions)
            return
        for change in batch.changes:
            if change.kind == "task":
                for value in (change.old, change.new):
                    if isinstance(value, Task):
                        for node_id in {value.node_id, value.pull_node_id} - {""}:
                            self._notify_task(node_id, change.id)
            elif change.kind == "node":
                self._notify_node(change.id)
                if _managers_differ(change.old, change.new):
                    self._notify_all(node=True)
                elif change.old is None or change.new is None:
                    self._update_pace()
            elif change.kind == "cluster":
                self._notify_all(node=True)
            elif any(has(change.old, change.new) for has in (has_drain_changed, has_new_image, has_keeping_changed)):
                self._notify_tasks(tuple(task.id for task in self._store.view.tasks_of_service(change.id)))
        self._notify_affected_tasks(batch)
        self._notify_network(network_changes)

    def _notify_affected_tasks(self, batch: ChangeBatch) -> None:
        """What a task's node is told also depends on its service and on that service's other tasks."""
        changes = [(change.old, change.new) for change in batch.changes]
        self._notify_tasks(tasks_to_compare_anew(self._store.view, changes))
        self._notify_tasks(tasks_with_other_job_time(self._store.view, changes))

    def _update_pace(self) -> None:
        """Tell all nodes if the number of nodes now calls for more or fewer signs of life."""
        silence_seconds = manager_silence_seconds(self._store.view.count(Node))
        if silence_seconds != self._silence_seconds:
            self._silence_seconds = silence_seconds
            self._notify_all(node=True)

    def _notify_network(self, changes: NetworkChanges) -> None:
        if changes.peers:
            self._has_new_peers = True
            self._have_peers_moved |= changes.moved
            self._announcing.set()
        if changes.everywhere:
            self._notify_all()
        if not changes.services:
            return
        for subscriptions in self._subscriptions.values():
            for subscription in subscriptions:
                for network_id in subscription.networks & changes.services.keys():
                    subscription.note_services(network_id, changes.services[network_id])

    def _notify_tasks(self, task_ids: tuple[str, ...]) -> None:
        for task_id in task_ids:
            task = self._store.view.get(Task, task_id)
            if task is not None:
                self._notify_task(task.node_id, task_id)

    def _notify_task(self, node_id: str, task_id: str) -> None:
        if node_id in self._behind:
            self._publish_peers([node_id])
        for subscription in self._subscriptions.get(node_id, ()):
            subscription.tasks.add(task_id)
            subscription.wake()

    def _notify_node(self, node_id: str) -> None:
        for subscription in self._subscriptions.get(node_id, ()):
            subscription.node = True
            subscription.wake()

    def _notify_all(self, *, everything: bool = False, node: bool = False) -> None:
        """Notify all sessions: of a changed routing mesh, and of what the arguments name."""
        for subscriptions in self._subscriptions.values():
            for subscription in subscriptions:
                subscription.everything |= everything
                subscription.node |= node
                subscription.wake()

    # -- ordered removal

    def _update_removals(self, batch: ChangeBatch) -> None:
        if batch.gap:
            for task in self._store.view.find(Task):
                self._hold_if_serving(task)
        for change in batch.changes:
            if change.kind == "task":
                self._update_removal(change)
            elif isinstance(change.old, Node) and not _is_awaited(change.new):
                self._notify_tasks(self._removals.forget_node(change.id))

    def _update_removal(self, change: Change) -> None:
        new = change.new
        if not isinstance(new, Task) or new.status.state > TaskState.RUNNING:
            self._removals.forget_task(change.id)
        elif not isinstance(change.old, Task) or (change.old.is_ready and change.old.is_wanted):
            # a spare may have had traffic although it is withheld
            self._hold_if_serving(new)

    def _hold_if_serving(self, task: Task) -> None:
        """Hold a running task that must stop if any node balances traffic to it."""
        if task.status.state != TaskState.RUNNING or task.is_wanted or task.id in self._stop_order.waits:
            return
        awaited = self._nodes_that_balance_to(task)
        if awaited:
            self._removals.begin(task.id, self._network.version, awaited, asyncio.get_running_loop().time())
            # if an update has taken the task's traffic earlier, nothing else makes these nodes acknowledge this version
            for node_id in awaited:
                for subscription in self._subscriptions.get(node_id, ()):
                    subscription.needs_acknowledgement = True
                    subscription.wake()
            self._removal_began.set()

    def _nodes_that_balance_to(self, task: Task) -> list[str]:
        balanced = [each for each in task.attachments if each.addresses]
        if not balanced:
            return []
        nodes = [node for node in self._store.view.find(Node) if _is_awaited(node)]
        if any(each.driver != OVERLAY_DRIVER for each in balanced):
            return [node.id for node in nodes]
        numbers = frozenset[int]().union(*(self._network.nodes_on(each.network_id) for each in balanced))
        return [node.id for node in nodes if node.number in numbers]


def _is_awaited(node: object) -> bool:
    """Return whether a node's acknowledgement is awaited. UNKNOWN counts: a new leader hasn't heard from any node."""
    if not isinstance(node, Node) or shutdown_stage(node) == ShutdownStage.STOPPED:
        return False
    return node.status.state in (NodeState.READY, NodeState.UNKNOWN)


def _managers_differ(old: object, new: object) -> bool:
    before = old.manager_status if isinstance(old, Node) else None
    after = new.manager_status if isinstance(new, Node) else None
    return before != after
