"""Keeps the node's disks from filling up, and tells the leader what their watcher finds."""

from __future__ import annotations

import asyncio
import contextlib
import math
import sqlite3
from collections.abc import Awaitable, Callable, Mapping
from functools import partial

import structlog

from shoal.agent.image_pruning import ImageCollector
from shoal.agent.monitoring import LeaderLink
from shoal.core.pruning.images import DiskUse, is_nearly_full
from shoal.errors import ShoalError
from shoal.language.texts import size_text
from shoal.lib.supervise import gather
from shoal.model.base import replace
from shoal.model.monitoring import CollectImages, DiskFault, DiskReport, FromLeader, ImagesCollected

_log = structlog.get_logger(__name__)

# a look at the filesystems costs next to nothing, unlike the rest
POLL_SECONDS = 10.0
REPORT_SECONDS = 5.0
TIDY_SECONDS = 300.0
# above the high mark: images that were too young or in use may have become spare
PRESSED_TIDY_SECONDS = 30.0
# the tasks for which an image was pulled start first
AFTER_PULL_SECONDS = 1.0
_FAILURES = (ShoalError, OSError, sqlite3.Error)


class DiskReporter:
    """Collects images after pulls and from time to time.

    Args:
        leader: says what is needed, and learns about nearly full disks.
        collector: removes images.
        disks: returns the node's filesystems, each by one of its directories.
        largest_users: returns what takes the most space besides images, with its bytes.
        fault: returns why a filesystem takes no writes, or only slowly.
    """

    def __init__(
        self,
        leader: LeaderLink,
        collector: ImageCollector,
        disks: Callable[[], Mapping[str, DiskUse]],
        largest_users: Callable[[], Awaitable[Mapping[str, int]]],
        fault: Callable[[], DiskFault | None] = lambda: None,
    ) -> None:
        self._leader = leader
        self._collector = collector
        self._disks = disks
        self._largest_users = largest_users
        self._pulled = asyncio.Event()
        self._nearly_full: set[str] = set()
        self._fault = fault
        # None until it is known, so that a restart doesn't end the finding
        self._fullness: str | None = None
        self._sent: DiskReport | None = None

    def note_pull(self) -> None:
        """Look at the disk soon: an image has arrived."""
        self._pulled.set()

    async def make_space(self) -> bool:
        """Remove all spare images for a pull that lacks space; return whether there were any."""
        if self._collector.hindrance():
            return False
        try:
            request_essential = partial(self._leader.request_needed, only_essential=True)
            return bool((await self._collector.collect_all(request_essential, "a pull lacks space")).names)
        except _FAILURES as error:
            _log.warning("could not make space for a pull", reason=str(error))
            return False

    async def serve(self) -> None:
        self._sent = None
        # tidying hangs with the disk
        await gather(self._keep_tidy(), self._keep_reporting())

    async def _keep_reporting(self) -> None:
        while True:
            await self._report()
            await asyncio.sleep(REPORT_SECONDS)

    async def _report(self) -> None:
        report = DiskReport(text=self._fullness or "", fault=self._fault())
        if report != self._sent and (self._fullness is not None or report.fault is not None):
            self._sent = report
            await self._leader.send(report)

    async def _keep_tidy(self) -> None:
        loop = asyncio.get_running_loop()
        tidied_at = -math.inf
        while True:
            is_pressed = self._collector.is_pressed
            if self._pulled.is_set() or loop.time() - tidied_at >= (
                PRESSED_TIDY_SECONDS if is_pressed else TIDY_SECONDS
            ):
                self._pulled.clear()
                tidied_at = loop.time()
                await self._tidy()
            await self._note_fullness()
            await self._report()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_SECONDS):
                    await self._pulled.wait()
                await asyncio.sleep(AFTER_PULL_SECONDS)

    async def _tidy(self) -> None:
        collector = self._collector
        if collector.hindrance():
            return
        # on a full disk some of these fail, and the others are needed all the more
        for step in (collector.note_use, collector.images.slim, self._collect):
            try:
                await step()
            except _FAILURES as error:
                _log.warning("could not tidy up images", reason=str(error))

    async def _collect(self) -> None:
        await self._collector.collect_as_needed(self._leader.request_needed)
        await self._collector.drop_older_releases(partial(self._leader.request_needed, only_essential=True))

    async def _note_fullness(self) -> None:
        """The text only changes when another disk is nearly full, since measuring puts load on disks."""
        policy = self._collector.policy
        full = {
            place: disk
            for place, disk in self._disks().items()
            if is_nearly_full(disk, policy, place in self._nearly_full)
        }
        if self._fullness is None or set(full) != self._nearly_full:
            self._fullness = await self._describe(full) if full else ""
            self._nearly_full = set(full)

    async def _describe(self, full: Mapping[str, DiskUse]) -> str:
        parts = [
            f"{place} has used {disk.inodes_percent:.0f}% of its inodes, of which each file takes one"
            if disk.inodes_percent > disk.percent
            else f"{place} is {disk.percent:.0f}% full ({size_text(disk.free_bytes)} free)"
            for place, disk in full.items()
        ]
        with contextlib.suppress(*_FAILURES):
            users = {"images": await self._collector.images.size_bytes(), **await self._largest_users()}
            by_size = sorted(users.items(), key=lambda user: -user[1])
            parts.append("Shoal has " + ", ".join(f"{name} ({size_text(size)})" for name, size in by_size))
        if hindrance := self._collector.hindrance():
            parts.append(f"no images are collected, because {hindrance}")
        return "; ".join(parts)

    async def handle(self, message: FromLeader) -> None:
        if not isinstance(message, CollectImages):
            return
        try:
            done = await self._collector.collect_all(self._leader.request_needed, "a prune", message.is_dry_run)
        except _FAILURES as error:
            done = ImagesCollected(hindrance=str(error))
        await self._leader.send(replace(done, request_id=message.request_id))
