"""Keeps the stamps of this node's volumes and folders up to date (decisions: core/data/copies/stamps.py)."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping
from typing import NamedTuple

import structlog

from shoal.agent.sightings import new_sighting
from shoal.core.data.copies.stamps import Occasion, begins_generation, leaves_mark, next_generation, with_present_damage
from shoal.core.migrations.node_files import migrated_stamp
from shoal.core.services.data_sources import MAX_VOLUMES_REPORTED, is_part_of
from shoal.engine.protocol import Engine
from shoal.errors import Conflict, NotFound
from shoal.lib.clock import Clock
from shoal.lib.locks import NamedLocks
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.volumes.calls import DataSeen, LookAtData
from shoal.model.volumes.stamps import Damage, LocalStamp, NodeStamps, Stamp

_log = structlog.get_logger(__name__)

# A host that goes back by less than this may not be noticed. Each round is written to the swarm's log.
STAMP_PERIOD_SECONDS = 60.0
# how long a task waits for a disk that doesn't answer
MAX_LOOK_SECONDS = 10.0
MISSING_KEPT_NS = 24 * 3600 * SECOND_NS


class Writer(NamedTuple):
    service_id: str
    container_id: str
    mounts: Mapping[str, Mount]
    since_seconds: float = 0.0


class DataStamps:
    """A generation is on the disk before it is reported, so a power cut never looks like a step back in time."""

    def __init__(self, engine: Engine, clock: Clock) -> None:
        self._engine = engine
        self._disk = engine.volumes.stamps
        self._clock = clock
        self._stamps = {each.source: migrated_stamp(each) for each in self._disk.load()}
        self._writers: dict[str, Writer] = {}
        self._locks = NamedLocks()
        self._looks: set[asyncio.Task[None]] = set()
        self._hanging: set[str] = set()
        self.on_change: Callable[[], None] = lambda: None

    def report(self) -> NodeStamps:
        stamps = {source: each.stamp for source, each in self._stamps.items()}
        return NodeStamps(daemon_id=self._disk.daemon_id, stamps=stamps)

    async def run(self) -> None:
        """Give what is being written a new generation, and check the rest, forever."""
        try:
            while True:
                before = self.report()
                written = {source for each in self._writers.values() for source in each.mounts}
                for source in sorted({*written, *self._stamps}):
                    await self._look(source, Occasion.RUNNING)
                self._announce(before)
                await self.sight(LookAtData(sources=tuple(written)))
                await asyncio.sleep(STAMP_PERIOD_SECONDS)
        finally:
            await cancel_and_wait(*self._looks)

    async def check(self, sources: Collection[str]) -> dict[str, Stamp]:
        """Look at those that have a stamp."""
        await self._look_at((each for each in sources if each in self._stamps), Occasion.CHECK)
        return {each: self._stamps[each].stamp for each in sources if each in self._stamps}

    async def sight(self, call: LookAtData) -> DataSeen:
        """Find out what those hold that have a stamp, and report it."""
        sources = [each for each in call.sources if each in self._stamps and each not in self._hanging]
        looks = {self._start_look(self._sight(each, call.is_thorough), each) for each in sources}
        if looks:
            await asyncio.wait(looks, timeout=None if call.is_thorough else MAX_LOOK_SECONDS)
        return DataSeen(sightings={each: self._stamps[each].stamp.sighting for each in sources if each in self._stamps})

    async def _sight(self, source: str, is_thorough: bool) -> None:
        writers = [each for each in self._writers.values() if source in each.mounts]
        settled_at_seconds = max((each.since_seconds for each in writers), default=math.inf) + STAMP_PERIOD_SECONDS
        is_settled = settled_at_seconds <= self._clock.boot_seconds()
        with contextlib.suppress(OSError, NotFound, KeyError):
            known, mounts = self._stamps[source].stamp.sighting, self._mounts_of(source, writers)
            found = await new_sighting(
                self._disk, source, mounts, known, is_settled=is_settled, is_thorough=is_thorough
            )
            if found != known:
                async with self._locks[source]:
                    local = self._stamps[source]
                    local = self._stamps[source] = replace(local, stamp=replace(local.stamp, sighting=found))
                    self.on_change()
                    await self._disk.save(local)

    async def refuse_damaged(self, sources: Collection[str]) -> None:
        """Raises Conflict. The leader knows only what this node saw when it last looked."""
        for name, stamp in (await self.check(sources)).items():
            if stamp.damage not in (Damage.NONE, Damage.MISSING):
                raise Conflict(
                    f"{name} is not as its last task has left it ({stamp.damage}): see shoal status; "
                    "a copy that you have accepted counts once a task has started on it"
                )

    async def begin(self, task_id: str, writer: Writer) -> None:
        """Note that a task is about to write, whatever it will find."""
        await self._look_at(writer.mounts, Occasion.START, writer.service_id)
        self.resume(task_id, writer)

    def resume(self, task_id: str, writer: Writer) -> None:
        if writer.mounts:
            self._writers[task_id] = writer._replace(since_seconds=self._clock.boot_seconds())

    async def end(self, task_id: str) -> None:
        if (writer := self._writers.get(task_id)) is not None:
            await self._look_at(writer.mounts, Occasion.END)
            del self._writers[task_id]

    def unobserved(self, source: str) -> contextlib.AbstractAsyncContextManager[object]:
        """Neither look at a directory nor mark it during the block, in which an exact copy takes its place."""
        return self._locks[source]

    async def note_arrival(self, sources: Collection[str]) -> None:
        """Note that a move or a restore has replaced these, with all folders inside them."""
        await self._look_at((each for each in self._stamps if is_part_of(each, sources)), Occasion.ARRIVAL)

    async def _look_at(self, sources: Iterable[str], occasion: Occasion, service_id: str = "") -> None:
        if wanted := sorted(sources):
            before = self.report()
            for source in wanted:
                await self._look(source, occasion, service_id)
            self._announce(before)

    def _announce(self, before: NodeStamps) -> None:
        if self.report() != before:
            self.on_change()

    async def _look(self, source: str, occasion: Occasion, service_id: str = "") -> None:
        async def look() -> None:
            try:
                async with self._locks[source]:
                    await self._update(source, occasion, service_id)
            except (OSError, NotFound) as error:
                _log.warning("cannot stamp a volume or folder", source=source, reason=str(error))
            finally:
                self._hanging.discard(source)

        if source in self._hanging and occasion in (Occasion.CHECK, Occasion.RUNNING):
            return
        looking = self._start_look(look(), source)
        await asyncio.wait({looking}, timeout=MAX_LOOK_SECONDS)
        if not looking.done():
            _log.warning("a volume or folder doesn't answer", source=source)
            self._hanging.add(source)

    def _start_look(self, look: Coroutine[None, None, None], source: str) -> asyncio.Task[None]:
        """A look gets a task of its own, so that nobody has to wait for a disk that hangs."""
        looking = asyncio.create_task(look, name=f"stamp of {source}")
        self._looks.add(looking)
        looking.add_done_callback(self._looks.discard)
        return looking

    async def _update(self, source: str, occasion: Occasion, service_id: str) -> None:
        writers = [each for each in self._writers.values() if source in each.mounts]
        if writers:
            service_id = service_id or writers[0].service_id
        elif occasion == Occasion.RUNNING:
            occasion = Occasion.CHECK
        before, now_ns = self._stamps.get(source), self._clock.now_ns()
        if before is None and len(self._stamps) >= MAX_VOLUMES_REPORTED:
            return
        local = before or LocalStamp(source=source)
        found = await self._disk.inspect(source, self._mounts_of(source, writers), local.settled_write.path)
        if before is not None:
            local = with_present_damage(before, found, self._disk.daemon_id, bool(writers))
        local = replace(local, is_in_use=occasion == Occasion.START or len(writers) > (occasion == Occasion.END))
        if begins_generation(local, found, occasion):
            local = next_generation(local, found, occasion, service_id, now_ns)
            if before is None or leaves_mark(occasion):
                is_marked = await self._disk.mark(source, local.stamp.generation)
                local = replace(local, marked_generation=local.stamp.generation if is_marked else 0)
            await self._disk.save(local)
            self._stamps[source] = local
        elif before is not None and local != before:
            # damage counts even if the disk is too full to note it
            self._stamps[source] = local
            await self._disk.save(local)
        elif local.stamp.damage == Damage.MISSING and local.stamp.generation + MISSING_KEPT_NS < now_ns:
            del self._stamps[source]
            await self._disk.forget(source)

    def _mounts_of(self, source: str, writers: Iterable[Writer]) -> list[tuple[int, str]]:
        """Return the processes that have a source mounted, each with the path at which it has."""
        mounts = []
        for writer in writers:
            with contextlib.suppress(NotFound):
                if pid := self._engine.get(writer.container_id).state.pid:
                    mounts.append((pid, writer.mounts[source].target))
        return mounts
