"""Answers the leader's regular question whether this node, its tasks' ports and its routes work."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable

import structlog

from shoal.agent.monitoring import LeaderLink
from shoal.core.status.requests import count_requests
from shoal.errors import ShoalError
from shoal.model.monitoring import CheckNode, FromLeader, NodeChecked, Problem, RouteCount
from shoal.model.routes import RouteTraffic
from shoal.model.status.kinds import GATEWAY

_log = structlog.get_logger(__name__)


class SelfCheck:
    """A check that fails or hangs gives no answer, which the leader reports as unknown.

    Args:
        leader: asks, and gets the answers.
        find_problems: checks the host, the paths to other nodes and the ports of tasks.
        traffic: returns the counters of the gateway. Raises ShoalError.
    """

    def __init__(
        self,
        leader: LeaderLink,
        find_problems: Callable[[], Awaitable[Iterable[Problem]]],
        traffic: Callable[[], Awaitable[Iterable[RouteTraffic]]],
    ) -> None:
        self._leader = leader
        self._find_problems = find_problems
        self._traffic = traffic
        self._counters: dict[str, RouteTraffic] | None = None
        self._is_checking = False

    async def serve(self) -> None:
        """Requests from before a session are no news."""
        self._counters = None

    async def handle(self, message: FromLeader) -> None:
        if not isinstance(message, CheckNode) or self._is_checking:
            return
        self._is_checking = True
        try:
            await self._leader.send(await self._check())
        except (ShoalError, OSError) as error:
            _log.warning("this node could not check itself", reason=str(error))
        finally:
            self._is_checking = False

    async def _check(self) -> NodeChecked:
        problems = tuple(await self._find_problems())
        try:
            return NodeChecked(problems=problems, routes=await self._count())
        except ShoalError as error:
            return NodeChecked(problems=(*problems, Problem(kind=GATEWAY, text=error.message)))

    async def _count(self) -> tuple[RouteCount, ...]:
        before, self._counters = self._counters, {each.address: each for each in await self._traffic()}
        if before is None:
            return ()
        counts = (count_requests(before.get(address), now) for address, now in self._counters.items())
        return tuple(each for each in counts if each.answered or each.failed)
