"""Log drivers and their options. Pure functions.

Drivers that forward lines also keep the most recent ones on disk, so that `docker logs` can read them.
"""

from __future__ import annotations

import re

from shoal.core.networks.bridge_options import TRUE
from shoal.engine.runtime.log_receivers import RECEIVER_OPTIONS
from shoal.errors import InvalidArgument
from shoal.model.base import Struct
from shoal.model.containers.container import ContainerConfig

_DISK_DRIVERS = ("json-file", "local", "none")
DRIVERS = tuple(sorted((*_DISK_DRIVERS, *RECEIVER_OPTIONS)))
_SIZE = re.compile(r"(\d+(?:\.\d+)?)\s*([bkmgt]?)(?:i?b)?", re.IGNORECASE)
_FACTORS = {"": 1, "b": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "t": 1 << 40}
_LOCAL_DEFAULTS = (20 << 20, 5)
# options of every driver; logs are never compressed
_GENERAL_OPTIONS = (
    "labels", "labels-regex", "env", "env-regex", "tag", "mode", "max-buffer-size", "compress",
    "cache-disabled", "cache-max-size", "cache-max-file", "cache-compress",
)  # fmt: skip


def forwards(config: ContainerConfig) -> bool:
    """Whether a container's log driver sends lines elsewhere."""
    return config.log_driver not in ("", *_DISK_DRIVERS)


def needs_plugin(config: ContainerConfig) -> bool:
    """Whether a container's log driver isn't built in. A plugin checks its options itself."""
    return config.log_driver not in ("", *DRIVERS)


def unknown_driver(driver: str, plugins: tuple[str, ...]) -> InvalidArgument:
    """Return the error for a driver that is neither built in nor one of the plugins."""
    known = ", ".join((*DRIVERS, *plugins))
    return InvalidArgument(f"logger: no log driver named '{driver}' is registered: this node supports {known}")


def keeps_log(config: ContainerConfig) -> bool:
    """Whether a container's output is stored on disk, where `docker logs` reads it."""
    is_uncached = config.log_options.get("cache-disabled", "").lower() in TRUE
    return config.log_driver != "none" and not (is_uncached and forwards(config))


class LogSettings(Struct):
    """Where the keeper writes the log. `max_bytes` 0 disables rotation; an empty path stores nothing."""

    path: str
    max_bytes: int = 0
    max_files: int = 1


def log_settings(config: ContainerConfig, path: str) -> LogSettings:
    """Return the settings for a container's log driver and options. Raises InvalidArgument naming the option."""
    driver = config.log_driver or "json-file"
    options = config.log_options
    if driver == "none":
        return LogSettings(path="")
    for name in ("labels-regex", "env-regex"):
        try:
            re.compile(options.get(name, ""))
        except re.error as error:
            raise InvalidArgument(f"log opt {name} {options[name]!r}: {error}") from None
    known = (*_GENERAL_OPTIONS, *RECEIVER_OPTIONS.get(driver, ("max-size", "max-file")))
    for name in options:
        if name not in known and not needs_plugin(config):
            raise InvalidArgument(f"unknown log opt '{name}' for {driver} log driver")
    if forwards(config):
        options = {name.removeprefix("cache-"): value for name, value in options.items()}
    max_bytes, max_files = (0, 1) if driver == "json-file" else _LOCAL_DEFAULTS
    if "max-size" in options:
        max_bytes = _size(options["max-size"])
    if "max-file" in options:
        text = options["max-file"]
        if not text.isdigit() or int(text) < 1:
            raise InvalidArgument(f"max-file {text!r}: must be a number of at least 1")
        # without max-size, there is never more than one file
        max_files = int(text) if max_bytes else 1
    return LogSettings(path=path, max_bytes=max_bytes, max_files=max_files)


def log_details(config: ContainerConfig) -> dict[str, str]:
    """Return what `--details` shows for each line: the labels and variables selected by the log options."""
    options = config.log_options
    variables = {name: value for name, _, value in (entry.partition("=") for entry in config.env)}
    found: dict[str, str] = {}
    for option, values in (("labels", config.labels), ("env", variables)):
        for name in options.get(option, "").split(","):
            if name in values:
                found[name] = values[name]
        pattern = options.get(f"{option}-regex", "")
        if pattern:
            found |= {name: value for name, value in values.items() if re.search(pattern, name)}
    return found


def _size(text: str) -> int:
    if text == "-1":
        return 0
    match = _SIZE.fullmatch(text.strip())
    if match is None or float(match[1]) <= 0:
        raise InvalidArgument(f"max-size {text!r}: must be a size such as 10m")
    return max(1, int(float(match[1]) * _FACTORS[match[2].lower()]))
