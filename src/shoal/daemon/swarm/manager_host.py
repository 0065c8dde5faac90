"""Runs this node's manager: its node port, its place in the Raft group, its address and the encryption of its data."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial

import structlog

from shoal.ca.tokens import parse_unlock_key
from shoal.core.settings.swarm import API_PORT
from shoal.daemon.node_port.image_registry import ImageRegistry
from shoal.daemon.node_port.routes import JOIN_PATH
from shoal.daemon.settings.addresses import split_address
from shoal.daemon.swarm.joined_state import JoinedState
from shoal.daemon.swarm.manager_links import ManagerLinks
from shoal.daemon.swarm.restoring import back_up
from shoal.daemon.swarm.state_store import StateStore
from shoal.daemon.swarm.unlock_change import change_unlock_key
from shoal.errors import InvalidArgument, ShoalError, Unavailable
from shoal.lib.backoff import Backoff
from shoal.lib.supervise import cancel_and_wait, shielded, supervise
from shoal.manager.group.consensus import ConsensusEngine
from shoal.manager.manager import Manager
from shoal.manager.volumes.work import StateSource
from shoal.model.node_port import JoinGroupCall, JoinGroupResponse, MemberHello
from shoal.model.states import Role
from shoal.raft.driver import RaftDriver, Transport
from shoal.rpc.port import NodePort
from shoal.store.store import Store

_log = structlog.get_logger(__name__)

JOIN_RETRY_SECONDS = 5.0
BARRIER_RETRY_SECONDS = 1.0


class ManagerHost:
    """Starts and stops the manager as the node's role requires.

    Args:
        state: of the swarm member.
        links: connections to the other managers.
        renew_expired: renews an expired certificate with the help of the manager that is starting.
        reconnect: makes the agent open a new session, for the given reason.
        failed: called when the manager can only recover by a restart of the daemon.
    """

    def __init__(
        self,
        state: JoinedState,
        links: ManagerLinks,
        renew_expired: Callable[[Manager], Awaitable[None]],
        reconnect: Callable[[str], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._state = state
        self._links = links
        self._renew_expired = renew_expired
        self._reconnect = reconnect
        self._failed = failed
        self.state_store = StateStore(state, links)
        self._manager: Manager | None = None
        # a manager that no longer serves; it stays here until it has stopped, even if `stop` is cancelled
        self._stopping: Manager | None = None
        self._port: NodePort | None = None
        self._loops: list[asyncio.Task[None]] = []
        self._changing_key = asyncio.Lock()
        # False until this manager has caught up: before that, the unlock key in its store may be an old one
        self._knows_unlock_key = False
        self._address_changed = asyncio.Event()

    @property
    def manager(self) -> Manager | None:
        """The running manager."""
        return self._manager

    def is_member(self) -> bool:
        """Whether the manager is in the group according to its own log, which a removal may never have reached."""
        members = self._manager.raft.members() if self._manager is not None else ()
        return any(member.raft_id == self._state.membership.raft_id for member in members)

    def is_only_manager(self) -> bool:
        """Whether the swarm has no manager but this one. One that was demoted just now is not among the members."""
        if self._manager is None:
            return False
        return [member.raft_id for member in self._manager.raft.members()] == [self._state.membership.raft_id]

    async def start(self, founds: bool = False, forgets_others: bool = False) -> None:
        """Start the manager and its node port. The arguments are those of `JoinedNode.start`."""
        state, runtime = self._state, self._state.runtime
        if not founds:
            await self.state_store.prepare(self._unlock_key())
        membership = state.membership
        hello = MemberHello(
            raft_id=membership.raft_id,
            node_id=membership.node_id,
            address=state.advertised_address(),
            run_id=state.admission.run_id,
        )

        async def open_engine(store: Store, transport: Transport) -> ConsensusEngine:
            return await self.state_store.open(store, transport, founds, forgets_others, self._unlock_key())

        manager = Manager(
            runtime.clock,
            runtime.ids,
            open_engine,
            self._links.dialer,
            hello,
            runtime.layout.promises,
            membership.managers,
            state.credentials.external_context,
            runtime.monitoring.outside if runtime.monitoring is not None else None,
        )
        manager.state_source = StateSource(
            membership.node_id, lambda secret: back_up(manager, state.membership, secret, runtime.clock.now_ns())
        )
        images = runtime.engine.images
        registry = ImageRegistry(manager.store, images, manager.remote_containers, membership.node_id)
        port = runtime.transport.port(
            manager, membership.cluster_id, partial(runtime.make_api, is_forwarded=True), registry
        )
        host, number = split_address(membership.listen_address)
        host = state.addresses.current(host)
        try:
            await manager.start()
            if state.credentials.has_expired():
                try:
                    await self._renew_expired(manager)
                except ShoalError as error:
                    _log.warning("expired certificate could not be renewed by this manager", reason=error.message)
            await port.start(host, number, state.credentials.server_context())
            if membership.former_port:
                # another program may have it by now
                with contextlib.suppress(InvalidArgument):
                    port.open(membership.former_port, state.credentials.server_context())
        except BaseException:
            await port.stop()
            await manager.stop()
            raise
        manager.raft.failure.add_done_callback(self._manager_failed)
        self._manager, self._port = manager, port
        self._start_loops(manager)

    def _start_loops(self, manager: Manager) -> None:
        loops: dict[str, Callable[[], Awaitable[None]]] = {
            "autolock": partial(self._follow_unlock_key, manager),
            "port for tokens": partial(self._serve_tokens, manager),
        }
        if manager.uses_etcd:
            from shoal.daemon.swarm.shared_data_key import DataKeyReplacer
            from shoal.etcd.driver import EtcdDriver

            assert isinstance(manager.raft, EtcdDriver), "there are two engines of consensus"
            loops["data key"] = DataKeyReplacer(manager, manager.raft, self._links.dialer).run
        self._loops = [asyncio.create_task(supervise(name, run), name=name) for name, run in loops.items()]

    async def _serve_tokens(self, manager: Manager) -> None:
        follower = manager.store.follow("cluster")
        while True:
            cluster = manager.store.view.cluster()
            if cluster is not None and (port := API_PORT.of(cluster.spec.labels)):
                from shoal.daemon.server.token_port import TokenPort

                await TokenPort(manager, partial(self._state.runtime.make_api, needs_token=True)).serve(port)
            else:
                await follower.wait()

    def _unlock_key(self) -> bytes | None:
        return parse_unlock_key(self._state.unlock_key) if self._state.unlock_key else None

    def _manager_failed(self, failure: asyncio.Future[BaseException]) -> None:
        if not failure.cancelled():
            self._state.error = f"the manager has failed: {failure.result()}"
            self._failed(failure.result())

    async def stop(self) -> None:
        """Stop the manager and its node port. If this is cancelled, the next call completes it."""
        await cancel_and_wait(*self._loops)
        self._loops = []
        manager = self._stopping = self._manager or self._stopping
        self._manager = None
        if manager is not None and self._knows_unlock_key:
            # apply a key that was rotated just now: it is the only one users will have at the next start
            # A rotation of the data key that can't be finished now is finished by the next start.
            with contextlib.suppress(Unavailable):
                await self._apply_unlock_key(manager)
        self._knows_unlock_key = False
        if manager is not None:
            await manager.stop()
        self._stopping = None
        if self._port is not None:
            await self._port.stop()
        self._port = None

    async def renew_context(self) -> None:
        """Use the node's new certificate on the node port."""
        if self._manager is not None and self._port is not None:
            await self._port.renew(self._state.credentials.server_context())

    # -- unlock key

    async def _follow_unlock_key(self, manager: Manager) -> None:
        """Keep the manager's data on disk encrypted with the swarm's unlock key, or unencrypted without one."""
        follower = manager.store.follow("cluster")
        while True:
            # The barrier in `wait_for_unlock_key` matters: while a manager catches up, its store has old keys.
            with contextlib.suppress(ShoalError):
                await self.wait_for_unlock_key()
                await follower.wait()
                continue
            await asyncio.sleep(BARRIER_RETRY_SECONDS)

    async def wait_for_unlock_key(self) -> None:
        """Wait until the swarm's current unlock key decrypts the manager's data on disk.

        Raises:
            Unavailable: there is no leader.
        """
        if self._manager is not None:
            await self._manager.store.barrier()
            self._knows_unlock_key = True
            # complete the change even if the caller is cancelled because the daemon stops
            await shielded(asyncio.create_task(self._apply_unlock_key(self._manager)))

    async def _apply_unlock_key(self, manager: Manager) -> None:
        state = self._state
        async with self._changing_key:
            cluster = manager.store.view.cluster()
            wanted = cluster.unlock_key if cluster is not None else state.unlock_key
            are_locked = {state.credentials.is_locked(), manager.raft.key_file.is_locked()}
            # with an etcd, all managers share the data key, so their leader replaces it: `shared_data_key.py`
            raft = manager.raft if isinstance(manager.raft, RaftDriver) else None
            if wanted != state.unlock_key or are_locked != {bool(wanted)}:
                record, key_file = state.runtime.layout.unlock_change, manager.raft.key_file
                await asyncio.to_thread(
                    change_unlock_key, record, key_file, state.credentials, wanted, raft is not None
                )
                state.unlock_key = wanted
                _log.info(
                    "data on disk is encrypted with the unlock key" if wanted else "data on disk is not encrypted"
                )
            if raft is not None and raft.key_file.is_rotating:
                await raft.rotate_data_key(parse_unlock_key(wanted) if wanted else None)

    # -- the Raft group

    async def join_group(self) -> None:
        """Ask the leader to add this manager to the Raft group; retry until it is a member or no longer a manager."""
        backoff = Backoff(0.2, JOIN_RETRY_SECONDS)
        state = self._state
        while True:
            if self._manager is None or self.is_member():
                return
            if state.credentials.identity().role != Role.MANAGER or state.admission.is_clone:
                return
            try:
                await self._request_join()
                return
            except ShoalError as error:
                state.error = f"this manager has not joined the raft group yet: {error.message}"
                _log.warning("this manager has not joined the raft group yet", reason=error.message)
            await asyncio.sleep(backoff.next_delay_seconds())

    async def _request_join(self) -> None:
        await self._state.admission.require()
        membership = self._state.membership
        call = self._join_call(membership.advertise_address)
        response = await self._links.call_any(partial(self._join_at, call))
        await self._state.remember(advertise_address=response.address, managers=response.members)
        self._state.error = ""

    def _join_call(self, address: str) -> JoinGroupCall:
        membership = self._state.membership
        return JoinGroupCall(
            raft_id=membership.raft_id,
            address=address,
            uses_etcd=bool(membership.store.url),
        )

    async def _join_at(self, call: JoinGroupCall, address: str) -> JoinGroupResponse:
        return await self._links.dialer.call(address, JOIN_PATH, call, JoinGroupResponse)

    # -- the node's address

    def check_address(self) -> None:
        """Wake `follow_address` if the host's address has changed."""
        if self._state.advertised_address() != self._state.membership.advertise_address:
            self._address_changed.set()

    async def follow_address(self) -> None:
        """Tell the other managers about a new address of this one. Heartbeats check the address and so retry this."""
        state = self._state
        while True:
            await self._address_changed.wait()
            self._address_changed.clear()
            address, manager = state.advertised_address(), self._manager
            if manager is None or address == state.membership.advertise_address:
                continue
            try:
                if self._port is not None:
                    listen_host = state.addresses.current(split_address(state.membership.listen_address)[0])
                    await self._port.move(listen_host, state.credentials.server_context())
                await self._store_address(manager, address)
            except ShoalError as error:
                _log.warning("new address of this manager not stored yet", address=address, reason=error.message)
                continue
            self._reconnect("this node has a new address")

    async def _store_address(self, manager: Manager, address: str) -> None:
        # Announce it before asking the leader to store it: if the others can't reach this manager, there may be no
        # quorum and so no leader.
        manager.transport.announce(address)
        await self._state.admission.require()
        call = self._join_call(address)
        if manager.member_control is not None:
            identity = self._state.credentials.identity()
            response = await manager.member_control.join(call, identity, split_address(address)[0])
        else:
            response = await self._links.call_any(partial(self._join_at, call))
        await self._state.remember(advertise_address=response.address, managers=response.members)
        _log.info("this manager has a new address", address=response.address)

    async def move_port(self, number: int) -> None:
        """Move this manager to another port. Raises ShoalError."""
        from shoal.daemon.swarm.port_move import move_port

        if self._manager is None or self._port is None:
            raise Unavailable("this node is not a manager, and has no port for other nodes")
        await move_port(self._state, self._manager, self._port, number, partial(self._store_address, self._manager))
