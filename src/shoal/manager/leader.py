"""Everything that runs only on the leader: the loops and the dispatcher, for as long as it leads."""

from __future__ import annotations

import asyncio
import contextlib
import pkgutil
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from shoal.core.cluster.recovery import is_rehearsal
from shoal.core.confinement import may_hold
from shoal.core.settings.service import BACKUP_REPOSITORY, FAILOVER, PRIMARY, QUORUM
from shoal.core.settings.swarm import STANDBY, STANDBY_FAILOVER
from shoal.core.status.loops import plan_loop_failures
from shoal.errors import NotLeader
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.manager.control.payload_rollout import late_payloads
from shoal.manager.deployments.loop import deployments
from shoal.manager.deployments.site_requests import SiteRequests
from shoal.manager.deployments.turns import Turns
from shoal.manager.external_calls import ExternalCalls
from shoal.manager.group.membership import MemberControl
from shoal.manager.images.auto_update import AutoUpdate
from shoal.manager.images.copies import ImageCopies
from shoal.manager.images.pruning import ImageNeeds
from shoal.manager.loops import reconcilers as loops
from shoal.manager.loops.cron import cron
from shoal.manager.loops.floating_address import FloatingAddress
from shoal.manager.loops.network_keys import network_keys
from shoal.manager.loops.one_offs import OneOffs
from shoal.manager.migrations import migrations
from shoal.manager.rebalance import rebalancer
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.routes import acme_server
from shoal.manager.routes.certificate_loop import CertificateLoop
from shoal.manager.routes.orders import AcmeOrders
from shoal.manager.scaling import Scaler
from shoal.manager.sessions.dispatcher import Dispatcher, IsHostUp
from shoal.manager.sessions.monitoring import NodeLinks
from shoal.manager.status.disks import DiskRecorder
from shoal.manager.status.heartbeat import Heartbeat
from shoal.manager.status.job_outcomes import job_outcomes
from shoal.manager.status.node_checks import NodeChecks
from shoal.manager.status.notifier import Notifier
from shoal.manager.status.paths import PathRecorder
from shoal.manager.status.votes import VoteRecorder
from shoal.manager.volumes.work import DataWork
from shoal.model.backups import BACKUPS, COVERAGES
from shoal.model.containers.project_files import LABEL_PREFIX
from shoal.model.members import MEMBERS, PRIMARIES
from shoal.model.objects import Cluster, Node, Record, Revision, Service, Task
from shoal.model.states import Availability
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.standby import LAST_COPIES, NODE_POOLS, PAST_FAILOVERS
from shoal.store.store import Store
from shoal.store.view import View

# the pause of a loop that was told that this manager no longer leads
RESUME_SECONDS = 0.5

# what a rehearsal must leave to the real swarm
OUTWARD_LOOPS = ("cron", "certificates", "notifications", "heartbeat")


def _calls_for_moves(value: object) -> bool:
    is_drained = isinstance(value, Node) and value.spec.availability == Availability.DRAIN
    return is_drained or (isinstance(value, Record) and value.topic == MOVES.topic)


def _calls_for_backups(value: object) -> bool:
    has_label = isinstance(value, Service | Cluster) and BACKUP_REPOSITORY.is_set(value.spec.labels)
    return has_label or (isinstance(value, Record) and value.topic in (BACKUPS.topic, COVERAGES.topic))


def _calls_for_members(value: object) -> bool:
    has_label = isinstance(value, Service) and (QUORUM.of(value.spec.labels) or PRIMARY.is_set(value.spec.labels))
    return has_label or (isinstance(value, Record) and value.topic in (MEMBERS.topic, PRIMARIES.topic))


def _calls_for_leases(value: object) -> bool:
    # a task may be left of a revision whose service no longer has the label
    return (isinstance(value, Revision) and bool(FAILOVER.of(value.spec.labels))) or _calls_for_standby(value)


def _calls_for_file_servers(value: object) -> bool:
    return isinstance(value, Task) and bool(value.status.served_plugin_volumes)


def _calls_for_standby(value: object) -> bool:
    has_label = isinstance(value, Cluster) and any(
        each.is_set(value.spec.labels) for each in (STANDBY, STANDBY_FAILOVER)
    )
    has_pool = isinstance(value, Node) and value.description.has_pool
    return has_label or has_pool or (isinstance(value, Record) and value.topic == NODE_POOLS.topic)


def _calls_for_last_copies(value: object) -> bool:
    return isinstance(value, Record) and value.topic == LAST_COPIES.topic


def _calls_for_past_failovers(value: object) -> bool:
    return isinstance(value, Record) and value.topic == PAST_FAILOVERS.topic


def _calls_for_folders(value: object) -> bool:
    container = value.spec.task_template.container_spec if isinstance(value, Service) else None
    return container is not None and any(key.startswith(LABEL_PREFIX) for key in container.labels)


# These are imported once the store has an object that calls for them: the class, the types of objects, and the test.
LAZY_LOOPS = {
    "members": ("shoal.manager.loops.members:MemberRecorder", (Service, Record), _calls_for_members),
    "moves": ("shoal.manager.volumes.moves:Moves", (Node, Record), _calls_for_moves),
    "backups": ("shoal.manager.backups.loop:Backups", (Service, Cluster, Record), _calls_for_backups),
    "leases": ("shoal.manager.leases.loop:Leases", (Revision, Cluster, Node, Record), _calls_for_leases),
    "file servers": ("shoal.manager.loops.file_servers:FileServers", (Task,), _calls_for_file_servers),
    "standby": ("shoal.manager.standby.loop:Standbys", (Cluster, Node, Record), _calls_for_standby),
    "update snapshots": (
        "shoal.manager.standby.update_snapshots:UpdateSnapshots",
        (Cluster, Node, Record),
        _calls_for_standby,
    ),
    "last copies": ("shoal.manager.standby.last_copies:LastCopies", (Record,), _calls_for_last_copies),
    "past failovers": ("shoal.manager.standby.past_failovers:PastFailovers", (Record,), _calls_for_past_failovers),
    "folders": ("shoal.manager.deployments.folders:Folders", (Service,), _calls_for_folders),
}


