"""Tells the leader what a long request is doing."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

from shoal.lib.supervise import cancel_and_wait
from shoal.model.volumes import calls
from shoal.model.volumes.moves import Progress
from shoal.rpc.link import LinkClosed
from shoal.rpc.relay import NodeEnd

PERIOD_SECONDS = 0.5


class ProgressMeter:
    """The current step of one request."""

    def __init__(self) -> None:
        self._text = ""
        self._total_bytes = 0
        self._measure: Callable[[], int] = lambda: 0

    def begin(self, text: str, measure: Callable[[], int] = lambda: 0, total_bytes: int = 0) -> None:
        """Begin a step. `measure` returns how many bytes are done."""
        self._text, self._measure, self._total_bytes = text, measure, total_bytes

    def begin_filling(self, text: str, free_bytes: Callable[[], int], total_bytes: int) -> None:
        """Begin a step whose progress is estimated by the disk space that it takes."""
        before = free_bytes()
        self.begin(text, lambda: min(max(before - free_bytes(), 0), total_bytes), total_bytes)

    @contextlib.asynccontextmanager
    async def reported(self, end: NodeEnd, as_frame: Callable[[Progress], calls.DataResponse]) -> AsyncIterator[None]:
        """Send the progress regularly during a block."""

        async def report() -> None:
            with contextlib.suppress(LinkClosed):
                while True:
                    await asyncio.sleep(PERIOD_SECONDS)
                    progress = Progress(text=self._text, done_bytes=self._measure(), total_bytes=self._total_bytes)
                    await end.send(as_frame(progress))

        reporting = asyncio.create_task(report())
        try:
            yield
        finally:
            await cancel_and_wait(reporting)
