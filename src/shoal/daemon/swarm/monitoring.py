"""Assembles what a node reports to the leader or does for it: checks, load, image pruning, the floating address."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator, Collection
from pathlib import Path

from shoal.agent.floating_address import AddressHolder
from shoal.agent.image_copies import ImageCopier
from shoal.agent.image_pruning import ImageCollector
from shoal.agent.monitoring import LeaderLink
from shoal.agent.scaling import LoadMeter, RouteUse, TaskUse
from shoal.agent.status.checks import SelfCheck
from shoal.agent.status.disks import DiskReporter
from shoal.agent.status.paths import PathReporter
from shoal.agent.status.presence import Presence
from shoal.agent.usage import UsageRecorder
from shoal.core.tasks.container_config import SERVICE_ID_LABEL
from shoal.core.usage.hour import HOST, Amounts, Counters
from shoal.daemon.host.disk_watch import DiskWatch
from shoal.daemon.host.load import read_host_load
from shoal.daemon.settings.image_collection import collection_policy
from shoal.daemon.settings.values import Settings
from shoal.daemon.swarm.own_problems import OwnProblems
from shoal.engine.engine import RuncEngine
from shoal.engine.full_disk import largest_users
from shoal.engine.images.registry.tag_lookup import TagLookup
from shoal.engine.images.store import LacksSpace
from shoal.engine.images.task_images import TaskImages
from shoal.engine.images.transfers import checking_size
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.protocol import PullProgress, RegistryCredentials
from shoal.errors import ShoalError
from shoal.lib.clock import Clock
from shoal.lib.disk.trees import size_of_tree
from shoal.manager.external_calls import ExternalCalls
from shoal.model.base import replace
from shoal.model.containers.container import HealthStatus, RunStatus
from shoal.model.top import ReadTop, TopRead
from shoal.network.kernel.floating_address import KernelAddresses
from shoal.network.node import NodeNetwork


class NodeMonitoring:
    """Does nothing until the agent has a session.

    Attributes:
        leader: for the agent.
        outside: for the manager.
        presence, usage: run while the node is in a swarm.
    """

    def __init__(
        self, engine: RuncEngine, network: NodeNetwork, disks: DiskWatch, settings: Settings, clock: Clock
    ) -> None:
        self._engine = engine
        self._data_root = settings.data_root
        self.leader = LeaderLink()
        self.outside = ExternalCalls(
            registry=TagLookup(engine.local_images.registries),
            disk_fault=lambda: disks.fault,
            request_page=network.gateway.request_page,
        )
        self._collector = ImageCollector(
            TaskImages(engine.local_images), lambda name: engine.images.get(name).id, clock, collection_policy(settings)
        )
        self._disks = DiskReporter(self.leader, self._collector, disks.uses, self._largest_users, lambda: disks.fault)
        self.copier = ImageCopier(
            self.leader, engine.images.keep, self.pull, checking_size, self._collector.images.disk_use
        )
        self._gateway = gateway = network.gateway
        self.read_route_log = gateway.read_log
        meter = LoadMeter(self.leader, self._measure, self._count_requests)
        gateway.on_waiting.add(meter.note_waiting)
        problems = OwnProblems(network, settings, self.leader, engine.pressure.problems)
        self.presence = Presence(settings.data_root, settings.exec_root, clock)
        check = SelfCheck(
            self.leader,
            problems.find,
            gateway.traffic,
            lambda: self.presence.absences,
            gateway.forget_backlogs,
            gateway.trusted_proxies,
        )
        self.paths = PathReporter(self.leader, network.path_watch)
        self.leader.parts += [self._disks, self.copier, meter, self.presence, check, self.paths]
        self.leader.parts.append(AddressHolder(self.leader, KernelAddresses(), clock))
        self._route_counters: Counters = {}
        self.usage = UsageRecorder(self._read_counters, disks.uses, clock, settings.data_root / "usage")

    async def read_top(self, call: ReadTop) -> TopRead:
        return replace(await self._gateway.read_timings(call), uses=await self.usage.uses_of(call.services))

    def reload(self, settings: Settings) -> None:
        self._collector.policy = collection_policy(settings)

    @property
    def lacks_room(self) -> bool:
        """Whether the disk is too full for the images of older releases."""
        return self._collector.is_pressed

    def note_new_image(self) -> None:
        """Collect soon: an image that was made here may have superseded another."""
        self._disks.note_pull()

    async def pull(self, reference: str, credentials: RegistryCredentials | None) -> AsyncIterator[PullProgress]:
        """Pull an image for tasks; if the disk is too full, once more after making space. Raises like `Images.pull`."""
        images = self._engine.local_images
        try:
            async for step in images.pull(reference, credentials, is_for_tasks=True):
                yield step
        except LacksSpace:
            if not await self._disks.make_space():
                raise
            async for step in images.pull(reference, credentials, is_for_tasks=True):
                yield step
        self._disks.note_pull()

    async def _measure(self, service_ids: Collection[str]) -> dict[str, TaskUse]:
        found = {
            container.id: container.config.labels[SERVICE_ID_LABEL]
            for container in self._engine.list()
            if container.config.labels.get(SERVICE_ID_LABEL) in service_ids
            and container.state.status == RunStatus.RUNNING
            and (container.state.health is None or container.state.health.status == HealthStatus.HEALTHY)
        }
        loads = await self._engine.streams.loads(tuple(found))
        return {id_: TaskUse(found[id_], *load) for id_, load in zip(found, loads, strict=True) if load is not None}

    async def _count_requests(self, service_ids: Collection[str]) -> dict[str, RouteUse]:
        found: dict[str, RouteUse] = {}
        for route in await self._gateway.traffic(service_ids):
            before = found.get(route.service_id, RouteUse(0, 0))
            found[route.service_id] = RouteUse(
                before.in_progress + route.counted_in_progress, before.total + route.counted_requests
            )
        return found

    async def _read_counters(self) -> Counters:
        tasks = {
            container.id: container.config.labels[SERVICE_ID_LABEL]
            for container in self._engine.list()
            if container.state.status == RunStatus.RUNNING and SERVICE_ID_LABEL in container.config.labels
        }
        counters = {(HOST, ""): Amounts(*read_host_load())}
        for id_, load in zip(tasks, await self._engine.streams.loads(tuple(tasks)), strict=True):
            if load is not None:
                counters[tasks[id_], id_] = Amounts(load[0] / 1e9, load[1])
        # if the gateway doesn't answer, the last counters stand, or the next would count everything again
        with contextlib.suppress(ShoalError):
            self._route_counters = {
                (route.service_id, route.address): Amounts(
                    0,
                    0,
                    route.requests,
                    route.responses.get("5xx", 0),
                    route.timing.responses,
                    route.timing.milliseconds / 1000,
                )
                for route in await self._gateway.traffic()
            }
        return {**counters, **self._route_counters}

    async def _largest_users(self) -> dict[str, int]:
        containers = self._engine.list()

        def measure(root: Path) -> dict[str, int]:
            found = {f"files and logs of {name}": size for name, size in largest_users(root / "containers", containers)}
            folders = {"volumes": root / "volumes", "build cache": root / "buildkit"}
            if (pool := PoolPlaces(root)).is_mounted:
                usage = shutil.disk_usage(pool.mount)
                found["a pool of data, snapshots and standby copies"] = usage.total - usage.free
            return found | {name: size_of_tree(folder) for name, folder in folders.items() if folder.exists()}

        return await asyncio.to_thread(measure, self._data_root)
