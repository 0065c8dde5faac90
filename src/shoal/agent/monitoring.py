"""The node's end of the messages in `model/monitoring.py`, across its sessions."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable, Iterable
from typing import Protocol

from shoal.core.pruning.images import needed_references
from shoal.errors import Unavailable
from shoal.model.monitoring import FromLeader, FromNode, NeededImages, RequestNeededImages
from shoal.model.objects import Revision, Task
from shoal.rpc.link import Link, LinkClosed

RESPONSE_SECONDS = 15.0


class MonitoringPart(Protocol):
    """Something on the node that talks to the leader."""

    async def serve(self) -> None:
        """Do what needs a session; cancelled when that ends."""

    async def handle(self, message: FromLeader) -> None:
        """Act on a message, or ignore it. May take long."""


class LeaderLink:
    """Carries the parts' messages while the node has a session.

    Attributes:
        revisions: returns those of the node's tasks.
        tasks: returns these tasks, each with its revision.
    """

    def __init__(self) -> None:
        self.parts: list[MonitoringPart] = []
        self.revisions: Callable[[], Iterable[Revision]] = tuple
        self.tasks: Callable[[], Iterable[tuple[Task, Revision]]] = tuple
        self._link: Link | None = None
        self._request_ids = itertools.count(1)
        self._awaited: dict[int, asyncio.Future[NeededImages]] = {}

    def begin_session(self, link: Link | None) -> list[Callable[[], Awaitable[None]]]:
        """Use a new session, or None; return what must run while it lasts."""
        self._link = link
        return [part.serve for part in self.parts] if link is not None else []

    async def handle(self, message: FromLeader) -> None:
        if isinstance(message, NeededImages):
            if (awaited := self._awaited.pop(message.request_id, None)) is not None and not awaited.done():
                awaited.set_result(message)
            return
        for part in self.parts:
            await part.handle(message)

    async def send(self, message: FromNode) -> None:
        """Send a message if there is a session. The parts say everything again in the next one."""
        if self._link is not None:
            with contextlib.suppress(LinkClosed):
                await self._link.send(message)

    async def request_needed(self, only_essential: bool = False) -> Callable[[], Iterable[str]]:
        """See `collector.RequestNeeded`. With `only_essential`, older releases are left out. Raises Unavailable."""
        answer = await self.needed_images()
        references = answer.kept_from_prune(lacks_room=True) if only_essential else answer.references
        return lambda: (*references, *needed_references(revision.spec for revision in self.revisions()))

    async def needed_images(self) -> NeededImages:
        """Raises Unavailable."""
        if self._link is None:
            raise Unavailable("no leader says which images the swarm needs")
        request_id = next(self._request_ids)
        awaited: asyncio.Future[NeededImages] = asyncio.get_running_loop().create_future()
        self._awaited[request_id] = awaited
        try:
            async with asyncio.timeout(RESPONSE_SECONDS):
                await self.send(RequestNeededImages(request_id=request_id))
                return await awaited
        except TimeoutError:
            raise Unavailable("the leader did not say in time which images the swarm needs") from None
        finally:
            self._awaited.pop(request_id, None)
