"""Gets the files of its project that a task's start writes to its mounts."""

from __future__ import annotations

import asyncio

from shoal.agent.node_parts import NodeParts
from shoal.errors import NotFound, ShoalError
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.project_files import Filling, sent_files
from shoal.model.objects import Revision
from shoal.model.status.finding import listed


async def fillings_of(parts: NodeParts, revision: Revision) -> tuple[Filling, ...]:
    """Raises NotFound if the task can't do without files that no node has."""
    container = revision.spec.task_template.container_spec
    assert container is not None, "nodes only receive revisions with a container"
    sent, found = sent_files(container.labels), []
    for mount in container.mounts:
        if mount.type != "bind" or (files := sent.get(mount.target)) is None:
            continue
        filling = Filling(target=mount.target, files=files, image_id="", created_at_ns=revision.meta.created_at_ns)
        try:
            filling = replace(filling, image_id=await parts.images.find_files(files))
        except ShoalError as error:
            here = parts.engine.filled_mount(mount.source, files.name)
            # after the loss of all hosts, a restored folder has the files, and nobody has their image
            is_restored = not (await asyncio.to_thread(here.ledger)).sent and await asyncio.to_thread(here.has_files)
            if not is_restored and not await asyncio.to_thread(here.is_current, filling):
                raise NotFound(error.message) from None
        found.append(filling)
    return tuple(found)


def filling_warnings(parts: NodeParts, config: ContainerConfig) -> list[str]:
    """Return where a container that has started doesn't have the project's version of a file. Blocking."""
    sources, warnings = {mount.target: mount.source for mount in config.mounts}, []
    for filling in config.fillings:
        name = filling.files.name
        if left := parts.engine.filled_mount(sources[filling.target], name).ledger().left:
            paths = listed([f"./{name}/{path}".rstrip("/") for path in left], 3)
            warnings.append(f"its node keeps its own version of {paths}")
    return warnings
