"""The log option `tag`: a template with the fields and functions that Docker offers for it."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from typing import Any

from shoal.engine.runtime.log_options import forwards, log_details, needs_plugin
from shoal.errors import InvalidArgument
from shoal.language.golang_template import TemplateError, Values, render
from shoal.language.templates import FUNCTIONS
from shoal.lib.units import format_time
from shoal.model.containers.container import Container


def check_log_tag(container: Container) -> None:
    """Check the tag of a new container, if its log driver sends one. Raises InvalidArgument."""
    if forwards(container.config) and not needs_plugin(container.config):
        log_tag(container)


def log_tag(container: Container) -> str:
    """Return what names a container as the sender of its lines. Raises InvalidArgument."""
    config = container.config
    text = config.log_options.get("tag", "") or "{{.ID}}"
    fields = {
        "ID": container.id[:12],
        "FullID": container.id,
        "Name": config.name,
        "ImageID": container.image_id.removeprefix("sha256:")[:12],
        "ImageFullID": container.image_id,
        "ImageName": config.image,
        "Command": " ".join(container.arguments),
        "DaemonName": "docker",
        "Hostname": socket.gethostname(),
        "Config": dict(config.log_options),
        "ContainerID": container.id,
        "ContainerName": f"/{config.name}",
        "ContainerEntrypoint": container.arguments[0],
        "ContainerArgs": list(container.arguments[1:]),
        "ContainerImageID": container.image_id,
        "ContainerImageName": config.image,
        "ContainerCreated": format_time(container.created_at_ns),
        "ContainerEnv": list(config.env),
        "ContainerLabels": dict(config.labels),
        "LogPath": container.log_path,
        # in Go it takes a function that changes the names, for which templates pass nil
        "ExtraAttributes": lambda _nil: log_details(config),
    }

    def absent(value: Any, path: str) -> None:
        # like Go, tolerate a label that this container lacks
        if value is fields or not isinstance(value, Mapping):
            raise TemplateError(f"there is no field {path}")

    try:
        return render(text, Values(fields, FUNCTIONS, absent))
    except TemplateError as error:
        raise InvalidArgument(f'log opt tag: invalid template "{text}": {error}') from None
