"""The leader loop that leases the floating address to one node (protocol: model/floating_address.py)."""

from __future__ import annotations

import asyncio
from functools import partial

import structlog

from shoal.core.cluster.shutdown import has_said_goodbye
from shoal.core.floating_address.job import address_job, address_settings, holder_of, next_run_ns
from shoal.core.status.floating_address import candidates, choose_holder
from shoal.core.tasks.reachability import is_down
from shoal.errors import OutOfSequence
from shoal.lib.ids import Ids
from shoal.lib.supervise import gather
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.control.service_plans import plan_forced_run
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.manager.sessions.monitoring import NodeLinks
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.floating_address import (
    CERTAIN_END_SECONDS,
    HOLDER_KEY,
    HOLDERS,
    AddressRequest,
    AddressResponse,
    Holder,
)
from shoal.model.monitoring import FromNode
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

RENEWAL_SECONDS = 1.0
RETRY_SECONDS = 0.2
RESPONSE_SECONDS = 1.0
# how long a node that is about to restart its daemon comes last
AVOIDED_SECONDS = 60.0
MAX_ASKED = 10


class FloatingAddress:
    """A listener of `NodeLinks`."""

    def __init__(self, store: Store, links: NodeLinks, ids: Ids) -> None:
        self._store = store
        self._links = links
        self._ids = ids
        self._now = store.clock.monotonic
        self._responses: dict[str, asyncio.Future[AddressResponse]] = {}
        # when the stored holder's lease is over for certain; an earlier leader may just have renewed it
        self._free_at = self._now() + CERTAIN_END_SECONDS
        # an entry that names another holder may be on its way, so the stored one gets no lease
        self._is_switching = False
        self._avoided = "", 0.0
        self.loop = Reconciler(
            "floating address",
            store,
            store.clock,
            ("cluster", "record", "task", "service"),
            only=lambda change: change.kind == "cluster" or self._is_used,
            plan=all_at_once(_plan_job),
            background=BackgroundWork(self._wanted, retry_seconds=(RETRY_SECONDS, RETRY_SECONDS)),
        )
        self._is_used = False

    def on_session_opened(self, node_id: str) -> None:
        """The next round finds the node."""

    def handle(self, _node_id: str, message: FromNode) -> None:
        if isinstance(message, AddressResponse) and (awaited := self._responses.get(message.id)) and not awaited.done():
            awaited.set_result(message)

    def hand_over(self, node_id: str) -> bool:
        """Move the address off a node if another can have it; return whether that is still under way."""
        if self._avoided[0] != node_id or self._now() > self._avoided[1] + AVOIDED_SECONDS:
            self._avoided = node_id, self._now()
        return holder_of(self._store.view).node_id == node_id and self._now() < self._avoided[1] + CERTAIN_END_SECONDS

    def _wanted(self, view: View) -> dict[str, Work]:
        self._is_used = any(address_settings(view)) or bool(holder_of(view).node_id)
        return {"lease": self._round} if self._is_used else {}

    async def _round(self) -> float:
        """Renew the lease, or move it to a better node; return the pause until the next round."""
        view = self._store.view
        (address, job_name), holder = address_settings(view), holder_of(view)
        request = AddressRequest(id="", address=address, is_routed=bool(job_name))
        avoided_id = self._avoided[0] if self._now() < self._avoided[1] + AVOIDED_SECONDS else ""
        ranked = candidates(view, avoided_id)[:MAX_ASKED] if address or job_name else []
        if ranked[:1] == [holder.node_id] and holder.address == address and await self._renew(holder.node_id, request):
            return RENEWAL_SECONDS
        # it may be back by the time that the others have answered
        was_down = is_down(view.node(holder.node_id))
        responses = dict(zip(ranked, await gather(*(self._ask(each, request) for each in ranked)), strict=True))
        chosen = choose_holder(view, address, responses)
        if holder.node_id not in ("", chosen.node_id) and self._now() < self._free_at:
            # one that has only missed a response keeps the address, and its connections, until its lease is over
            is_silent = holder.node_id in responses and responses[holder.node_id] is None
            holder_node = view.node(holder.node_id)
            is_silent |= was_down and holder_node is not None and not has_said_goodbye(holder_node)
            released = None if is_silent else await self._ask(holder.node_id, replace(request, releases=True))
            if released is None or released.obstacle:
                return RETRY_SECONDS
            self._free_at = self._now()
        if self._is_switching or replace(chosen, number=holder.number) != holder:
            await self._store_holder(holder, chosen)
        if chosen.node_id:
            await self._renew(chosen.node_id, request)
        return RENEWAL_SECONDS

    async def _store_holder(self, before: Holder, after: Holder) -> None:
        def plan(view: View) -> list[Action]:
            if holder_of(view) != before:
                raise OutOfSequence("the holder of the floating address has changed")
            return [HOLDERS.put(view, HOLDER_KEY, replace(after, number=before.number + 1))]

        self._is_switching = True
        await self._store.update(plan)
        self._is_switching = False
        _log.info("floating address assigned", node=after.node_id, obstacle=after.obstacle)

    async def _renew(self, node_id: str, request: AddressRequest) -> bool:
        offer = await self._ask(node_id, request)
        if offer is None or offer.obstacle or self._is_switching:
            return False
        offered_at = self._now()
        await self._store.barrier()
        holder = holder_of(self._store.view)
        if not self._store.consensus.is_leader or (holder.node_id, holder.node_addresses) != (
            node_id,
            offer.node_addresses,
        ):
            return False
        self._free_at = offered_at + CERTAIN_END_SECONDS
        granted = await self._ask(node_id, replace(request, grants=offer.id))
        return granted is not None and not granted.obstacle

    async def _ask(self, node_id: str, request: AddressRequest) -> AddressResponse | None:
        if node_id not in self._links.node_ids():
            return None
        request = replace(request, id=self._ids.new())
        awaited = self._responses[request.id] = asyncio.get_running_loop().create_future()
        try:
            self._links.begin(node_id, partial(self._links.send, node_id, request))
            await asyncio.wait((awaited,), timeout=RESPONSE_SECONDS)
            return awaited.result() if awaited.done() else None
        finally:
            del self._responses[request.id]


def _plan_job(view: View, now_ns: int) -> ReconcileResult:
    job = address_job(view)
    due_ns = next_run_ns(view, job) if job is not None else None
    if job is None or due_ns is None or due_ns > now_ns:
        return ReconcileResult(wake_at_ns=due_ns)
    return ReconcileResult(actions=[plan_forced_run(view, job, now_ns)])
