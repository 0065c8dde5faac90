"""Connects a node to the swarm's managers: for its session, for streams, and for single requests."""

from __future__ import annotations

import contextlib
import math
import random
from collections.abc import Awaitable, Callable
from typing import TypeVar

import structlog

from shoal.core.dispatch.session_pace import manager_silence_seconds, opening_seconds
from shoal.daemon.node_port.routes import SESSION_PATH, STREAM_PATH
from shoal.daemon.settings.addresses import split_address
from shoal.daemon.swarm.joined_state import JoinedState
from shoal.engine.protocol import SwarmRegistry
from shoal.errors import Forbidden, ShoalError, Unavailable
from shoal.lib.addresses import EVERYWHERE, join_address
from shoal.manager.manager import Manager
from shoal.model.base import Struct
from shoal.rpc.dialer import Dialer
from shoal.rpc.link import Frames, Link, make_frame_pair, make_pair
from shoal.rpc.relay import MAX_FRAMES_QUEUED
from shoal.rpc.tls import MANAGER_NAME

_log = structlog.get_logger(__name__)

T = TypeVar("T")
A = TypeVar("A", bound=Struct)

# in small swarms, and before a manager has said otherwise
DEFAULT_SILENCE_SECONDS = manager_silence_seconds(1)
# with this many managers or fewer, the others have no quorum if one fails
MANAGERS_NONE_TO_SPARE = 2


