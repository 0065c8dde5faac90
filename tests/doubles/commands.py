"""The real `shoal` command and the real API, in one process, over a `PureSwarm`.

The swarm moves only when the test says so or a command sleeps, so that waiting takes no time.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from shoal.cli.deployments import following, rollback, waiting
from shoal.cli.main import main
from shoal.cli.services import converge
from shoal.core.deployments.history import last_deployments
from shoal.lib.clock import ManualClock
from shoal.manager.deployments.site_requests import SiteRequests
from shoal.manager.deployments.steps import next_step
from shoal.model.actions import Action, PatchNode
from shoal.model.base import replace
from shoal.model.objects import Plugin, Service
from shoal.store.events import EventRing
from tests.doubles.daemon import MemoryDaemon
from tests.doubles.http import DEADLINE_SECONDS, serve
from tests.doubles.releasing import ReleasingSwarm
from tests.doubles.swarm import SECOND

# of the swarm's time: a command that waits longer hangs
MAX_WAIT_SECONDS = 300


class Outcome(NamedTuple):
    code: int
    out: str
    err: str


class _SwarmTime(ManualClock):
    def __init__(self, swarm: ReleasingSwarm) -> None:
        super().__init__()
        self._swarm = swarm

    def now_ns(self) -> int:
        return self._swarm.now_ns

    def monotonic(self) -> float:
        return self._swarm.now_ns / SECOND


class CommandedSwarm(ReleasingSwarm):
    """`meanwhile` is called whenever a command sleeps."""

    def __init__(self, directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.daemon = MemoryDaemon(_SwarmTime(self))
        super().__init__(3)
        self.directory = directory
        self.socket = ""
        self.meanwhile: Callable[[], object] = lambda: None
        self._capsys = capsys
        self._waited_seconds = 0
        for node in tuple(self.tables.nodes.rows.values()):
            plugins = (Plugin(type="Volume", name="local"), Plugin(type="Network", name="overlay"))
            description = replace(node.description, hostname=node.id, plugins=plugins)
            self.apply(PatchNode(id=node.id, description=description))

    def apply(self, *actions: Action) -> None:
        manager = self.daemon.the_manager
        if manager is not None:
            self.index = max(self.index, manager.store.consensus.applied_index)
        super().apply(*actions)
        if manager is not None:
            manager.store.consensus.applied_index = self.index  # type: ignore[misc]

    def skip_a_second(self, _seconds: float) -> None:
        self._waited_seconds += 1
        assert self._waited_seconds < MAX_WAIT_SECONDS, "the command hangs"
        self.pass_seconds(1)
        self._judge_deployments()
        self.meanwhile()

    def _judge_deployments(self) -> None:
        for last in last_deployments(self.view):
            if actions := next_step(self.view, last, SiteRequests(None, None, None), self.new_id, self.now_ns):
                self.apply(*actions)

    def shoal(self, *words: str) -> Outcome:
        self._waited_seconds = 0
        with pytest.raises(SystemExit) as ended:
            main(["--host", f"unix://{self.socket}", *words])
        return Outcome(int(ended.value.code or 0), *self._capsys.readouterr())

    def stack(self, verb: str, text: str, *flags: str) -> Outcome:
        """Deploy or plan the stack `shop`."""
        path = self.directory / "compose.yaml"
        path.write_text(text)
        return self.shoal("stack", verb, "-c", str(path), *flags, "shop")

    def id_of(self, name: str) -> str:
        service = self.view.by_name(Service, name)
        assert service is not None
        return service.id


@contextmanager
def commanded_swarm(
    directory: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Iterator[CommandedSwarm]:
    swarm = CommandedSwarm(directory, capsys)
    for module in (converge, following, rollback, waiting):
        monkeypatch.setattr(
            module, "time", SimpleNamespace(sleep=swarm.skip_a_second, monotonic=swarm.daemon.clock.monotonic)
        )
    started: Future[None] = Future()
    ended = threading.Event()

    async def run() -> None:
        async with serve(swarm.daemon) as api:
            await api.init()
            assert swarm.daemon.the_manager is not None
            swarm.daemon.the_manager.store._load(swarm.tables, EventRing())
            swarm.apply()
            swarm.socket = api.socket
            started.set_result(None)
            await asyncio.to_thread(ended.wait)

    thread = threading.Thread(target=lambda: asyncio.run(run()))
    thread.start()
    try:
        started.result(DEADLINE_SECONDS)
        yield swarm
    finally:
        ended.set()
        thread.join()
