"""A simulated host that also collects images, measures load and checks itself, with the real code for that."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Collection
from typing import TYPE_CHECKING

from shoal.agent.agent import Agent
from shoal.agent.image_pruning import ImageCollector
from shoal.agent.images import ImageSource
from shoal.agent.monitoring import LeaderLink
from shoal.agent.scaling import LoadMeter, RouteUse, TaskUse
from shoal.agent.status.checks import SelfCheck
from shoal.agent.status.disks import DiskReporter
from shoal.core.pruning.images import CollectionPolicy
from shoal.core.tasks.container_config import SERVICE_ID_LABEL
from shoal.engine.protocol import PullProgress
from shoal.errors import NotFound
from shoal.model.containers.container import ImageRecord
from shoal.model.monitoring import Problem
from shoal.model.routes import RouteTraffic
from tests.doubles.monitoring import FakeDisk
from tests.sim.cluster.light.host import LightHost

if TYPE_CHECKING:
    from tests.sim.cluster.monitoring import MonitoringWorld

DISK_BYTES, IMAGE_BYTES = 1000, 10
# leaves space for the images of all revisions below the low mark, and for few more below the high one
OTHER_BYTES = 570


class Disk(FakeDisk):
    def __init__(self, world: MonitoringWorld, host: MonitoringHost) -> None:
        super().__init__(host.clock, DISK_BYTES)
        self._world, self._host = world, host
        self.other_bytes = OTHER_BYTES
        self.is_held = lambda name: any(each.config.image == name for each in host.engine.list())

    async def remove(self, image_id: str) -> bool:
        self._world.note_removal(self._host, image_id)
        del self._host.engine.images._records[image_id]
        return await super().remove(image_id)


class Gateway:
    """Outlives the daemon. `held`: the requests that wait for a task, by service id."""

    def __init__(self) -> None:
        self.totals: Counter[str] = Counter()
        self.held: Counter[str] = Counter()

    async def requests(self, service_ids: Collection[str]) -> dict[str, RouteUse]:
        return {each: RouteUse(self.held[each], self.totals[each]) for each in sorted(service_ids)}


class MonitoringHost(LightHost):
    def __init__(self, world: MonitoringWorld, number: int) -> None:
        super().__init__(world, number)
        self.disk, self.gateway = Disk(world, self), Gateway()
        self.drops_packets = False
        self.site_responses: Counter[str] = Counter()
        # by container id
        self.cpu_ns: Counter[str] = Counter()
        self._disks: DiskReporter | None = None
        self.meter: LoadMeter | None = None

    def containers_of(self, service_id: str) -> list[str]:
        return [id_ for id_, run in self.engine.runs.items() if run.config.labels[SERVICE_ID_LABEL] == service_id]

    def add_image(self, name: str) -> None:
        self.engine.images._records[name] = ImageRecord(id=name, tags=(name,))
        self.disk.add(name, IMAGE_BYTES)

    def _image_source(self) -> ImageSource:
        return ImageSource(self.engine, True, pull=self._pull)

    async def _pull(self, name: str, _credentials: object) -> AsyncIterator[PullProgress]:
        await asyncio.sleep(self.chance.random())
        if name.partition("@")[2] in self._world.bad_digests:
            raise NotFound("its layers are broken")
        self.add_image(name)
        self._disks.note_pull()
        yield PullProgress(status="done")

    def _equip(self, agent: Agent) -> None:
        async def no_users() -> dict[str, int]:
            return {}

        link = LeaderLink()
        collector = ImageCollector(self.disk, self.disk.id_of, self.clock, CollectionPolicy())
        self._disks = DiskReporter(link, collector, lambda: {"/data": self.disk.disk_use()}, no_users)
        self.meter = LoadMeter(link, self._measure, self.gateway.requests)
        link.parts += [self._disks, self.meter, SelfCheck(link, self._find_problems, self._traffic)]
        agent.carry(link)

    async def _find_problems(self) -> list[Problem]:
        return [Problem(kind="host", about="firewall", text="it drops packets")] if self.drops_packets else []

    async def _traffic(self) -> list[RouteTraffic]:
        site, responses = self._world.service("site"), self.site_responses
        if site is None:
            return []
        return [
            RouteTraffic(
                address="site.test",
                service_id=site.id,
                service_name="site",
                requests=responses.total(),
                responses=dict(responses),
            )
        ]

    async def _measure(self, service_ids: Collection[str]) -> dict[str, TaskUse]:
        return {
            id_: TaskUse(each, self.cpu_ns[id_], 0) for each in sorted(service_ids) for id_ in self.containers_of(each)
        }
