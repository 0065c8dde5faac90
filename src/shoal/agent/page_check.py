"""Keeps a new task from running while an old one answers a page better (`core/dispatch/page_comparisons.py`)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

from shoal.agent.http_ports import RequestTask
from shoal.core.routes.answers import bad_page_text, falls_short, standard_of
from shoal.lib.supervise import cancel_and_wait
from shoal.model.base import replace
from shoal.model.objects import Task, TaskStatus
from shoal.model.page_checks import BadPage, PageComparison, Standard, TaskRequest
from shoal.model.routes import SiteAnswer

PAUSE_SECONDS = 0.5
# The first request after the restart of a database often fails, so one failure of the old task decides nothing.
DOUBT_SECONDS = 2.0
# a server that is no web server may wait for more, and so must not hold up its release for long
PROTOCOL_SECONDS = 3.0


class PageCheck:
    """`task` returns the task as it is now: the leader withdraws the comparisons once no old task serves."""

    def __init__(
        self,
        request: RequestTask,
        task: Callable[[], Task],
        set_status: Callable[[TaskStatus], None],
    ) -> None:
        self._request = request
        self._task = task
        self._set_status = set_status
        self._first_answers: dict[tuple[str, int], asyncio.Task[SiteAnswer | None]] = {}
        self._bad_pages: dict[tuple[str, int], BadPage] = {}

    @contextlib.asynccontextmanager
    async def asking_old_task(self) -> AsyncIterator[None]:
        """Ask the old task while the new one starts, which then needn't wait for that answer."""
        for comparison in self._task().page_comparisons:
            self._first_answer(comparison)
        try:
            yield
        finally:
            await cancel_and_wait(*self._first_answers.values())
            self._first_answers.clear()

    async def wait(self, is_running: Callable[[], bool]) -> None:
        """Return when no page is worse than in the old task, or the container has exited."""
        async with asyncio.TaskGroup() as group:
            for comparison in self._task().page_comparisons:
                group.create_task(self._compare(comparison, is_running), name="page check")
        self._report()

    def _first_answer(self, comparison: PageComparison) -> asyncio.Task[SiteAnswer | None]:
        key = _key(comparison)
        if key not in self._first_answers:
            seconds = None if comparison.old.is_from_gateway else PROTOCOL_SECONDS
            self._first_answers[key] = asyncio.create_task(self._ask(comparison.old, seconds), name="old page")
        return self._first_answers[key]

    async def _compare(self, first: PageComparison, is_running: Callable[[], bool]) -> None:
        if not first.new.is_from_gateway and not await self._is_web_server(first):
            return
        loop, key, standard = asyncio.get_running_loop(), _key(first), Standard.NONE
        while is_running() and (comparison := self._current(key)) is not None:
            answer = await self._ask(comparison.new)
            if answer is None:
                # a server that is crashing hangs up like one of another protocol, but doesn't do so twice
                await asyncio.sleep(PAUSE_SECONDS)
                answer = await self._ask(comparison.new)
            if answer is None or not falls_short(answer, comparison.highest):
                break
            standard = standard or standard_of(await self._first_answer(first))
            doubted_until = loop.time() + DOUBT_SECONDS
            while not standard and loop.time() + PAUSE_SECONDS < doubted_until:
                await asyncio.sleep(PAUSE_SECONDS)
                standard = standard_of(await self._ask(comparison.old, DOUBT_SECONDS))
            if not falls_short(answer, min(standard, comparison.highest)):
                break
            self._bad_pages[key] = BadPage(url=comparison.url, status=answer.status)
            self._report()
            await asyncio.sleep(PAUSE_SECONDS)
        self._bad_pages.pop(key, None)

    async def _is_web_server(self, comparison: PageComparison) -> bool:
        """Whether the old task speaks HTTP on a port that the new one has opened too."""
        if comparison.new.port not in (self._task().status.listening_ports or ()):
            return False
        answer = await self._first_answer(comparison)
        return answer is not None and bool(answer.status)

    def _current(self, key: tuple[str, int]) -> PageComparison | None:
        return next((each for each in self._task().page_comparisons if _key(each) == key), None)

    async def _ask(self, request: TaskRequest, seconds: float | None = None) -> SiteAnswer | None:
        task = self._task()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                return await self._request(task.id, replace(request, port=request.port or task.status.exposed_port))
        return None

    def _report(self) -> None:
        status, page = self._task().status, next(iter(self._bad_pages.values()), None)
        if page != status.bad_page:
            self._set_status(replace(status, bad_page=page, err=f"it {bad_page_text(page)}" if page else ""))


def _key(comparison: PageComparison) -> tuple[str, int]:
    return comparison.url, comparison.new.port
