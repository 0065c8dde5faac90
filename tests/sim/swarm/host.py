"""A host of the simulated swarm, and what it reports about itself."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from typing import TYPE_CHECKING, Any

from shoal.agent.agent import Agent
from shoal.agent.image_pruning import ImageCollector
from shoal.agent.images import ImageSource
from shoal.agent.monitoring import LeaderLink
from shoal.agent.status.checks import SelfCheck
from shoal.agent.status.disks import DiskReporter
from shoal.core.pruning.images import CollectionPolicy
from shoal.engine.protocol import PullProgress
from shoal.errors import NotFound, Unavailable
from shoal.lib.clock import Clock
from shoal.model.base import replace
from shoal.model.containers.container import ImageRecord
from shoal.model.monitoring import Problem
from shoal.model.objects import NodeDescription, Service
from shoal.model.routes import RouteTiming, RouteTraffic
from tests.doubles.monitoring import FakeDisk
from tests.sim.cluster.light.floating_address import FloatingAddress
from tests.sim.cluster.light.host import LightHost
from tests.sim.cluster.light.leases import LeaseKeeper
from tests.sim.cluster.light.pool import lease_end_file
from tests.sim.cluster.light.volumes import Volumes
from tests.sim.swarm.visitor import request_task

if TYPE_CHECKING:
    from tests.sim.swarm.world import World


class Reports:
    """`problems`: what the host's checks of itself find; None if they fail. `slow_service`: answers its route late."""

    def __init__(self, clock: Clock) -> None:
        self.disk = FakeDisk(clock, 100)
        self.problems: list[Problem] | None = []
        self.slow_service: Service | None = None
        self.status = "2xx"
        # the counters of `RouteTraffic` that grow with those requests
        self.further_counters: tuple[str, ...] = ()
        self._clock, self._requests = clock, 0

    def equip(self, _agent: Agent, link: LeaderLink) -> None:
        async def no_users() -> dict[str, int]:
            return {}

        collector = ImageCollector(self.disk, self.disk.id_of, self._clock, CollectionPolicy())
        disks = DiskReporter(link, collector, lambda: {"/data": self.disk.disk_use()}, no_users)
        link.parts += [disks, SelfCheck(link, self._check, self._traffic)]

    async def _check(self) -> list[Problem]:
        if self.problems is None:
            raise Unavailable("a check hangs")
        return self.problems

    async def _traffic(self) -> list[RouteTraffic]:
        if (service := self.slow_service) is None:
            return []
        self._requests += 20
        traffic = RouteTraffic(
            address=service.spec.labels["shoal.https"],
            service_id=service.id,
            service_name=service.spec.name,
            requests=self._requests,
            responses={self.status: self._requests},
            timing=RouteTiming(responses=self._requests, slow_responses=self._requests),
            **dict.fromkeys(self.further_counters, self._requests),
        )
        return [traffic]


class Host(LightHost):
    """`power_off`, `kill` and `terminate` end the host or its daemon.

    `described`: fields of its description, from the daemon's next start on. `failing`: the commands for readiness and
    primaries that fail in its containers.
    """

    def __init__(self, world: World, number: int) -> None:
        super().__init__(world, number)
        self.described: dict[str, Any] = {"has_haproxy": True}
        self.failing: set[str] = set()
        self.engine.passes = lambda _run, command: command not in self.failing
        self.kernel.answer = partial(request_task, world, self)
        self.keeper = LeaseKeeper(self, world.judge.seen)
        self.volumes = Volumes(self)
        self.reports = Reports(self.clock)
        self.floating_address = FloatingAddress(self, world.check_holders)
        self.equipment += [self.volumes, self.reports, self.floating_address]

    def __repr__(self) -> str:
        return self.name

    def power_off(self) -> None:
        super().power_off()
        lease_end_file(self).unlink(missing_ok=True)

    def describe(self, trust: NodeDescription) -> NodeDescription:
        return replace(super().describe(trust), **self.described)

    def _image_source(self) -> ImageSource:
        return ImageSource(self.engine, True, pull=self._pull)

    async def _pull(self, name: str, _credentials: object) -> AsyncIterator[PullProgress]:
        if "missing" in name:
            raise NotFound(f"manifest for {name} not found")
        self.engine.images._records[name] = ImageRecord(id=name, tags=(name,))
        yield PullProgress(status="done")
