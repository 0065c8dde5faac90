"""Fetches the copies of images that the leader asks this node to keep."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager

import structlog

from shoal.agent.images import Pull
from shoal.agent.monitoring import LeaderLink
from shoal.core.pruning.images import DiskUse, has_room_for_copy
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.errors import NotFound, ShoalError, Unavailable
from shoal.language.texts import size_text
from shoal.model.monitoring import CopyFailed, FromLeader, KeepImage

_log = structlog.get_logger(__name__)

MAX_REASON_CHARACTERS = 300
CheckSize = Callable[[int], None]


async def _without_swarm(_name: str) -> str:
    raise Unavailable("this node has no manager")


class ImageCopier:
    """Fetches one image at a time, so that copies take little from the node's tasks.

    Args:
        leader: asks for copies, and learns of failures.
        keep: names an image of this node by its repository and digest; returns None if the node lacks it.
        pull: pulls an image as for a task.
        checking_size: has each download within its block checked first, with the space that it will take.
        disk_use: of the filesystem with the images.

    Attributes:
        obtain: fetches an image from another node.
    """

    def __init__(
        self,
        leader: LeaderLink,
        keep: Callable[[str, str], Awaitable[str | None]],
        pull: Pull,
        checking_size: Callable[[CheckSize], AbstractContextManager[None]],
        disk_use: Callable[[], DiskUse],
    ) -> None:
        self.obtain: Callable[[str], Awaitable[str]] = _without_swarm
        self._leader = leader
        self._keep = keep
        self._pull = pull
        self._checking_size = checking_size
        self._disk_use = disk_use
        self._turn = asyncio.Lock()

    async def serve(self) -> None:
        """The leader asks again in each session."""

    async def handle(self, message: FromLeader) -> None:
        if not isinstance(message, KeepImage):
            return
        repository, _, digest = message.name.partition("@")
        try:
            if message.is_pulled or await self._keep(repository, digest) is None:
                async with self._turn:
                    with self._checking_size(self._check_room):
                        await self._fetch(message)
        except (ShoalError, OSError, sqlite3.Error) as error:
            _log.warning("could not copy an image", image=message.name, reason=str(error))
            await self._leader.send(CopyFailed(name=message.name, reason=str(error)[:MAX_REASON_CHARACTERS]))

    async def _fetch(self, message: KeepImage) -> None:
        if not message.is_pulled:
            await self.obtain(message.name)
            return
        try:
            async for _ in self._pull(message.name, decode_credentials(message.registry_auth)):
                pass
        except ShoalError as refusal:
            try:
                await self.obtain(message.name)
            except NotFound:
                raise refusal from None

    def _check_room(self, size_bytes: int) -> None:
        disk = self._disk_use()
        if not has_room_for_copy(disk, size_bytes):
            raise ShoalError(f"its disk has only {size_text(disk.free_bytes)} free")
