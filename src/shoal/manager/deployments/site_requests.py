"""Requests the routes of a stack for its deployment, and remembers the answers (`core/deployments/site_checks.py`).

Only the answers from before a deployment are stored. A new leader begins the other round anew.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from shoal.core.deployments.history import last_deployment
from shoal.core.deployments.site_checks import SiteRound, pages_of
from shoal.core.routes.answers import falls_short
from shoal.core.routes.pages import Page
from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS
from shoal.manager.background_work import Work
from shoal.model.deployments import DeploymentHead, DeploymentPhase
from shoal.model.page_checks import Standard
from shoal.model.routes import RequestPage, SiteAnswer
from shoal.store.view import View

# the longest that a deployment waits for a request to be under way, or for the gateways to have its routes
HEAD_START_SECONDS = 0.15
# between these, the pause after a failure is a thirtieth of the time that the round has lasted
MIN_PAUSE_SECONDS, MAX_PAUSE_SECONDS = 0.5, 30.0


@dataclass
class _Round:
    number: int
    phase: DeploymentPhase
    began_at_ns: int
    pages: list[Page]
    answers: dict[str, SiteAnswer | None] = field(default_factory=dict)

    def is_open(self, page: Page) -> bool:
        answer = self.answers.get(page.address)
        is_bad = answer is not None and falls_short(answer, Standard.PAGE, is_guarded=page.is_guarded)
        return is_bad or page.address not in self.answers


class SiteRequests:
    """`request`: None if the node has no gateway. `on_answer` is called with the name of the stack."""

    def __init__(
        self, clock: Clock, request: RequestPage | None, wait_for_gateways: Callable[[], Awaitable[None]]
    ) -> None:
        self._clock, self._request, self._wait_for_gateways = clock, request, wait_for_gateways
        self._before: dict[str, _Round] = {}
        self._after: dict[str, _Round] = {}
        # each ends by itself, at the time limit of a request
        self._early_requests: set[asyncio.Task[None]] = set()
        self.on_answer: Callable[[str], None] = lambda _stack: None

    async def ask_before(self, view: View, stack: str) -> dict[str, SiteAnswer | None]:
        """Request a stack's pages for its next deployment. Return the answers, except those of slow pages."""
        pages, last = pages_of(view, stack), last_deployment(view, stack)
        if not pages:
            self._before.pop(stack, None)
            return {}
        number = last.number + 1 if last is not None else 1
        asked = self._before[stack] = _Round(number, DeploymentPhase.WATCHING, self._clock.now_ns(), pages)
        requests = [asyncio.create_task(self._ask(stack, asked, page), name="site check") for page in pages]
        for request in requests:
            self._early_requests.add(request)
            request.add_done_callback(self._early_requests.discard)
        await asyncio.wait(requests, timeout=HEAD_START_SECONDS)
        return asked.answers

    def answers_before(self, deployment: DeploymentHead) -> dict[str, SiteAnswer | None]:
        asked = self._before.get(deployment.stack)
        return asked.answers if asked is not None and asked.number == deployment.number else {}

    def answers_after(self, view: View, deployment: DeploymentHead, now_ns: int) -> SiteRound:
        """Return the round of a deployment whose services have passed. The first call begins that round."""
        stack, state = deployment.stack, deployment.state
        pages, asked = pages_of(view, stack, tuple(state.to_prune)), self._after.get(stack)
        if self._request is None:
            return SiteRound(answers={page.address: None for page in pages})
        if asked is None or (asked.number, asked.phase, asked.pages) != (deployment.number, state.phase, pages):
            asked = self._after[stack] = _Round(deployment.number, state.phase, now_ns, pages)
        return SiteRound(answers=dict(asked.answers), lasted_ns=now_ns - asked.began_at_ns)

    def end_round(self, stack: str) -> None:
        self._after.pop(stack, None)

    def wanted(self, _view: View) -> dict[Hashable, Work]:
        """Return the requests to make: each page is asked until it answers well."""
        return {
            (stack, asked.began_at_ns, page.address): partial(self._ask_again, stack, asked, page)
            for stack, asked in self._after.items()
            for page in filter(asked.is_open, asked.pages)
        }

    async def _ask_again(self, stack: str, asked: _Round, page: Page) -> float | None:
        # a change of only a route's labels has no rollout that would wait for the gateways
        with suppress(TimeoutError):
            async with asyncio.timeout(HEAD_START_SECONDS):
                await self._wait_for_gateways()
        await self._ask(stack, asked, page)
        if not asked.is_open(page):
            return None
        lasted_seconds = (self._clock.now_ns() - asked.began_at_ns) / SECOND_NS
        return min(max(lasted_seconds / 30, MIN_PAUSE_SECONDS), MAX_PAUSE_SECONDS)

    async def _ask(self, stack: str, asked: _Round, page: Page) -> None:
        asked.answers[page.address] = await self._request(page.host, page.path) if self._request else None
        self.on_answer(stack)
