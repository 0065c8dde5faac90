"""Work on containers that runs in a thread, or goes on when its caller is cancelled."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

from shoal.engine.full_disk import refusing_clearly
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.lib.supervise import log_failure, shielded

T = TypeVar("T")


class ContainerWork:
    """The engine's thread for files, and its tasks."""

    def __init__(self, layout: ContainerLayout) -> None:
        self._layout = layout
        # A single thread: the work is many short system calls, and more threads would only contend for the GIL.
        self._files = ThreadPoolExecutor(max_workers=1, thread_name_prefix="container files")
        self._tasks: set[asyncio.Task[Any]] = set()

    async def in_thread(self, work: Callable[[], T]) -> T:
        """Run a short call on files, after those that were asked for before."""
        with refusing_clearly(self._layout.data_root, self._layout.exec_root):
            return await asyncio.get_running_loop().run_in_executor(self._files, work)

    def submit(self, work: Callable[[], object]) -> None:
        """Like `in_thread`, without waiting."""
        self._files.submit(work)

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` in a task that `finish` waits for."""
        task = self._track(work)
        task.add_done_callback(log_failure)
        return task

    async def to_the_end(self, work: Coroutine[Any, Any, T]) -> T:
        """Complete `work` even if the caller is cancelled: half a start would leave no consistent state."""
        return await shielded(self._track(work))

    async def finish(self) -> None:
        """Wait for the tasks that are running."""
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def close(self) -> None:
        """End the thread."""
        self._files.shutdown()

    def _track(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task
