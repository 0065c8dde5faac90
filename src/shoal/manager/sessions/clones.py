"""Keeps the clones of nodes from getting sessions, and records them (rules: core/cluster/clones.py)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from dataclasses import dataclass

from shoal.core.cluster.clones import CLONES, Clone, move_wait_seconds
from shoal.errors import ShoalError
from shoal.manager.sessions.session import Session
from shoal.model.actions import Action
from shoal.model.messages import EndSession, OpenSession
from shoal.model.objects import Node
from shoal.store.store import Store
from shoal.store.view import View

# less than a node waits for its session
ANSWER_SECONDS = 3.0
# a refused host asks every few seconds
GONE_SECONDS = 20.0


@dataclass
class _Refusals:
    first_at: float
    last_at: float


class CloneGuard:
    """`sessions`: the dispatcher's, by node id."""

    def __init__(self, store: Store, sessions: Mapping[str, Session]) -> None:
        self._store = store
        self._sessions = sessions
        self._refused: dict[str, _Refusals] = {}

    async def refusal(self, node: Node, opening: OpenSession, address: str) -> EndSession | None:
        """Return why the host at `address` gets no session as this node; None if it does."""
        caller = Clone(node_id=node.id, address=address)
        is_elsewhere = address != node.status.address
        if opening.is_clone or await self._has_other_host(opening, is_elsewhere):
            self._note_refusal(caller)
            # otherwise it may be a late request of a daemon that has been restarted since
            if opening.is_clone or is_elsewhere:
                await self._record(caller)
            return EndSession(reason=f"this host is a clone of the node at {node.status.address}", is_clone=True)
        wait_seconds = move_wait_seconds(self._store.view, node, opening, address)
        if wait_seconds and self._note_refusal(caller) < wait_seconds:
            return EndSession(
                reason=f"this node was at {node.status.address}, and that host has {wait_seconds:g} s to return"
            )
        self._refused.pop(caller.key, None)
        return None

    async def _has_other_host(self, opening: OpenSession, is_elsewhere: bool) -> bool:
        """Whether another daemon answers in the node's session. An open link alone may have outlived its host."""
        session = self._sessions.get(opening.node_id)
        if session is None:
            return False
        is_other_run = session.run_id != opening.run_id if session.run_id or opening.run_id else is_elsewhere
        if not is_other_run:
            return False
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                stream = await session.streams.open()
        except (ShoalError, TimeoutError):
            return False
        stream.close()
        return True

    def _note_refusal(self, caller: Clone) -> float:
        """Return for how many seconds the host has been refused."""
        now = asyncio.get_running_loop().time()
        refusals = self._refused.setdefault(caller.key, _Refusals(now, now))
        refusals.last_at = now
        return now - refusals.first_at

    async def _record(self, clone: Clone) -> None:
        view = self._store.view
        if CLONES.get(view, clone.key) is None:
            # its next request repeats a write that fails
            with contextlib.suppress(ShoalError):
                await self._store.update(lambda fresh: [CLONES.put(fresh, clone.key, clone)])

    async def forget_absent(self) -> None:
        """Remove the records of clones that have stopped asking; never returns."""
        while True:
            await asyncio.sleep(GONE_SECONDS)
            since = asyncio.get_running_loop().time() - GONE_SECONDS
            self._refused = {key: each for key, each in self._refused.items() if each.last_at >= since}
            if self._plan_removals(self._store.view):
                with contextlib.suppress(ShoalError):
                    await self._store.update(self._plan_removals)

    def _plan_removals(self, view: View) -> list[Action]:
        return [CLONES.remove(view, key) for key in CLONES.all(view) if key not in self._refused]
