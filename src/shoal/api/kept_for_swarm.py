"""The images and volumes of this node that services need although no container uses them."""

from __future__ import annotations

import asyncio
import contextlib

import structlog

from shoal.api.context import ApiContext
from shoal.core.pruning.protected import volumes_of_tasks
from shoal.errors import InvalidArgument, NotFound, ShoalError
from shoal.model.states import LocalNodeState

_log = structlog.get_logger(__name__)

ANSWER_SECONDS = 5.0


async def kept_images(context: ApiContext) -> frozenset[str]:
    """Return the ids of the images of services' current versions, and of those that a rollback returns to."""
    images = context.engine.images
    if context.swarm.local_state() == LocalNodeState.INACTIVE:
        return frozenset()
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            references = set(await context.needed_images())
    except (ShoalError, TimeoutError) as error:
        _log.warning(
            "all named images count as used, since no manager says which are", reason=str(error) or "no answer"
        )
        return frozenset(image.id for image in images.list() if image.tags or image.digests)
    found = set()
    for reference in references:
        with contextlib.suppress(NotFound, InvalidArgument):
            found.add(images.get(reference).id)
    return frozenset(found)


async def kept_volumes(context: ApiContext) -> frozenset[str]:
    """Return the names of the volumes that the swarm will use, and of those of this node's tasks that have ended."""
    if context.swarm.local_state() == LocalNodeState.INACTIVE:
        return frozenset()
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            needed = await context.needed_volumes()
    except (ShoalError, TimeoutError) as error:
        _log.warning("all volumes count as used, since no manager says which are", reason=str(error) or "no answer")
        return frozenset(volume.name for volume in context.engine.volumes.local())
    return needed | volumes_of_tasks(context.node_tasks(), context.report.describe_node())
