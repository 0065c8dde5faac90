"""Warns when a named volume hides the files of a new image.

Only an empty volume is filled from an image. So if an application shares its assets with a web server through a volume,
visitors keep getting those of the first release.
"""

from __future__ import annotations

from contextlib import suppress

from shoal.core.containers.volume import anonymous_volumes
from shoal.core.tasks.container_config import SERVICE_ID_LABEL
from shoal.engine.protocol import Engine
from shoal.errors import ShoalError
from shoal.model.containers.container import Container


async def hidden_file_warnings(engine: Engine, container: Container) -> list[str]:
    """Compare a task's image with that of the container before it, which had the same volume on this node."""
    config, warnings = container.config, []
    anonymous = anonymous_volumes(config)
    named = [mount for mount in config.mounts if mount.type == "volume" and mount.target not in anonymous]
    earlier = _predecessor(engine, container) if named else None
    if earlier is None or earlier.image_id == container.image_id:
        return []
    had = {mount.source for mount in earlier.config.mounts}
    for mount in named:
        # the earlier image may be gone, and a warning is no reason to fail a task
        with suppress(ShoalError, OSError):
            if mount.source in had and (path := await engine.files.differing_file(earlier, container, mount.target)):
                warnings.append(
                    f"volume {mount.source} hides the new image's files in {mount.target}, such as {path[:200]!r}: "
                    "remove the mount, or mount it elsewhere and copy the files there when the container starts"
                )
    return warnings


def _predecessor(engine: Engine, container: Container) -> Container | None:
    service_id = container.config.labels[SERVICE_ID_LABEL]
    of_service = [other for other in engine.list() if other.config.labels.get(SERVICE_ID_LABEL) == service_id]
    started = [other for other in of_service if other.id != container.id and other.state.started_at_ns]
    return max(started, key=lambda other: other.created_at_ns, default=None)
