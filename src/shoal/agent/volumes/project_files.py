"""Gets the files of a project, for a task's start or for a folder whose version has changed."""

from __future__ import annotations

import asyncio

from shoal.agent.node_parts import NodeParts
from shoal.core.project_files.signatures import FOLDER, content_of
from shoal.errors import NotFound, ShoalError
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.project_files import Filling, FolderVersion, sent_files
from shoal.model.objects import Revision, Task
from shoal.model.status.finding import listed
from shoal.model.volumes.calls import ApplyFiles


async def fillings_of(parts: NodeParts, task: Task, revision: Revision) -> tuple[Filling, ...]:
    """Raises NotFound if the task can't do without files that no node has."""
    container = revision.spec.task_template.container_spec
    assert container is not None, "nodes only receive revisions with a container"
    sent, found = sent_files(container.labels), []
    for mount in container.mounts:
        if mount.type != "bind" or (files := sent.get(mount.target)) is None:
            continue
        # the leader has no version of a folder that no deployment has recorded
        own_version = FolderVersion(files=files, since_ns=revision.meta.created_at_ns)
        version = task.folder_versions.get(mount.source, own_version)
        found.append(await _filling(parts, mount.source, mount.target, version))
    return tuple(found)


async def _filling(parts: NodeParts, source: str, target: str, version: FolderVersion) -> Filling:
    filling = Filling(target=target, files=version.files, image_id="", created_at_ns=version.since_ns)
    try:
        return replace(filling, image_id=await parts.images.find_files(version.files))
    except ShoalError as error:
        here = parts.engine.filled_mount(source, version.files.name)
        # after the loss of all hosts, a restored folder has the files, and nobody has their image
        ledger = await asyncio.to_thread(here.ledger)
        is_restored = (ledger.has_arrived or not ledger.sent) and await asyncio.to_thread(here.has_files)
        is_empty_folder = [content_of(text) for text in ledger.sent.values()] == [FOLDER]
        has_nothing_to_write = is_empty_folder and ledger.content == version.files.content
        if not is_restored and not has_nothing_to_write and not await asyncio.to_thread(here.is_current, filling):
            raise NotFound(error.message) from None
    return filling


async def apply_files(parts: NodeParts, call: ApplyFiles) -> None:
    """Bring a folder up to date while its tasks run. Raises ShoalError."""
    here = parts.engine.filled_mount(call.source, call.version.files.name)
    ledger = await asyncio.to_thread(here.ledger)
    if not ledger.sent or not await asyncio.to_thread(here.exists):
        # its first task is only starting, and knows who must own the files
        return
    filling = await _filling(parts, call.source, "", call.version)
    async with parts.gates.replacing([call.source]):
        await parts.engine.fill_mount(call.source, filling)


def filling_warnings(parts: NodeParts, config: ContainerConfig) -> list[str]:
    """Return where a container that has started doesn't have the project's version of a file. Blocking."""
    sources, warnings = {mount.target: mount.source for mount in config.mounts}, []
    for filling in config.fillings:
        name = filling.files.name
        ledger = parts.engine.filled_mount(sources[filling.target], name).ledger()
        if ledger.has_arrived and ledger.content != filling.files.content:
            warnings.append(f"./{name} has the files of another release, since no node has this one's: deploy again")
        if ledger.left:
            paths = listed([f"./{name}/{path}".rstrip("/") for path in ledger.left], 3)
            warnings.append(f"its node keeps its own version of {paths}")
    return warnings
