"""Tells the leader which of this node's paths are in trouble, and answers `shoal node links`."""

from __future__ import annotations

from collections.abc import Callable

from shoal.agent.monitoring import LeaderLink
from shoal.model.base import replace
from shoal.model.monitoring import FromLeader
from shoal.model.status.paths import PathsRead, ReadPaths
from shoal.network.paths.watch import PathWatch


class PathReporter:
    """A `MonitoringPart`. `intermediary_id` returns that field of `PathReport`."""

    def __init__(self, leader: LeaderLink, watch: PathWatch) -> None:
        self._leader = leader
        self._watch = watch
        self.intermediary_id: Callable[[], str] = lambda: ""

    async def serve(self) -> None:
        try:
            while True:
                self._watch.report_changed.clear()
                await self._leader.send(replace(self._watch.report, intermediary_id=self.intermediary_id()))
                await self._watch.report_changed.wait()
        finally:
            # a smaller MTU ends a session too, and must be found before this node counts as lost
            self._watch.check_sizes_soon()

    async def handle(self, message: FromLeader) -> None:
        """The node reports by itself."""

    async def read(self, _call: ReadPaths) -> PathsRead:
        return PathsRead(paths=self._watch.paths())
