"""How a node enters a swarm and leaves it: init, join, restore, unlock, leave, and resuming after a restart."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

import structlog

from shoal.api.context import ManagerView
from shoal.api.requests import LOCKED
from shoal.ca.tokens import parse_unlock_key
from shoal.core.bootstrap import check_init_request
from shoal.core.networks.encryption import with_default_encryption
from shoal.core.settings.swarm import ENCRYPT_NETWORKS
from shoal.daemon.host.disk_watch import DiskWatch, is_full_disk_error, retry_when_writable, wait_until_writable
from shoal.daemon.host.layout import SwarmMembership
from shoal.daemon.settings.addresses import split_address
from shoal.daemon.swarm.joined_node import JoinedNode
from shoal.daemon.swarm.joining import JoinPlan, continue_alone, founder_address, obtain_certificate, prepare_founding
from shoal.daemon.swarm.node_runtime import NodeRuntime
from shoal.daemon.swarm.restoring import back_up, restore
from shoal.errors import Conflict, InvalidArgument, Locked, NotFound, ShoalError, Unavailable
from shoal.lib.disk import database_space
from shoal.lib.supervise import cancel_and_wait, gather
from shoal.lib.threads import write_in_thread
from shoal.manager.manager import Manager
from shoal.model.base import replace
from shoal.model.containers.container import TASK_ID_LABEL, ContainerKind
from shoal.model.objects import ManagerStatus
from shoal.model.requests import AddressesRequest, JoinRequest, RestoreRequest
from shoal.model.specs import InitRequest
from shoal.model.states import LocalNodeState, Role
from shoal.rpc.port import check_can_listen
from shoal.standalone.containers import StandaloneContainers
from shoal.standalone.local_networks import LocalNetworks

_log = structlog.get_logger(__name__)

ALREADY_IN_SWARM = (
    'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.'
)
NOT_IN_SWARM = "This node is not part of a swarm"
RESTORE_ONLY = (
    "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. "
    "Use `--force` to suppress this message."
)
JOIN_GOES_ON = (
    "Timeout was reached before node joined. The attempt to join the swarm will continue in the background. "
    'Use the "docker info" command to see the current swarm status of your node.'
)
CANNOT_ENCRYPT = "install wireguard-tools, and a kernel with WireGuard or the package wireguard-go, and restart shoald"
JOIN_TIMEOUT_SECONDS = 20.0
LEADER_TIMEOUT_SECONDS = 20.0
FIRST_SESSION_SECONDS = 5.0
LEAVE_TIMEOUT_SECONDS = 60.0
DEMOTION_SECONDS = 30.0
DEMOTION_POLL_SECONDS = 0.1
CATCH_UP_SECONDS = 2.0


class SwarmLifecycle:
    """Owns this node's membership in a swarm, if it has one.

    At most one of these holds at any time: `_member` is set (in a swarm), `_joining` runs (on the way into one), or
    `_locked` is set (in a swarm, but its data can't be read without the unlock key). Every change between them holds
    `_changing`; only a join that outlasts its request ends without it.

    Args:
        runtime: what the node has with or without a swarm.
        containers: the containers that belong to no task.
        local_networks: this node's own networks.
        disk: says whether the daemon's disks take writes.
        default_advertise_address: for requests that name none.
    """

    def __init__(
        self,
        runtime: NodeRuntime,
        containers: StandaloneContainers,
        local_networks: LocalNetworks,
        disk: DiskWatch,
        default_advertise_address: str = "",
    ) -> None:
        self._runtime = runtime
        self._layout = runtime.layout
        self._containers = containers
        self._local_networks = local_networks
        self._disk = disk
        self._default_advertise_address = default_advertise_address
        self._member: JoinedNode | None = None
        self._joining: asyncio.Task[None] | None = None
        self._join_error = ""
        self._locked: SwarmMembership | None = None
        self._changing = asyncio.Lock()
        self._ending: asyncio.Task[None] | None = None
        # set once the manager has failed for good; the daemon then exits
        self.failed = asyncio.Event()

    async def resume(self) -> None:
        """Return to the swarm this node was in when the daemon stopped."""
        membership = self._layout.read_membership()
        if membership is None:
            # the daemon may have been killed while it was leaving a swarm
            await self._remove_task_containers()
            return
        async with self._changing:
            try:
                await self._enter(self._member_of(membership))
            except Locked:
                self._locked = membership
                _log.warning("the manager is locked: docker swarm unlock", node=membership.node_id)
            except Exception as error:
                if not is_full_disk_error(self._layout.data_root, error):
                    raise
                self._enter_later(membership, error)

    async def suspend(self) -> bool:
        """Stop taking part until the daemon starts again; returns whether this node is in a swarm."""
        await cancel_and_wait(self._ending)
        async with self._changing:
            await cancel_and_wait(self._joining)
            member, self._member = self._member, None
            if member is not None:
                await member.announce_stop(for_good=False)
                await self._stop_member(member)
            return member is not None or self._locked is not None

    @property
    def member(self) -> JoinedNode | None:
        """This node's part in its swarm, None unless it is active."""
        return self._member

    @property
    def membership(self) -> SwarmMembership | None:
        """What the node has stored about its swarm, None unless it is active."""
        return self._member.membership if self._member is not None else None

    @property
    def node_id(self) -> str:
        """This node's id, empty outside a swarm."""
        return self._member.membership.node_id if self._member else ""

    def local_state(self) -> LocalNodeState:
        """Return whether this node is in a swarm."""
        if self._locked is not None:
            return LocalNodeState.LOCKED
        if self._member is None:
            return LocalNodeState.PENDING if self._joining is not None else LocalNodeState.INACTIVE
        return LocalNodeState.ACTIVE

    def local_error(self) -> str:
        """Return what is wrong with this node's membership, empty if nothing is."""
        if self._member is None:
            return self._join_error
        if self._member.state.admission.is_clone:
            return self._member.state.admission.clone_text
        manager = self._member.manager
        if manager is not None and (outage := manager.outage):
            return outage
        return self._member.state.error

    def has_session(self) -> bool:
        """Whether a manager serves this node at present."""
        return self._member is not None and self._member.has_session

    def manager(self) -> ManagerView | None:
        """Return the manager on this node."""
        return self._member.manager if self._member is not None else None

    async def init_swarm(self, request: InitRequest) -> str:
        """Create a swarm with this node as its manager; returns the node's id."""
        request = replace(request, advertise_addr=request.advertise_addr or self._default_advertise_address)
        check_init_request(request)
        async with self._changing:
            if request.force_new_cluster and self._member is not None:
                return await self._continue_alone(request, self._member)
            self._require_no_swarm()
            spec = with_default_encryption(request.spec, await asyncio.to_thread(founder_address, request))
            if ENCRYPT_NETWORKS.of(spec.labels) and not self._runtime.network.wireguard_key:
                if spec == request.spec:
                    raise Unavailable(f"--encrypt-networks: this node cannot encrypt: {CANNOT_ENCRYPT}")
                raise Unavailable(
                    f"a swarm on a public address encrypts its networks, but this node cannot: {CANNOT_ENCRYPT}; or "
                    "accept traffic in the clear with shoal swarm init --encrypt-networks=false"
                )
            return await self._init(replace(request, spec=spec))

    async def restore_swarm(self, request: RestoreRequest, content: bytes) -> str:
        """Create a swarm from a backup, with this node as its only manager."""
        async with self._changing:
            self._require_no_swarm()
            await asyncio.to_thread(self._layout.erase_swarm)
            try:
                membership = await restore(request, content, self._runtime)
                check_can_listen(*split_address(membership.listen_address))
            except BaseException:
                await asyncio.to_thread(self._layout.erase_swarm)
                raise
            await write_in_thread(self._layout.write_membership, membership)
            await self._lead_alone(self._member_of(membership))
            return membership.node_id

    async def join_swarm(self, request: JoinRequest) -> None:
        """Join a swarm with a token; after 20 s the attempt continues in the background."""
        request = replace(request, advertise_addr=request.advertise_addr or self._default_advertise_address)
        async with self._changing:
            self._require_no_swarm()
            plan = JoinPlan(request)
            self._join_error = ""
            await asyncio.to_thread(self._layout.erase_swarm)
            self._joining = asyncio.create_task(self._join(plan), name="join")
        joining = self._joining
        done, _ = await asyncio.wait({joining}, timeout=JOIN_TIMEOUT_SECONDS)
        if not done:
            raise Unavailable(JOIN_GOES_ON)
        if joining.cancelled():
            raise Unavailable("the join was cancelled: the node left the swarm or the daemon is stopping")
        joining.result()

    async def unlock_swarm(self, key: str) -> None:
        """Unlock a locked manager."""
        async with self._changing:
            if self._locked is None:
                if self._member is None:
                    raise Unavailable(NOT_IN_SWARM)
                raise Conflict("swarm is not locked")
            parse_unlock_key(key)
            await self._enter(self._member_of(self._locked, key))
            self._locked = None
            _log.info("the manager is unlocked")

    async def leave_swarm(self, force: bool) -> None:
        """Leave the swarm: stop its tasks and erase its data."""
        if self._member is not None and not force:
            await _wait_for_demotion(self._member)
        async with self._changing:
            if self._member is None and self._joining is None and self._locked is None:
                raise Unavailable(NOT_IN_SWARM)
            if self._locked is not None and not force:
                raise Unavailable(
                    "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message."
                )
            manager = self._member.manager if self._member is not None else None
            if manager is not None and not force:
                raise Unavailable(explain_refusal_to_leave(manager))
            await cancel_and_wait(self._joining)
            await self._containers.leave_swarm()
            member, self._member = self._member, None
            was_last = False
            if member is not None:
                await member.announce_stop(for_good=True)
                was_last = member.manager_host.is_only_manager()
                await member.stop()
            await self._remove_task_containers()
            # containers that belong to no task keep running, with their egress and published ports
            standalone = {
                container.id
                for container in self._runtime.engine.list()
                if container.config.kind is ContainerKind.STANDALONE
            }
            await self._runtime.network.forget_swarm(standalone)
            await self._local_networks.forget_swarm()
            await asyncio.to_thread(self._layout.erase_swarm)
            if member is not None and was_last:
                # afterwards, so that a crash can't leave a member of a swarm without state
                await member.manager_host.state_store.erase()
            self._locked = None
            _log.info("left the swarm")

    async def set_addresses(self, request: AddressesRequest) -> None:
        """Use new addresses for this node and for managers."""
        async with self._changing:
            if self._member is None:
                raise Unavailable(LOCKED if self._locked is not None else NOT_IN_SWARM)
            await self._member.set_addresses(request.addresses)

    async def move_port(self, number: int) -> None:
        """Move this node's manager to another port."""
        async with self._changing:
            if self._member is None:
                raise Unavailable(LOCKED if self._locked is not None else NOT_IN_SWARM)
            await self._member.manager_host.move_port(number)

    async def wait_for_unlock_key(self) -> None:
        """Wait until this manager's data is encrypted with the swarm's current unlock key."""
        if self._member is not None:
            await self._member.manager_host.wait_for_unlock_key()

    async def announce_images(self) -> None:
        """Let the swarm know images that were just created here."""
        if self._member is not None:
            await self._member.announce_images()

    async def back_up_swarm(self, passphrase: str) -> AsyncIterator[bytes]:
        """Return an encrypted backup of this manager's state, in chunks."""
        member = self._member
        if member is None or member.manager is None:
            raise Unavailable(NOT_IN_SWARM)
        return await back_up(member.manager, member.membership, passphrase, self._runtime.clock.now_ns())

    async def _init(self, request: InitRequest) -> str:
        # An init that was killed may have left data behind: the membership is written last.
        await asyncio.to_thread(self._layout.erase_swarm)
        membership, actions = await write_in_thread(
            prepare_founding, request, self._layout, self._runtime.clock, self._runtime.ids
        )
        membership = replace(membership, store=self._runtime.store)
        member = self._member_of(membership)
        try:
            await member.start(founds=True)
            manager = member.manager
            assert manager is not None, "whoever creates a swarm is a manager"
            async with asyncio.timeout(LEADER_TIMEOUT_SECONDS):
                await manager.wait_until_leading()
            await manager.store.update(lambda _view: actions)
            await write_in_thread(self._layout.write_membership, membership)
        except BaseException:
            has_begun = member.manager is not None
            await member.stop()
            await asyncio.to_thread(self._layout.erase_swarm)
            if has_begun:
                await member.manager_host.state_store.erase()
            raise
        self._member = member
        member.start_agent()
        # scripts continue with `docker node update` or `node ls`, so this node should be ready then
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FIRST_SESSION_SECONDS):
                await member.wait_for_session()
        _log.info(
            "created a swarm",
            cluster=membership.cluster_id,
            node=membership.node_id,
            advertise_address=membership.advertise_address,
        )
        return membership.node_id

    async def _continue_alone(self, request: InitRequest, old: JoinedNode) -> str:
        """Continue the swarm with this manager alone; services and workers stay."""
        if old.manager is None:
            raise Unavailable("--force-new-cluster continues with a manager's state, and this node is not a manager")
        membership = continue_alone(request, old.membership)
        await old.stop()
        self._member = None
        try:
            check_can_listen(*split_address(membership.listen_address))
        except InvalidArgument:
            # nothing has been discarded yet
            await self._enter(self._member_of(old.membership, old.state.unlock_key))
            raise
        await write_in_thread(self._layout.write_membership, membership)
        await self._lead_alone(self._member_of(membership, old.state.unlock_key), forgets_others=True)
        return membership.node_id

    async def _lead_alone(self, member: JoinedNode, forgets_others: bool = False) -> None:
        membership = member.membership
        await self._enter(member, forgets_others)
        manager = member.manager
        assert manager is not None, "its certificate is a manager's"
        async with asyncio.timeout(LEADER_TIMEOUT_SECONDS):
            await manager.wait_until_leading()
        status = ManagerStatus(raft_id=membership.raft_id, address=membership.advertise_address)
        await manager.control.forget_other_managers(membership.node_id, status)
        _log.warning("the swarm continues with this manager alone", node=membership.node_id)

    async def _join(self, plan: JoinPlan) -> None:
        member: JoinedNode | None = None
        try:
            uses_etcd = bool(self._runtime.store.url)
            membership = await obtain_certificate(
                plan, self._layout, self._runtime.clock, uses_etcd, self._runtime.tls_curve
            )
            await write_in_thread(self._layout.write_membership, membership)
            member = self._member_of(membership)
            await member.start()
            self._member = member
            member.start_agent()
            if member.manager is not None:
                await member.manager_host.join_group()
                member.state.error = ""
            else:
                await member.wait_for_session()
        except BaseException as error:
            if self._member is None:
                if member is not None:
                    await member.stop()
                await asyncio.to_thread(self._layout.erase_swarm)
            self._join_error = error.message if isinstance(error, ShoalError) else ""
            raise
        finally:
            self._joining = None

    def _require_no_swarm(self) -> None:
        """Raise Unavailable if this node is in a swarm, even a locked one: entering another would erase its data."""
        if self._locked is not None:
            raise Unavailable(LOCKED)
        if self._member is not None or self._joining is not None:
            raise Unavailable(ALREADY_IN_SWARM)

    async def _enter(self, member: JoinedNode, forgets_others: bool = False) -> None:
        try:
            await member.start(forgets_others=forgets_others)
            member.start_agent()
        except BaseException:
            await member.stop()
            raise
        self._member = member

    def _enter_later(self, membership: SwarmMembership, error: Exception) -> None:
        """Return to the swarm once the disk has room; until then containers keep running and can be removed."""

        async def enter() -> None:
            try:
                await retry_when_writable(self._layout.data_root, lambda: self._enter(self._member_of(membership)))
                self._join_error = ""
            except Locked:
                self._locked = membership
            except Exception as late_error:
                self._manager_failed(late_error)
            finally:
                self._joining = None

        _log.error("this node rejoins the swarm once its disk has room", reason=str(error))
        self._join_error = "waiting for disk space to rejoin the swarm"
        self._joining = asyncio.create_task(enter(), name="enter later")

    async def _stop_member(self, member: JoinedNode) -> None:
        database_space.before_closing(self._layout.worker_database)
        await member.stop()

    def _member_of(self, membership: SwarmMembership, unlock_key: str = "") -> JoinedNode:
        return JoinedNode(self._runtime, membership, self._manager_failed, unlock_key)

    def _manager_failed(self, error: BaseException) -> None:
        """Exit the daemon once the disk works, because only a restart reads the state on disk again."""

        async def end() -> None:
            # only for the warnings it adds to `docker info`
            with contextlib.suppress(OSError):
                await self._disk.check(must_write=True)
            await wait_until_writable(self._layout.data_root)
            self.failed.set()

        _log.error("the manager has failed", reason=str(error))
        if self._ending is None:
            self._ending = asyncio.create_task(end(), name="end of a failed manager")

    async def _remove_task_containers(self) -> None:
        ours = [container for container in self._runtime.engine.list() if TASK_ID_LABEL in container.config.labels]

        async def end(container_id: str) -> None:
            try:
                # Immediately, as Docker does.
                await self._runtime.engine.remove(container_id, force=True)
            except NotFound:
                return

        async with asyncio.timeout(LEAVE_TIMEOUT_SECONDS):
            await gather(*(end(container.id) for container in ours))
        await asyncio.to_thread(self._runtime.engine.log_archive.clear)


