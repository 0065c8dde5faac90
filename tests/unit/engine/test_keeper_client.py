"""How long the engine waits for its keeper."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

import pytest

from shoal.engine.keeper_client import SILENCE_SECONDS, KeeperClient
from shoal.errors import Unavailable
from tests.sim.virtual_loop import VirtualLoop


def test_a_start_that_waits_for_a_thousand_others_is_waited_for(tmp_path: Path) -> None:
    client = KeeperClient(tmp_path, tmp_path, "keeper", lambda _event: None, lambda _hello: None)

    async def work() -> None:
        loop = asyncio.get_running_loop()
        answered = loop.create_future()
        for number in range(1, 20):
            # the keeper speaks of others meanwhile
            loop.call_later(number * SILENCE_SECONDS * 0.9, lambda: setattr(client, "_heard_at", loop.time()))
        loop.call_later(18 * SILENCE_SECONDS, answered.set_result, {"pid": 1})
        assert await client._wait_for_response("run", answered) == {"pid": 1}
        with pytest.raises(Unavailable, match="the keeper did not answer run: it has sent nothing for 120 seconds"):
            await client._wait_for_response("run", loop.create_future())

    with contextlib.closing(VirtualLoop()) as loop:
        loop.run_until_complete(work())


@pytest.mark.parametrize(("mode", "reason"), [(0o755, "no such call"), (0o644, ".*Permission denied")])
def test_a_keeper_that_cannot_run_fails_requests_with_the_reason(tmp_path, monkeypatch, mode, reason):
    python = tmp_path / "python"
    python.write_text("#!/bin/sh\necho Traceback; echo no such call; exit 1\n")
    python.chmod(mode)
    monkeypatch.setattr("sys.executable", str(python))

    async def run():
        client = KeeperClient(tmp_path, tmp_path, "keeper", lambda _event: None, lambda _hello: None)
        await client.start_up(has_containers=False)
        try:
            await client.request("run")
        finally:
            await client.close()

    with pytest.raises(Unavailable, match=f"can't run: {reason}"):
        asyncio.run(run())