class Leader:
    """The leader's loops and dispatcher; a new instance is created whenever this manager is elected."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        ids: Ids,
        member_control: MemberControl | None = None,
        rotation: Reconciler | None = None,
        is_host_up: IsHostUp | None = None,
        outside: ExternalCalls | None = None,
    ) -> None:
        self.member_control, self._store = member_control, store
        outside = outside or ExternalCalls()
        self.links = links = NodeLinks()
        self.dispatcher = Dispatcher(store, ids, is_host_up, links)
        self.data_work = DataWork(store, clock, ids, self.dispatcher)
        self.images, copies = ImageNeeds(store, links), ImageCopies(store, links)
        self.notifier = Notifier(store, outside.post, outside.read_output)
        self.heartbeat = Heartbeat(store, self.notifier, outside.ping)
        self.one_offs = OneOffs(store)
        self.turns = Turns(store.clock)
        self.sites = SiteRequests(store.clock, outside.request_page, self.dispatcher.wait_for_gateways)
        self.scaler = Scaler(store, links)
        checks, disks, paths = NodeChecks(store, links), DiskRecorder(store), PathRecorder(store)
        self.floating_address = FloatingAddress(store, links, ids)
        links.listeners += [self.floating_address, self.images, copies, disks, paths, self.scaler, checks]
        orders = AcmeOrders(store, clock, acme_server.request_from_acme_server, self.dispatcher.wait_for_gateways)
        # Schedules and certificates follow the wall clock, everything else the swarm's.
        table = (
            loops.orchestrator(store, store.clock, ids.new, self.dispatcher.gets_traffic),
            loops.allocator(store, store.clock),
            loops.scheduler(store, store.clock),
            loops.home_recorder(store, store.clock),
            loops.reaper(store, store.clock),
            network_keys(store, store.clock),
            late_payloads(store, store.clock),
            cron(store, clock),
            *self.one_offs.loops,
            deployments(store, self.sites, ids.new),
            rebalancer(store, store.clock, ids.new),
            CertificateLoop(store, clock, orders).loop,
            copies.loop,
            disks.loop,
            paths.loop,
            self.dispatcher.silences.loop,
            self.notifier.alerts,
            self.notifier.delivery,
            self.heartbeat.loop,
            checks.loop,
            job_outcomes(store),
            self.scaler.loop,
            self.floating_address.loop,
            AutoUpdate(store, clock, outside.registry).loop if outside.registry else None,
            member_control.loop if member_control else None,
            VoteRecorder(store, member_control.group, links).loop if member_control else None,
            rotation,
            migrations(store),
            Reconciler("loop failures", store, store.clock, ("cluster",), plan=all_at_once(self._plan_failures)),
        )
        self.loops = {loop.name: loop for loop in table if loop is not None}
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loops, and wait for nodes to connect."""
        omitted = OUTWARD_LOOPS if is_rehearsal(self._store.view) else ()
        runs = {name: loop.run for name, loop in self.loops.items() if name not in omitted}
        runs |= {"orchestrator": self._orchestrate, "nodes": self.dispatcher.watch_nodes}
        runs |= {name: partial(self._run_once_used, *row) for name, row in LAZY_LOOPS.items()}
        self._tasks = [
            asyncio.create_task(_keep_running(name, run), name=f"leader loop {name}") for name, run in runs.items()
        ]

    async def _orchestrate(self) -> None:
        # Until then all nodes look ready, and a task that crashed while nobody led would pass its trial.
        await self.dispatcher.expect_nodes()
        await self.loops["orchestrator"].run()

    async def _run_once_used(self, owner: str, types: tuple[type[Any], ...], is_use: Callable[[object], bool]) -> None:
        follower = self._store.follow(
            *(each.__name__.lower() for each in types), only=lambda change: is_use(change.new)
        )
        while not any(may_hold(is_use, value) for each in types for value in self._store.view.find(each)):
            await follower.wait()
        # an unread follower would make the feed keep all changes
        del follower
        # an import holds up the event loop, so let the write that has caused this be answered first
        await asyncio.sleep(0)
        loop = pkgutil.resolve_name(owner)(self.data_work).loop
        await self.loops.setdefault(loop.name, loop).run()

    def _plan_failures(self, view: View, _now_ns: int) -> ReconcileResult:
        # it needs no waking: every loop plans afresh once a minute
        sources = (self.dispatcher.network_failures, *(loop.failures for loop in self.loops.values()))
        failures = {each.loop_name: each.all() for each in sources}
        return ReconcileResult(actions=plan_loop_failures(view, failures))

    async def stop(self) -> None:
        """Stop everything: the lead is lost, or the daemon stops."""
        await cancel_and_wait(*self._tasks)
        self._tasks = []
        await self.dispatcher.stop()


async def _keep_running(name: str, run: Callable[[], Awaitable[None]]) -> None:
    """Run a loop until it is cancelled.

    NotLeader is no reason to end: a write also fails with it during a transfer of leadership that is then given up.
    """

    async def forever() -> None:
        while True:
            with contextlib.suppress(NotLeader):
                await run()
            await asyncio.sleep(RESUME_SECONDS)

    await supervise(f"leader loop {name}", forever)
