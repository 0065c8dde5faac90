"""Answers the leader's regular question whether this node, its tasks' ports and its routes work."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterable

import structlog

from shoal.agent.monitoring import LeaderLink
from shoal.core.routes.request_counts import Stall, count_requests
from shoal.core.routes.unlisted_proxies import ForwardedRun, next_run, problem_of
from shoal.errors import ShoalError
from shoal.model.base import replace
from shoal.model.monitoring import CheckNode, FromLeader, NodeChecked, Problem, RouteCount
from shoal.model.routes import RouteTraffic
from shoal.model.status.incidents import Absence
from shoal.model.status.kinds import GATEWAY

_log = structlog.get_logger(__name__)

# a new leader hears of the requests that have failed while the last one died
MAX_UNREPORTED_SECONDS = 30.0


class SelfCheck:
    """A check that fails or hangs gives no answer, which the leader reports as unknown.

    Args:
        leader: asks, and gets the answers.
        find_problems: checks the host, the paths to other nodes and the ports of tasks.
        traffic: returns the counters of the gateway. Raises ShoalError.
        absences: returns the last times in which the node was away.
        forget_backlogs: makes the gateway forget which tasks of these routes hang.
        trusted_proxies: returns those that the gateway has.
    """

    def __init__(
        self,
        leader: LeaderLink,
        find_problems: Callable[[], Awaitable[Iterable[Problem]]],
        traffic: Callable[[], Awaitable[Iterable[RouteTraffic]]],
        absences: Callable[[], tuple[Absence, ...]] = tuple,
        forget_backlogs: Callable[[Collection[str]], None] = lambda _addresses: None,
        trusted_proxies: Callable[[], tuple[str, ...]] = tuple,
    ) -> None:
        self._trusted_proxies = trusted_proxies
        self._counted_with_proxies: tuple[str, ...] = ()
        self._forwarded_runs: dict[str, ForwardedRun] = {}
        self._forget_backlogs = forget_backlogs
        self._absences = absences
        self._leader = leader
        self._find_problems = find_problems
        self._traffic = traffic
        self._counters: dict[str, RouteTraffic] | None = None
        self._counted_at_seconds = 0.0
        self._stalls: dict[str, Stall | None] = {}
        self._is_checking = False

    async def serve(self) -> None:
        """Requests from long before a session are no news, but those between its start and the first check are."""
        if asyncio.get_running_loop().time() - self._counted_at_seconds > MAX_UNREPORTED_SECONDS:
            self._counters, self._stalls = None, {}
        if self._counters is None:
            # the first check reports a gateway that doesn't answer
            with contextlib.suppress(ShoalError, OSError):
                await self._count()

    async def handle(self, message: FromLeader) -> None:
        if not isinstance(message, CheckNode) or self._is_checking:
            return
        self._forget_backlogs(message.served_elsewhere)
        self._is_checking = True
        try:
            await self._leader.send(replace(await self._check(), absences=self._absences()))
        except (ShoalError, OSError) as error:
            _log.warning("this node could not check itself", reason=str(error))
        finally:
            self._is_checking = False

    async def _check(self) -> NodeChecked:
        problems = tuple(await self._find_problems())
        try:
            routes = await self._count()
        except ShoalError as error:
            return NodeChecked(problems=(*problems, Problem(kind=GATEWAY, text=error.message)))
        of_proxies = filter(None, (problem_of(address, run) for address, run in self._forwarded_runs.items()))
        return NodeChecked(problems=(*problems, *of_proxies), routes=routes)

    async def _count(self) -> tuple[RouteCount, ...]:
        before, self._counters = self._counters, {each.address: each for each in await self._traffic()}
        self._counted_at_seconds = now_seconds = asyncio.get_running_loop().time()
        self._follow_unlisted_proxies(before, self._counters, now_seconds)
        if before is None:
            return ()
        results = [
            count_requests(before.get(address), now, self._stalls.get(address), now_seconds)
            for address, now in self._counters.items()
        ]
        self._stalls = {count.address: stall for count, stall in results}
        return tuple(count for count, _ in results if count.answered or count.failed)

    def _follow_unlisted_proxies(
        self, before: dict[str, RouteTraffic] | None, counters: dict[str, RouteTraffic], now_seconds: float
    ) -> None:
        earlier_proxies, self._counted_with_proxies = self._counted_with_proxies, self._trusted_proxies()
        if earlier_proxies != self._counted_with_proxies:
            # the proxy may have been listed
            self._forwarded_runs = {}
        elif before is not None:
            runs = {
                address: next_run(self._forwarded_runs.get(address), before.get(address), now, now_seconds)
                for address, now in counters.items()
            }
            self._forwarded_runs = {address: run for address, run in runs.items() if run is not None}
