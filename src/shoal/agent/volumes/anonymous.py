"""Watches the anonymous volumes of a task, and keeps those that it writes to (docs/adr/0024)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import structlog

from shoal.agent.node_parts import NodeParts
from shoal.core.containers.volume import anonymous_volumes
from shoal.core.services.data_sources import is_replaceable
from shoal.core.services.kept_mounts import kept_mounts
from shoal.errors import NotFound
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.supervise import cancel_and_wait
from shoal.model.base import replace
from shoal.model.containers.container import Container
from shoal.model.containers.spec import VolumeOptions
from shoal.model.objects import Task, TaskStatus
from shoal.model.specs import ServiceSpec

_log = structlog.get_logger(__name__)

# If the host dies sooner than this after a task's first write, the next task starts elsewhere.
KEEPING_PERIOD_SECONDS = 0.25
LOOK_PERIOD_SECONDS = 5.0
# looking at the many files of node_modules may take no larger share of the time
LOOKING_SHARE = 0.01


class AnonymousVolumes:
    """Records what it finds in the task's status, so a restarted daemon goes on from there.

    `stamp`: notes that the container with this id writes to its volumes.
    """

    def __init__(
        self,
        parts: NodeParts,
        spec: ServiceSpec,
        task: Callable[[], Task],
        set_status: Callable[[TaskStatus], None],
        stamp: Callable[[str], Awaitable[None]],
    ) -> None:
        self._parts = parts
        self._spec = spec
        self._task = task
        self._set_status = set_status
        self._stamp = stamp
        self._watching: asyncio.Task[None] | None = None
        self._woken = asyncio.Event()

    def note(self, container: Container) -> None:
        """Report the volumes of a container. An earlier version may have created it."""
        task = self._task()
        volumes = anonymous_volumes(container.config)
        unkept = {target: name for target, name in volumes.items() if target not in task.status.kept_volumes}
        if container.state.started_at_ns:
            self._change(anonymous_volumes=unkept)
        else:
            fresh = tuple(sorted(unkept.keys() - task.inherited_volumes.keys()))
            self._change(anonymous_volumes=unkept, unused_volumes=fresh)

    def watch(self, container_id: str) -> None:
        """Keep looking at the volumes of a container that has started."""
        if self._watching is None and self._task().status.anonymous_volumes:
            self._watching = asyncio.create_task(self._watch(container_id), name=f"volumes of {self._task().id}")

    def wake(self) -> None:
        self._woken.set()

    async def stop_watching(self) -> None:
        if self._watching is not None:
            await cancel_and_wait(self._watching)

    async def _watch(self, container_id: str) -> None:
        loop = asyncio.get_running_loop()
        while self._task().status.anonymous_volumes:
            began_at = loop.time()
            self._woken.clear()
            await self.look(container_id)
            least_seconds = KEEPING_PERIOD_SECONDS if self._task().keeps_volumes else LOOK_PERIOD_SECONDS
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(least_seconds, (loop.time() - began_at) / LOOKING_SHARE)):
                    await self._woken.wait()

    async def look(self, container_id: str) -> None:
        """Report which volumes have files of the task, and keep them if the leader has asked for that."""
        for target, name in self._task().status.anonymous_volumes.items():
            try:
                await self._look_at(container_id, target, name)
            except (NotFound, OSError) as error:
                _log.warning("cannot look at an anonymous volume", name=name, reason=str(error))

    async def _look_at(self, container_id: str, target: str, name: str) -> None:
        task, engine = self._task(), self._parts.engine
        is_wanted = bool(task.keeps_volumes) and not is_replaceable(self._spec, target)
        if not is_wanted and target not in task.status.unused_volumes:
            return
        has_files = await engine.volumes.has_written_files(name, engine.get(container_id), target)
        others = set(self._task().status.unused_volumes) - {target}
        self._change(unused_volumes=tuple(sorted(others if has_files else {*others, target})))
        if has_files and is_wanted:
            await self._keep(target, name)
            await self._stamp(container_id)

    async def _keep(self, target: str, name: str) -> None:
        stack = self._spec.labels.get(NAMESPACE_LABEL)
        await self._parts.engine.volumes.keep(name, {NAMESPACE_LABEL: stack} if stack else {})
        status = self._task().status
        unkept = {other: volume for other, volume in status.anonymous_volumes.items() if other != target}
        self._change(anonymous_volumes=unkept, kept_volumes={**status.kept_volumes, target: name})

    async def take_over(self, *, is_starting: bool) -> None:
        """Give each newly named volume the files of the kept one before it. Raises Conflict.

        A new name is given at once. Files are only moved into a volume that exists if the task `is_starting`.
        """
        volumes = self._parts.engine.volumes
        for mount in kept_mounts(self._spec):
            former_name = mount.kept.former_name if mount.kept is not None else ""
            present = {volume.name for volume in volumes.local()}
            if former_name not in present or (mount.source in present and not is_starting):
                continue
            await volumes.take_over(former_name, mount.source, (mount.volume_options or VolumeOptions()).labels)
            self._change(kept_volumes={**self._task().status.kept_volumes, mount.target: mount.source})

    def _change(self, **changes: object) -> None:
        status = self._task().status
        changed = replace(status, **changes)
        if changed != status:
            # a manager that doesn't know the changed field must see a change too, to count versions alike
            self._set_status(replace(changed, timestamp_ns=status.timestamp_ns + 1))