async def _wait_for_demotion(joined: JoinedNode) -> None:
    """A manager stops some seconds after `node demote` has returned. Raises Unavailable if it takes too long."""
    if (manager := joined.manager) is None:
        return
    with contextlib.suppress(TimeoutError, ShoalError):
        async with asyncio.timeout(CATCH_UP_SECONDS):
            await manager.store.barrier()
    node = manager.store.view.node(joined.membership.node_id)
    if node is None or node.spec.role == Role.MANAGER:
        return
    for _ in range(int(DEMOTION_SECONDS / DEMOTION_POLL_SECONDS)):
        if joined.manager is None:
            return
        await asyncio.sleep(DEMOTION_POLL_SECONDS)
    raise Unavailable("this node is still being demoted: see `shoal node ls` on another manager, and try again")


def explain_refusal_to_leave(manager: Manager) -> str:
    """Explain why a manager should not leave the swarm, in Docker's words."""
    managers = [node for node in manager.store.view.managers() if node.manager_status is not None]
    text = "You are attempting to leave the swarm on a node that is participating as a manager. "
    if len(managers) <= 1:
        text += (
            "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. "
        )
        return text
    demote_first = text + "Demote the node first (docker node demote), or use `--force` to suppress this message."
    if manager.uses_etcd:
        # the majority is etcd's, whatever managers there are
        return demote_first
    if not manager.raft.has_quorum():
        return text + RESTORE_ONLY
    reachable = sum(manager.reachability(node.id) == "reachable" for node in managers)
    if reachable - 1 < len(managers) // 2 + 1:
        return text + (
            f"Removing this node leaves {reachable - 1} managers out of {len(managers)}. "
            f"Without a Raft quorum your swarm will be inaccessible. {RESTORE_ONLY}"
        )
    return demote_first
