"""Stands in for the kernel's fences around containers with a lease."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Any

import pytest

from tests.sim.cluster.engine import Run
from tests.sim.virtual_loop import VirtualLoop


class Fences:
    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop
        self.open_until: dict[str, float] = {}

    def install(self, patches: pytest.MonkeyPatch) -> None:
        patches.setattr("shoal.agent.standby.lease.fence", self)
        # simulated time doesn't wait for a thread
        for module in ("shoal.agent.standby.lease", "shoal.manager.leases.promises"):
            patches.setattr(f"{module}.in_own_thread", _at_once)

    def hold_open(self, paths: Iterable[str], left_seconds: Callable[[], float]) -> None:
        self.open_until |= dict.fromkeys(paths, self._loop.now + left_seconds())

    def remove(self, paths: Iterable[str]) -> None:
        for path in paths:
            self.open_until.pop(path, None)

    def lets_through(self, run: Run) -> bool:
        return self._loop.now < self.open_until.get(run.config.network_namespace, math.inf)


async def _at_once(work: Callable[..., Any], *arguments: Any) -> Any:
    return work(*arguments)
