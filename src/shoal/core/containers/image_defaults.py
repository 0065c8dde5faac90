"""A container's configuration completed with its image's, as Docker does at creation: inspect and filters show both."""

from __future__ import annotations

import re

from shoal.core.containers.health import merged
from shoal.core.containers.names import SWARM_LABELS
from shoal.language.stack_labels import EXPOSE_LABEL
from shoal.model.base import replace
from shoal.model.containers.container import ATTACHED_LABEL, ONE_OFF_SERVICE_LABEL, ContainerConfig, ImageRecord

_RESERVED_LABELS = (SWARM_LABELS, ONE_OFF_SERVICE_LABEL, ATTACHED_LABEL)


def with_image_settings(config: ContainerConfig, image: ImageRecord) -> ContainerConfig:
    """Return the configuration with the image's settings for everything it leaves out.

    Labels with which Shoal marks the swarm's containers are not taken from images.
    """
    names = {entry.partition("=")[0] for entry in config.env}
    inherited = tuple(entry for entry in image.env if entry.partition("=")[0] not in names)
    labels = {name: value for name, value in image.labels.items() if not name.startswith(_RESERVED_LABELS)}
    entrypoint, command = config.entrypoint, config.command
    if entrypoint is None:
        entrypoint = image.entrypoint
        command = command or image.command
    standalone = config.standalone_config
    if not entrypoint and standalone is None:
        # as in Compose; `docker run --entrypoint ""` discards the image's command too
        command = command or image.command
    if standalone is not None:
        exposed = (port if "/" in port else f"{port}/tcp" for port in image.exposed_ports)
        standalone = replace(standalone, exposed_ports=tuple(dict.fromkeys((*standalone.exposed_ports, *exposed))))
    return replace(
        config,
        entrypoint=entrypoint,
        command=command,
        env=(*config.env, *inherited),
        labels={**labels, **config.labels},
        user=config.user or image.user,
        working_dir=config.working_dir or image.working_dir,
        stop_signal=config.stop_signal or image.stop_signal,
        healthcheck=merged(config.healthcheck, image.healthcheck),
        standalone_config=standalone,
        task_ports=_task_ports(config, image) if standalone is None else (),
    )


def _task_ports(config: ContainerConfig, image: ImageRecord) -> tuple[str, ...]:
    """Of a range, only the first port counts: proxies take the lowest."""
    texts = (*config.labels.get(EXPOSE_LABEL, "").split(","), *image.exposed_ports)
    found = (re.fullmatch(r"([0-9]{1,5})(?:-[0-9]+)?(?:/(tcp|udp|sctp))?", text) for text in texts)
    return tuple(dict.fromkeys(f"{port[1]}/{port[2] or 'tcp'}" for port in found if port))
