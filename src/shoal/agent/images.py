"""Chooses the image for a task: the swarm's own if there is one, else the registry's if it answers, else the local one,
else another node's.

Docker tries to pull before every task and uses the local image if that fails. Here, tasks of one revision share one
attempt, as do concurrent requests of different revisions for the same image. A registry must send its first response
within `FIRST_RESPONSE_SECONDS`; after that, a pull may take as long as it needs.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable

import structlog

from shoal.agent.swarm_images import SwarmImages
from shoal.core.images.pins import pin_for, pins_of, references_for
from shoal.core.images.shared import choose_image, images_of
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.engine.protocol import Engine, PullProgress, RegistryCredentials
from shoal.errors import NotFound, ShoalError, Unavailable
from shoal.language.image_reference import has_registry, parse_reference
from shoal.language.registry_auth import auth_for_image
from shoal.lib.supervise import shielded
from shoal.model.base import replace
from shoal.model.containers.project_files import (
    SentFiles,
    sent_files,
)
from shoal.model.containers.spec import ContainerSpec, ImagePin
from shoal.model.objects import Revision, Task

_log = structlog.get_logger(__name__)

# Docker's limit for a registry's first response
FIRST_RESPONSE_SECONDS = 15.0
# when to ask a failed registry again for later tasks, so that tasks that keep failing don't flood it with requests
RECHECK_SECONDS = 60.0
MAX_REVISIONS_REMEMBERED = 1000

Pull = Callable[[str, RegistryCredentials | None], AsyncIterator[PullProgress]]


class ImageSource:
    """Finds or pulls images for tasks.

    Args:
        engine: has this node's images.
        prefer_local: use a local image without asking a registry.
        swarm: the images of other nodes; None if they can't be used.
        pull: pulls an image so that it may be collected later; None pulls it like a user.
    """

    def __init__(
        self, engine: Engine, prefer_local: bool, swarm: SwarmImages | None = None, pull: Pull | None = None
    ) -> None:
        self._pull_for_tasks = pull
        self._engine = engine
        self._swarm = swarm
        self._machine = os.uname().machine
        self._prefer_local = prefer_local
        # both by revision; a failed pull is ignored from the given time on
        self._pulls: dict[str, asyncio.Task[None]] = {}
        self._recheck_at: dict[str, float] = {}
        # by image and credentials: pulls still waiting for the registry's first response
        self._asking: dict[tuple[str, str], asyncio.Task[None]] = {}

    def pin(self, revision: Revision, image_id: str) -> ImagePin | None:
        """Return what a task reports about its image, if anything."""
        try:
            return pin_for(revision.spec, self._engine.images.of_container(image_id), self._machine)
        except NotFound:
            return None

    async def find(self, revision: Revision, task: Task | None = None) -> str:
        """Return the id of the image for a revision's tasks, or for one of them.

        Raises:
            ShoalError: there is no local image, and the pull failed; the message has the reason.
        """
        spec = revision.spec.task_template.container_spec
        assert spec is not None, "nodes only receive revisions with a container"
        for files in sent_files(spec.labels).values():
            if files.is_mounted:
                await self.find_files(files)
        known = task.known_images if task is not None else ()
        pins = pins_of(revision.spec) or (known if task is not None and task.is_pinned else ())
        if any(references := references_for(spec.image, pins, self._machine)):
            return await self._find_pinned(revision, spec, *references)
        chosen = images_of(revision.spec)
        failure: ShoalError | None = None
        is_built = spec.pull_options is not None and spec.pull_options.is_built
        if self._swarm is not None and chosen and (is_built or not has_registry(spec.image)):
            try:
                return await self._swarm.find(spec.image, chosen)
            except ShoalError as error:
                failure = error
                _log.warning("could not get an image from the swarm", image=spec.image, reason=error.message)
                # a registry may have this very image by now, but its tag may mean an older one, there and here
                if "@" not in spec.image and (own := choose_image(chosen, self._machine)) is not None:
                    spec = replace(spec, image=f"{spec.image}@{own.digest}")
        try:
            return await self._find_in_registry(revision.id, spec, references_for(spec.image, known, self._machine)[0])
        except ShoalError as error:
            if self._swarm is not None and failure is None:
                with contextlib.suppress(NotFound):
                    return await self._swarm.find(spec.image, chosen)
            if failure is not None:
                raise NotFound(f"No such image: {spec.image}: {failure.message}") from error
            raise

    async def find_files(self, files: SentFiles) -> str:
        """Return the id of the image with these files of a project. No registry has it. Raises ShoalError."""
        with contextlib.suppress(NotFound):
            if found := self._local(files.image) or (self._swarm and await self._swarm.find(files.image, ())):
                return str(found)
        raise NotFound(f"no node that is up has the project's files of ./{files.name}: deploy the stack again")

    async def prefetch(self, revision: Revision) -> None:
        """Get an image before any task needs it. If that fails, the first task asks the registry again."""
        with contextlib.suppress(ShoalError):
            await self.find(revision)
        if revision.id in self._recheck_at:
            self._recheck_at[revision.id] = 0.0

    async def _find_pinned(self, revision: Revision, spec: ContainerSpec, image_id: str, digest_name: str) -> str:
        """Return the image that a release had before, and never what its tag means now. Raises ShoalError."""
        if image_id and self._local(image_id):
            return image_id
        if digest_name:
            return await self._find_in_registry(f"{revision.id} pinned", replace(spec, image=digest_name), image_id)
        if not await self._obtains(spec.image, image_id):
            raise NotFound(f"No such image: {spec.image}: this release ran {image_id}, which no node has any more")
        return image_id

    async def _obtains(self, name: str, image_id: str) -> bool:
        """Get an image from another node unless it is here; return whether it is here now."""
        if self._swarm is not None and not self._local(image_id):
            with contextlib.suppress(ShoalError):
                await self._swarm.find(f"{parse_reference(name).name}@{image_id}", ())
        return self._local(image_id) is not None

    async def _find_in_registry(self, key: str, spec: ContainerSpec, known_id: str) -> str:
        """Pull once for all tasks with the same `key`. If that fails, `known_id` goes before a local tag."""
        local = self._local(spec.image)
        if local is not None and (self._prefer_local or "@sha256:" in spec.image or spec.image.startswith("sha256:")):
            return local
        pull = self._pulls.get(key)
        if pull is None or (pull.done() and (local is None or self._may_recheck(key, pull))):
            while len(self._pulls) >= MAX_REVISIONS_REMEMBERED:
                oldest = next(iter(self._pulls))
                del self._pulls[oldest], self._recheck_at[oldest]
            auth = auth_for_image(spec.pull_options.registry_auth, spec.image) if spec.pull_options else ""
            pull = self._join_or_pull(spec.image, auth, has_local=local is not None or bool(known_id))
            self._pulls[key] = pull
            self._recheck_at[key] = asyncio.get_running_loop().time() + RECHECK_SECONDS
        try:
            await shielded(pull)
        except ShoalError as error:
            if known_id and await self._obtains(spec.image, known_id):
                return known_id
            local = self._local(spec.image)
            if local is None:
                if isinstance(error, NotFound):
                    raise NotFound(f"No such image: {spec.image}: {error.message}") from error
                # what went wrong is the registry's answer, not that the image is missing here
                reason = error.message if spec.image in error.message else f"pull {spec.image}: {error.message}"
                raise NotFound(reason) from error
            return local
        found = self._local(spec.image)
        if found is None:
            raise NotFound(f"No such image: {spec.image}")
        return found

    def _local(self, reference: str) -> str | None:
        try:
            return self._engine.images.get(reference).id
        except ShoalError:
            return None

    def _may_recheck(self, revision_id: str, pull: asyncio.Task[None]) -> bool:
        has_failed = pull.cancelled() or pull.exception() is not None
        return has_failed and asyncio.get_running_loop().time() >= self._recheck_at[revision_id]

    def _join_or_pull(self, reference: str, registry_auth: str, has_local: bool) -> asyncio.Task[None]:
        """Return a pull that will find out what the registry has from now on.

        A pull that has received its answer can't be shared, since the name may refer to another image by now.
        """
        key = (reference, registry_auth)
        pull = self._asking.get(key)
        if pull is None:
            pull = asyncio.create_task(self._pull(key, has_local), name=f"pull {reference}")
            self._asking[key] = pull
        return pull

    async def _pull(self, key: tuple[str, str], has_local: bool) -> None:
        reference, registry_auth = key
        try:
            # without a local image there is no alternative to waiting; the engine has its own timeouts
            async with asyncio.timeout(FIRST_RESPONSE_SECONDS if has_local else None) as limit:
                pull = self._pull_for_tasks or self._engine.images.pull
                async for _ in pull(reference, decode_credentials(registry_auth)):
                    limit.reschedule(None)
                    self._stop_joining(key)
        except (ShoalError, TimeoutError) as error:
            reason = getattr(error, "message", f"the registry did not answer within {FIRST_RESPONSE_SECONDS:g} seconds")
            instead = "the local image, which may be older" if has_local else "none: there is no local image"
            _log.warning("could not pull an image", image=reference, reason=reason, used_instead=instead)
            if isinstance(error, ShoalError):
                raise
            raise Unavailable(reason) from None
        finally:
            self._stop_joining(key)

    def _stop_joining(self, key: tuple[str, str]) -> None:
        if self._asking.get(key) is asyncio.current_task():
            del self._asking[key]
