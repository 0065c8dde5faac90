"""Lets one client at a time build and deploy a stack.

A turn is a lease in the leader's memory, so a deployment that changes nothing writes nothing. A new leader gives the
client of a running deployment one lease's time to come back. The release of one that came too late is refused.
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
    is_given_back: bool = False


class Turns:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._first_leases_end_ns = clock.now_ns() + LEASE_NS
        self._by_stack: dict[str, Turn] = {}

    def attending(self, view: View, stack: str) -> Turn | None:
        """Return the turn of the client that is there, or may be. It ends with that client's deployment."""
        turn, last = self._by_stack.get(stack), last_deployment(view, stack)
        if turn is None and last is not None and last.state.phase in RUNNING and last.state.client_id:
            turn = Turn(client_id=last.state.client_id, author=last.author, expires_ns=self._first_leases_end_ns)
        if turn is None or turn.is_given_back or turn.expires_ns <= self._clock.now_ns():
            return None
        has_verdict = last is not None and last.state.client_id == turn.client_id and last.state.phase not in RUNNING
        return None if has_verdict else turn

    def take(self, view: View, stack: str, client_id: str, author: str, *, takes_over: bool = False) -> Turn | None:
        """Give a client the turn, or renew its lease. Otherwise, return whose turn it is."""
        other = self.attending(view, stack) or self._unattended(view, stack)
        if other is not None and other.client_id != client_id and not takes_over:
            return other
        now_ns, known = self._clock.now_ns(), self._by_stack.get(stack)
        is_late_renewal = known is not None and known.client_id == client_id and known.is_given_back
        self._by_stack = {name: turn for name, turn in self._by_stack.items() if turn.expires_ns + LEASE_NS > now_ns}
        # a client without an id could never give it back
        if client_id and not is_late_renewal:
            self._by_stack[stack] = Turn(client_id=client_id, author=author, expires_ns=now_ns + LEASE_NS)
        return None

    def give_back(self, view: View, stack: str, client_id: str) -> None:
        turn = self._by_stack.get(stack) or self.attending(view, stack)
        if turn is not None and turn.client_id == client_id:
            self._by_stack[stack] = replace(turn, is_given_back=True)

    def _unattended(self, view: View, stack: str) -> Turn | None:
        last = last_deployment(view, stack)
        if last is None or last.state.phase not in RUNNING or not last.state.undoes_failure:
            return None
        expires_ns = last.state.phase_since_ns + UNATTENDED_NS
        turn = Turn(client_id=last.state.client_id, author=last.author, expires_ns=expires_ns)
        return turn if expires_ns > self._clock.now_ns() else None
