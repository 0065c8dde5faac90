"""Settings of an image created from a container (`docker commit`): the image's, overridden by the container's."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from shoal.core.containers.volume import is_anonymous
from shoal.core.standalone.request import command_words
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.requests import ContainerRequest

Settings = dict[str, Any]


def settings_of_container(image: Mapping[str, Any], config: ContainerConfig) -> Settings:
    """Return a container's settings under Docker's names.

    Args:
        image: settings of the container's image.
        config: the container's configuration.
    """
    own: Settings = {
        "User": config.user,
        "WorkingDir": config.working_dir,
        "StopSignal": config.stop_signal,
        "Env": list(config.env),
        "Labels": dict(config.labels),
        "Volumes": {mount.target: {} for mount in config.mounts if is_anonymous(mount)},
        "ExposedPorts": {port: {} for port in (config.standalone.exposed_ports)},
    }
    if config.command is not None:
        own["Cmd"] = list(config.command)
    if config.healthcheck is not None:
        own["Healthcheck"] = msgspec.to_builtins(config.healthcheck)
    settings = merged_settings(image, own)
    if config.entrypoint is not None:
        # an entry point of the container's own also discards the image's command
        settings["Entrypoint"] = list(config.entrypoint)
        settings["Cmd"] = list(config.command) if config.command is not None else None
    return settings


def settings_of_request(request: ContainerRequest) -> Settings:
    """Return the settings that a client sends with a commit. Raises InvalidArgument."""
    cmd, entrypoint = command_words(request.cmd, "Cmd"), command_words(request.entrypoint, "Entrypoint")
    settings: Settings = {
        "User": request.user,
        "WorkingDir": request.working_dir,
        "StopSignal": request.stop_signal,
        "Env": list(request.env),
        "Labels": dict(request.labels),
        "Volumes": {path: {} for path in request.volumes},
        "ExposedPorts": {port: {} for port in request.exposed_ports},
        "Cmd": list(cmd) if cmd is not None else None,
        "Entrypoint": list(entrypoint) if entrypoint is not None else None,
    }
    if request.healthcheck is not None:
        settings["Healthcheck"] = msgspec.to_builtins(request.healthcheck)
    return settings


def merged_settings(below: Mapping[str, Any], over: Mapping[str, Any]) -> Settings:
    """Merge settings: maps and variables are combined, and empty values override nothing."""
    settings = dict(below)
    for key, value in over.items():
        if value in (None, "", [], {}):
            continue
        if key == "Env":
            settings[key] = _merged_variables(settings.get(key) or (), value)
        elif isinstance(value, dict) and isinstance(settings.get(key), dict):
            settings[key] = {**settings[key], **value}
        else:
            settings[key] = value
    return settings


def _merged_variables(below: Iterable[str], over: Iterable[str]) -> list[str]:
    merged = {entry.partition("=")[0]: entry for entry in (*below, *over)}
    return list(merged.values())
