"""Keeps a volume from hiding the files of a new image, and warns where it still does (docs/adr/0024).

A volume follows the newest release that runs on it. So an old task that restarts during an update changes nothing, and
when a failed release has stopped, the tasks that have gone on serving get their files back.
"""

from __future__ import annotations

from collections.abc import Iterator

import structlog

from shoal.agent.node_parts import NodeParts
from shoal.core.containers.volume import anonymous_volumes, data_of
from shoal.core.tasks.container_config import SERVICE_ID_LABEL
from shoal.engine.protocol import Engine
from shoal.errors import ShoalError
from shoal.model.containers.container import SERVICE_NAME_LABEL, Container, RunStatus
from shoal.model.containers.spec import Mount, VolumeOptions

_log = structlog.get_logger(__name__)


async def before_start(parts: NodeParts, container: Container) -> list[str]:
    """Bring the volumes of a task's container up to date, and return warnings."""
    engine, warnings = parts.engine, []
    for mount in _filled_mounts(engine, container):
        earlier = _predecessor(engine, container, mount.source)
        try:
            hidden = await _follow(engine, container, mount, earlier, is_starting=True)
            is_new_image = earlier is not None and earlier.image_id != container.image_id
            if hidden == "" or earlier is None or not is_new_image:
                continue
            differing = await _differing_file(engine, earlier, container, mount)
            if differing:
                path = hidden or differing
                warnings.append(
                    f"volume {mount.source} hides the new image's files in {mount.target}, such as {path[:200]!r}: "
                    "remove the mount, or mount it elsewhere and copy the files there when the container starts"
                )
        except OSError as error:
            # a release must not go live with the files of another
            raise ShoalError(f"cannot give volume {mount.source} the files of the new image: {error}") from None
    return warnings


async def after_change(parts: NodeParts, container: Container) -> None:
    """Do the same once a task's container has started, and so may have filled a volume, or has ended."""
    for mount in _filled_mounts(parts.engine, container):
        try:
            await _follow(parts.engine, container, mount, None, is_starting=False)
        except (ShoalError, OSError) as error:
            _log.warning("cannot give a volume the files of an image", name=mount.source, reason=str(error))


async def _follow(
    engine: Engine, container: Container, mount: Mount, earlier: Container | None, *, is_starting: bool
) -> str | None:
    """Return a file that stays hidden, or nothing; None if the volume doesn't follow the images of this mount."""
    if not any(volume.name == mount.source and not volume.options for volume in engine.volumes.local()):
        return None
    candidates = [container] if earlier is None else [earlier, container]
    owners = await engine.files.claim_volume(mount, _owner(container, mount), candidates)
    if _owner(container, mount) not in owners:
        return None
    running = [other for other in engine.list() if other.state.status == RunStatus.RUNNING]
    users = [
        (user, used)
        for user in (*running, *([container] if is_starting else []))
        for used in _filled_mounts(engine, user)
        if used.source == mount.source and _owner(user, used) in owners
    ]
    if not users:
        return ""
    newest, its_mount = max(users, key=lambda pair: (pair[0].config.release, pair[0].created_at_ns))
    return await engine.files.follow_image(its_mount, newest)


def _filled_mounts(engine: Engine, container: Container) -> Iterator[Mount]:
    """An anonymous volume only counts if another container has had it. Otherwise it has this image's files."""
    anonymous = anonymous_volumes(container.config)
    if anonymous:
        of_others = {name for other in engine.list() if other.id != container.id for name in data_of(other.config)}
        anonymous = {target: name for target, name in anonymous.items() if name not in of_others}
    for mount in container.config.mounts:
        options = mount.volume_options or VolumeOptions()
        if mount.type == "volume" and mount.target not in anonymous and not options.no_copy and not options.subpath:
            yield mount


def _owner(container: Container, mount: Mount) -> str:
    return f"{container.config.labels.get(SERVICE_NAME_LABEL, '')}:{mount.target}"


async def _differing_file(engine: Engine, earlier: Container, container: Container, mount: Mount) -> str:
    try:
        return await engine.files.differing_file(earlier, container, mount.target)
    except (ShoalError, OSError):
        # the earlier image may be gone, and a warning is no reason to fail a task
        return ""


def _predecessor(engine: Engine, container: Container, volume: str) -> Container | None:
    """Return the service's container that has last started with a volume."""
    service_id = container.config.labels[SERVICE_ID_LABEL]
    of_service = [other for other in engine.list() if other.config.labels.get(SERVICE_ID_LABEL) == service_id]
    started = [other for other in of_service if other.state.started_at_ns and volume in data_of(other.config)]
    return max(started, key=lambda other: other.created_at_ns, default=None)
