"""The engine's containers in memory, found by id, id prefix or name."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
from pathlib import Path

from shoal.engine.memory_watch import MemoryWatch
from shoal.errors import InvalidArgument, NameConflict, NotFound
from shoal.lib.locks import SharedLock
from shoal.model.base import replace
from shoal.model.containers.container import (
    Amendment,
    Container,
    ExitStatus,
    Health,
    ImageUser,
    RunStatus,
    WaitCondition,
)

_NAME = re.compile(r"/?[a-zA-Z0-9][a-zA-Z0-9_.-]+")


class ContainerEntry:
    """A container in memory. `ended` is set after the exit of its last run; `lock` serialises operations on it."""

    def __init__(self, container: Container) -> None:
        self.container = container
        self.status: ExitStatus | None = None
        self.ended = asyncio.Event()
        self.lock = asyncio.Lock()
        # held alone during a brief pause, and shared by whatever else reads or sets whether it is frozen
        self.freezer = SharedLock()
        self.guards: list[int] = []
        self.memory_watch: MemoryWatch | None = None
        self.release: asyncio.Task[None] | None = None
        self.news = asyncio.Event()
        self.removed = asyncio.Event()
        self.is_awaited = False  # a client attached before the start
        self.attached = asyncio.Event()
        self.is_start_emitted = True  # False while a start is under way
        self._next_end = asyncio.Event()

    def set_health(self, health: Health | None) -> None:
        """Set the health status and wake those who wait for it."""
        self.container = replace(self.container, state=replace(self.container.state, health=health))
        self.notify()

    def guard(self, bundle: Path) -> None:
        """Keep the FIFOs open, so that unread output survives even if both the keeper and the container die."""
        for name in ("stdout", "stderr"):
            with contextlib.suppress(FileNotFoundError):
                self.guards.append(os.open(bundle / name, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC))

    def unguard(self) -> None:
        """Close the FIFOs, and stop watching the memory."""
        while self.guards:
            os.close(self.guards.pop())
        if self.memory_watch is not None:
            self.memory_watch.close()
            self.memory_watch = None

    def end(self) -> None:
        """Mark the run as ended and wake those who wait for that."""
        self.ended.set()
        self._next_end.set()
        self._next_end = asyncio.Event()
        self.notify()

    def begin(self) -> None:
        """Forget the last run before a new one."""
        self.status = None
        self.is_start_emitted = False
        self.ended.clear()

    def notify(self) -> None:
        """Wake those who wait for a change of health or for the exit."""
        self.news.set()
        self.news = asyncio.Event()

    async def wait_for_next_end(self) -> None:
        """Wait for the next exit, or until the container is removed."""
        waits = [asyncio.create_task(event.wait()) for event in (self._next_end, self.removed)]
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for wait in waits:
                wait.cancel()


async def wait_for(live: ContainerEntry, condition: WaitCondition) -> ExitStatus:
    """Wait for a condition and return the last exit status."""
    state = live.container.state
    match condition:
        case WaitCondition.REMOVED:
            await live.removed.wait()
        case WaitCondition.NEXT_EXIT:
            await live.wait_for_next_end()
        case WaitCondition.NOT_RUNNING if state.restarting:
            await live.wait_for_next_end()
        case WaitCondition.NOT_RUNNING if state.status == RunStatus.CREATED:
            pass
        case _:
            await live.ended.wait()
    if live.status is not None:
        return live.status
    state = live.container.state
    return ExitStatus(code=state.exit_code, finished_at_ns=state.finished_at_ns)


def amended_container(container: Container, change: Amendment) -> Container:
    """Return a container with an amendment applied."""
    if change.config is not None:
        container = replace(container, config=replace(change.config, name=container.config.name))
    if change.restart_count is not None:
        container = replace(container, restart_count=change.restart_count)
    if change.restarting is not None and container.state.status == RunStatus.EXITED:
        container = replace(container, state=replace(container.state, restarting=change.restarting))
    return container


def images_of(container: Container) -> frozenset[str]:
    """Return the ids of the images that a container needs: its own, and those it mounts."""
    return frozenset((container.image_id, *container.config.mounted_images.values()))


def _name_used(container: Container, image_id: str) -> str:
    config = container.config
    if container.image_id == image_id:
        return config.image
    return next(mount.source for mount in config.mounts if config.mounted_images.get(mount.target) == image_id)


class LiveContainers:
    """All containers of a node."""

    def __init__(self) -> None:
        self.by_id: dict[str, ContainerEntry] = {}
        self._names: dict[str, str] = {}

    def add(self, container: Container) -> ContainerEntry:
        """Add a container under its name."""
        live = self.by_id[container.id] = ContainerEntry(container)
        self._names[container.config.name] = container.id
        return live

    def name(self, name: str, container_id: str) -> None:
        """Give a container an additional name."""
        self._names[name] = container_id

    def unname(self, name: str) -> None:
        """Remove a name."""
        self._names.pop(name, None)

    def forget(self, container: Container) -> None:
        """Remove a container and its name."""
        self.by_id.pop(container.id, None)
        if self._names.get(container.config.name) == container.id:
            del self._names[container.config.name]

    def find(self, container: str) -> ContainerEntry:
        """Return a container by id, unique id prefix or name. Raises NotFound, or InvalidArgument if ambiguous."""
        key = container.removeprefix("/")
        if key in self.by_id:
            return self.by_id[key]
        if key in self._names:
            return self.by_id[self._names[key]]
        found = [container_id for container_id in self.by_id if key and container_id.startswith(key)]
        if len(found) == 1:
            return self.by_id[found[0]]
        if found:
            raise InvalidArgument(f"multiple IDs found with provided prefix: {container}")
        raise NotFound(f"No such container: {container}")

    def checked_name(self, name: str, container_id: str) -> str:
        """Check a container's name and return it. Raises InvalidArgument, NameConflict."""
        name = name.removeprefix("/") or container_id[:12]
        if not _NAME.fullmatch(name):
            raise InvalidArgument(f"Invalid container name ({name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed")
        if name in self._names:
            raise NameConflict(
                f'Conflict. The container name "/{name}" is already in use by container "{self._names[name]}". '
                "You have to remove (or rename) that container to be able to reuse that name."
            )
        return name

    def using(self, image_id: str) -> tuple[ImageUser, ...]:
        """Return the containers that run or mount an image."""
        using = [live.container for live in self.by_id.values() if image_id in images_of(live.container)]
        return tuple(
            ImageUser(
                container_id=each.id,
                is_running=each.state.status == RunStatus.RUNNING,
                image=_name_used(each, image_id),
            )
            for each in using
        )
