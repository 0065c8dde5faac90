"""Manages the members of the Raft group as managers join, are promoted, demoted or removed. Runs on the leader.

A membership change carries the matching change of the node object, and both are applied at the same log index. The
store and the group therefore never disagree about who is a manager.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable

import structlog

from shoal.errors import Forbidden, NotLeader, ShoalError, Unavailable
from shoal.lib.addresses import EVERYWHERE, host_of, join_address
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.group.certificates import managers_of
from shoal.manager.group.consensus import ManagerGroup
from shoal.manager.reconciler import Reconciler
from shoal.model.actions import PatchNode
from shoal.model.node_port import Identity, JoinGroupCall, JoinGroupResponse
from shoal.model.objects import ManagerStatus, Node
from shoal.model.states import Role
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

PROMOTE_RETRY_SECONDS = 5.0
PROMOTE_WAIT_SECONDS = 10.0


class MemberControl:
    """Keeps the Raft group in line with the roles of nodes.

    Args:
        store: holds each node's role.
        group: the Raft group.
        check_reachable: raises if a manager does not respond at an address.
    """

    def __init__(self, store: Store, group: ManagerGroup, check_reachable: Callable[[str], Awaitable[None]]) -> None:
        self._store = store
        self.group = group
        self._check_reachable = check_reachable
        work = BackgroundWork(self._wanted, cancels=False, max_at_once=1, retry_seconds=(0.2, PROMOTE_RETRY_SECONDS))
        self.loop = Reconciler("managers", store, store.clock, ("node",), background=work)

    async def join(self, call: JoinGroupCall, identity: Identity, seen_host: str) -> JoinGroupResponse:
        """Add a manager to the group: as a learner first, with a vote once it has caught up.

        Args:
            call: the member's id and address.
            identity: the caller.
            seen_host: the caller's address, used if the member listens on all addresses.

        Raises:
            NotLeader: another manager is the leader.
            Forbidden: the node's role is not manager.
            Unavailable: the member does not respond at its address, or the change timed out.
        """
        if not self._store.consensus.is_leader:
            raise NotLeader("only the leader adds managers")
        node = self._store.view.get(Node, identity.node_id)
        if node is None or node.spec.role != Role.MANAGER:
            raise Forbidden(f"node {identity.node_id} is not a manager of this swarm")
        port = call.address.rpartition(":")[2]
        address = join_address(seen_host, port) if host_of(call.address) in EVERYWHERE else call.address
        await self._check_reachable(address)
        status = ManagerStatus(raft_id=call.raft_id, address=address)
        old = node.manager_status
        if old is not None and old.raft_id != call.raft_id:
            # the manager has lost its disk: its old member has no log any more and can't return
            await self._remove(node, old.raft_id)
        if call.raft_id not in self._members() or old is None or old != status:
            patch = PatchNode(id=node.id, manager_status=status)
            if call.raft_id in self._members():
                await self._store.update(lambda _view: (patch,))
            else:
                await self.group.add_learner(call.raft_id, self._store.encode((patch,)))
            _log.info("manager joined", node=node.id, member=call.raft_id, address=address)
        self.loop.wake()
        await self._promote_soon(call.raft_id)
        return JoinGroupResponse(address=address, members=managers_of(self._store.view))

    async def _promote_soon(self, raft_id: int) -> None:
        """Wait a while for a new member to catch up and get its vote; if it needs longer, the loop promotes it.

        Whoever adds a second and third manager relies on them being able to vote when the join returns.
        """
        try:
            async with asyncio.timeout(PROMOTE_WAIT_SECONDS):
                await self.group.promote(raft_id)
        except (ShoalError, TimeoutError) as error:
            _log.info("new manager has no vote yet", member=raft_id, reason=str(error))

    def _wanted(self, view: View) -> dict[Hashable, Work]:
        # with this key, a change of any manager ends the wait for a retry
        versions = tuple(node.meta.version for node in view.managers())
        return {versions: self._reconcile} if self._nodes_to_demote() or self._learners() or self._orphans() else {}

    async def _reconcile(self) -> None:
        """Promote learners, and remove members whose nodes were demoted or removed."""
        for node in self._nodes_to_demote():
            await self._demote(node)
        for node in self._store.view.managers():
            status = node.manager_status
            if status is None or node.spec.role != Role.MANAGER:
                continue
            if status.raft_id in self._learners():
                await self.group.promote(status.raft_id)
                _log.info("manager has a vote now", node=node.id, member=status.raft_id)
        for raft_id in self._orphans():
            await self.group.remove_member(raft_id)
            _log.info("orphaned raft member removed", member=raft_id)

    def _nodes_to_demote(self) -> list[Node]:
        nodes = [n for n in self._store.view.managers() if n.manager_status is not None and n.spec.role == Role.WORKER]
        # this member comes last: it transfers leadership, and the next leader removes it
        return sorted(nodes, key=lambda n: n.manager_status is not None and n.manager_status.raft_id == self._own_id)

    def _members(self) -> frozenset[int]:
        return frozenset(member.raft_id for member in self.group.members())

    def _learners(self) -> frozenset[int]:
        return frozenset(member.raft_id for member in self.group.members() if not member.is_voter)

    @property
    def _own_id(self) -> int:
        return self.group.raft_id

    async def _demote(self, node: Node) -> None:
        assert node.manager_status is not None, "only members are demoted"
        raft_id = node.manager_status.raft_id
        if raft_id == self._own_id:
            _log.info("demoted leader transfers leadership", node=node.id)
            await self.group.transfer_leadership()
            raise NotLeader("leadership was transferred because this manager was demoted")
        if not self.group.can_remove(raft_id):
            raise Unavailable(f"node {node.id} can't be demoted: the remaining reachable managers would have no quorum")
        await self._remove(node, raft_id)
        _log.info("manager demoted", node=node.id, member=raft_id)

    async def _remove(self, node: Node, raft_id: int) -> None:
        patch = PatchNode(id=node.id, clear_manager_status=True)
        if raft_id in self._members():
            await self.group.remove_member(raft_id, self._store.encode((patch,)))
        else:
            await self._store.update(lambda _view: (patch,))

    def _orphans(self) -> frozenset[int]:
        """Return the members that belong to no node, left over from interrupted joins."""
        known = {n.manager_status.raft_id for n in self._store.view.managers() if n.manager_status is not None}
        return self._members() - known - {self._own_id}