class ManagerLinks:
    """Finds the right manager to talk to, which may be the one on this node.

    Args:
        state: has the managers' last known addresses.
        local_manager: returns the manager on this node, None if there is none.
    """

    def __init__(self, state: JoinedState, local_manager: Callable[[], Manager | None]) -> None:
        self._state = state
        self._local_manager = local_manager
        self._dialer: Dialer | None = None
        # the leader's address as reported by a manager that refused a session
        self._leader_hint = ""
        # the address of the manager that serves the current session; empty if it is the one on this node
        self._session_address = ""
        self._session_intermediary = ""
        self._manager_silence_seconds = DEFAULT_SILENCE_SECONDS

    def open(self) -> None:
        """Start using this node's certificate for connections."""
        self._dialer = self._state.runtime.transport.dialer(self._state.credentials)
        self._dialer.paths.other_managers = self._other_managers

    def _other_managers(self) -> list[str]:
        membership = self._state.membership
        return [each.address for each in membership.managers if each.node_id != membership.node_id]

    @property
    def session_intermediary_id(self) -> str:
        """The node id of the manager through which the session passes; empty if it is direct, or there is none."""
        managers = self._state.membership.managers
        return next((each.node_id for each in managers if each.address == self._session_intermediary), "")

    async def close(self) -> None:
        """Close all connections."""
        if self._dialer is not None:
            await self._dialer.close()
            self._dialer = None

    @property
    def dialer(self) -> Dialer:
        """Opens connections to managers. Raises Unavailable while this node takes no part in the swarm."""
        if self._dialer is None:
            raise Unavailable("this node is not connected to its swarm at the moment")
        return self._dialer

    async def open_session(self) -> Link:
        """Connect to the manager that serves sessions, as far as it is known.

        Raises:
            Forbidden: this node has been removed from the swarm.
            ShoalError: no manager accepts the connection.
        """
        self._session_intermediary = ""
        identity = self._state.credentials.identity()
        manager = self._local_manager()
        if manager is not None and manager.is_leader:
            ours, theirs = make_pair()
            manager.accept(theirs, identity, split_address(self._state.membership.advertise_address)[0])
            self._session_address = ""
            return ours
        last: ShoalError = Unavailable("no manager of the swarm is known")
        timeout_seconds = opening_seconds(self._manager_silence_seconds)
        is_large = self._manager_silence_seconds > DEFAULT_SILENCE_SECONDS
        addresses = self._addresses_to_try(likely_leader_first=is_large)
        addresses.sort(key=lambda address: not self.dialer.has_successor(address, SESSION_PATH))
        for address in addresses:
            try:
                link = await self.dialer.open_link(address, SESSION_PATH, self._max_silence_seconds, timeout_seconds)
            except Forbidden:
                raise
            except ShoalError as error:
                last = error
                continue
            self._session_address = address
            self._session_intermediary = link.intermediary
            if self._session_intermediary:
                _log.info("the session passes through another manager", to=address, through=self._session_intermediary)
            elif self._state.membership.join_address not in ("", address):
                # a full disk mustn't cost the session
                with contextlib.suppress(OSError):
                    await self._state.remember(join_address="")
            return link
        self._state.error = last.message
        raise last

    def _max_silence_seconds(self) -> float:
        """Return how long a manager may be silent before the node leaves it.

        A manager that hangs this long has lost the lead to another one. If no other can lead, leaving would only make
        this node look dead when the manager resumes.
        """
        has_spare = len(self._state.membership.managers) > MANAGERS_NONE_TO_SPARE
        return self._manager_silence_seconds if has_spare else math.inf

    def set_silence_timeout(self, seconds: float) -> None:
        """Apply what the current manager says about its signs of life."""
        self._manager_silence_seconds = seconds
        # if the leader of a large swarm died, thousands of requests for tunnels would delay its successor
        self.dialer.paths.replaces_stalled_links = self._manager_silence_seconds <= DEFAULT_SILENCE_SECONDS

    async def open_stream(self, stream_id: str) -> Frames:
        """Open a stream that was requested by the manager of the current session."""
        if self._session_address:
            path = STREAM_PATH.format(id=stream_id)
            return await self.dialer.open_frames(self._session_address, path, may_stall=True)
        manager = self._local_manager()
        if manager is None:
            raise Unavailable("the manager of this node has stopped")
        ours, theirs = make_frame_pair(MAX_FRAMES_QUEUED)
        manager.streams_of(self._state.membership.node_id).take(stream_id, theirs)
        return ours

    async def call_leader(
        self, path: str, call: Struct, response: type[A], here: Callable[[Manager], Awaitable[A]]
    ) -> A:
        """Send a request to the leader; `here` handles it if that is this node's manager.

        Raises:
            Unavailable: no manager responds.
            ShoalError: the leader rejects the request.
        """
        manager = self._local_manager()
        if manager is not None and manager.is_leader:
            return await here(manager)
        await self._state.admission.require()
        last = Unavailable("no manager of the swarm is known")
        for address in self._addresses_to_try():
            try:
                return await self.dialer.call(address, path, call, response)
            except Unavailable as error:
                last = error
        raise last

    async def obtain_image(self, reference: str) -> str:
        """Fetch one of the swarm's own images through a manager; return its id. Raises NotFound, ShoalError."""
        addresses = self._addresses_to_try()
        if self._local_manager() is not None:
            # it knows who has the image; its advertised address may not be reachable from this host itself
            addresses.insert(0, self._own_address())
        context = self._state.credentials.client_context()
        registry = SwarmRegistry(tuple(addresses), context, MANAGER_NAME, self.dialer.download_connector)
        return await self._state.runtime.engine.images.obtain(reference, registry)

    def _own_address(self) -> str:
        """Return where this host reaches its own node port."""
        listens_at, port = split_address(self._state.membership.listen_address)
        host = self._state.addresses.current(listens_at)
        if host in EVERYWHERE:
            host = "::1" if ":" in host else "127.0.0.1"
        return join_address(host, port)

    async def call_any(self, ask: Callable[[str], Awaitable[T]]) -> T:
        """Call `ask` with one manager's address after another until it succeeds. Raises the last error."""
        last: ShoalError = Unavailable("no manager of the swarm is known")
        for address in self._addresses_to_try():
            try:
                return await ask(address)
            except ShoalError as error:
                last = error
        raise last

    def note_leader(self, address: str) -> None:
        """Try this address first next time: another manager named it as the leader's."""
        self._leader_hint = address

    def _addresses_to_try(self, likely_leader_first: bool = False) -> list[str]:
        """Return the managers' addresses: the leader's first if it is known, then the others in random order.

        The manager of the last session comes last: if its host is dead, it takes seconds to find out. Behind NAT, a
        manager may advertise an address that this node can't reach, so the one that it joined is the last resort.
        `likely_leader_first`: instead of the random order, the one in which those of a large swarm stand for election.
        """
        membership, manager = self._state.membership, self._local_manager()
        leader = manager.leader_address if manager is not None else ""
        hint, self._leader_hint = self._leader_hint, ""
        managers = sorted(membership.managers, key=lambda each: each.raft_id)
        admission = self._state.admission
        others = [each.address for each in managers if each.node_id != membership.node_id or admission.is_clone]
        if not likely_leader_first:
            random.shuffle(others)
        others.sort(key=lambda address: address == self._session_address)
        ordered = dict.fromkeys(address for address in (leader, hint, *others, membership.join_address) if address)
        may_be_clone_of_leader = hint == membership.advertise_address and not admission.granted.is_set()
        if manager is not None and not may_be_clone_of_leader:
            # a worker has no manager there, but another daemon of its host may
            ordered.pop(membership.advertise_address, None)
        return list(ordered)
