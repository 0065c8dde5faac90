from __future__ import annotations

import asyncio
from pathlib import Path

from shoal.engine.memory_watch import MemoryWatch


def test_only_killed_processes_are_told_of(tmp_path: Path) -> None:
    async def run() -> None:
        file = tmp_path / "memory.events"
        file.write_text("max 1\noom_kill 3\n")
        told = asyncio.Event()
        watch = MemoryWatch(str(tmp_path), told.set, is_new=False)
        file.write_text("max 2\noom_kill 4\n")
        await told.wait()
        assert watch.has_emitted
        watch.close()
        quiet = MemoryWatch(str(tmp_path), told.set, is_new=False)
        assert not quiet.has_emitted
        quiet.close()
        # killed before anyone watched
        early = MemoryWatch(str(tmp_path), told.set)
        assert early.has_emitted
        early.close()

    asyncio.run(run())
