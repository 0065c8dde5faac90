"""Lets one client at a time build and deploy a stack.

A turn is a lease in the leader's memory, so a deployment that changes nothing writes nothing. A new leader gives the
client of a running deployment one lease's time to come back. The store refuses the writes of one that came too late.
"""

from __future__ import annotations

from shoal.core.deployments.history import last_deployment
from shoal.core.deployments.phases import RUNNING
from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct, replace
from shoal.store.view import View

# a connection can't show that a laptop is gone
LEASE_NS = 20 * SECOND_NS
# A deployment that the leader would undo may reach its verdict without its client. After this time, it gives way,
# because the next one may be its fix.
UNATTENDED_NS = 60 * SECOND_NS


class Turn(Struct):
    client_id: str
    author: str
    expires_ns: int


class Turns:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._first_leases_end_ns = clock.now_ns() + LEASE_NS
        self._by_stack: dict[str, Turn] = {}

    def attending(self, view: View, stack: str) -> Turn | None:
        """Return the turn of the client that is there, or may be."""
        turn, last = self._by_stack.get(stack), last_deployment(view, stack)
        if turn is None and last is not None and last.state.phase in RUNNING and last.state.client_id:
            turn = Turn(client_id=last.state.client_id, author=last.author, expires_ns=self._first_leases_end_ns)
        return turn if turn is not None and turn.expires_ns > self._clock.now_ns() else None

    def take(self, view: View, stack: str, client_id: str, author: str) -> Turn | None:
        """Give a client the turn, or renew its lease. Otherwise, return whose turn it is."""
        other = self.attending(view, stack) or self._unattended(view, stack)
        if other is not None and other.client_id != client_id:
            return other
        now_ns = self._clock.now_ns()
        self._by_stack = {name: each for name, each in self._by_stack.items() if each.expires_ns + LEASE_NS > now_ns}
        # the client of an earlier version would never give it back
        if client_id:
            self._by_stack[stack] = Turn(client_id=client_id, author=author, expires_ns=now_ns + LEASE_NS)
        return None

    def give_back(self, view: View, stack: str, client_id: str) -> None:
        if (turn := self.attending(view, stack)) is not None and turn.client_id == client_id:
            self._by_stack[stack] = replace(turn, expires_ns=self._clock.now_ns())

    def _unattended(self, view: View, stack: str) -> Turn | None:
        last = last_deployment(view, stack)
        if last is None or last.state.phase not in RUNNING or not last.state.undoes_failure:
            return None
        expires_ns = last.state.phase_since_ns + UNATTENDED_NS
        turn = Turn(client_id=last.state.client_id, author=last.author, expires_ns=expires_ns)
        return turn if expires_ns > self._clock.now_ns() else None
