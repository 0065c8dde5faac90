"""Reloads the settings when the daemon receives SIGHUP, as dockerd does: some apply at once, some at the next start."""

from __future__ import annotations

import json
from collections.abc import Callable

import structlog

from shoal.daemon.settings.values import FILE_KEYS, Settings
from shoal.errors import ShoalError
from shoal.language.values import parse_bytes
from shoal.model.base import Struct, replace
from shoal.model.containers.runtimes import Runtimes

_log = structlog.get_logger(__name__)

RELOADABLE = frozenset(
    {
        "log_level",
        "labels",
        "insecure_registries",
        "registry_mirrors",
        "runtimes",
        "default_runtime",
        "max_concurrent_downloads",
        "max_concurrent_uploads",
        "max_download_attempts",
        "image_gc",
        "image_gc_high",
        "image_gc_low",
        "image_gc_min_age",
        "image_gc_max_age",
        "task_log_max_age",
        "task_log_max_size",
        # for containers that leave these out
        "default_ipc_mode",
        "default_cgroupns_mode",
        "default_shm_size",
        "default_ulimits",
        "default_stop_timeout",
        "init",
        "host_gateway_ips",
        "log_driver",
        "log_options",
        "seccomp_profile",
        "no_new_privileges",
        "cgroup_parent",
        "redirect_docker_paths",
    }
)


def shown_settings(settings: Settings, runtimes: Runtimes) -> dict[str, str]:
    """Return what the event of a reload says about the settings in use, with dockerd's names."""
    return {
        "debug": str(settings.log_level == "debug").lower(),
        "default-ipc-mode": settings.default_ipc_mode,
        "default-runtime": runtimes.default,
        "default-shm-size": str(parse_bytes(settings.default_shm_size)),
        "insecure-registries": json.dumps(settings.insecure_registries),
        "labels": json.dumps(settings.labels),
        "live-restore": "true",
        "max-concurrent-downloads": str(settings.max_concurrent_downloads),
        "max-concurrent-uploads": str(settings.max_concurrent_uploads),
        "max-download-attempts": str(settings.max_download_attempts),
        "registry-mirrors": json.dumps(settings.registry_mirrors),
        "runtimes": " ".join(sorted(runtimes.by_name)),
    }


class Reload(Struct):
    """The settings to use from now on, and the keys in the file that changed or have to wait for a restart."""

    settings: Settings
    changed: tuple[str, ...] = ()
    need_restart: tuple[str, ...] = ()


def plan_reload(in_use: Settings, read: Settings) -> Reload:
    """Compare the settings in use with those just read."""
    different = {key: field for key, field in FILE_KEYS.items() if getattr(in_use, field) != getattr(read, field)}
    if in_use.networks != read.networks:
        different["networks"] = "networks"
    fields = {key: field for key, field in different.items() if field in RELOADABLE}
    return Reload(
        settings=replace(in_use, **{field: getattr(read, field) for field in fields.values()}),
        changed=tuple(sorted(fields)),
        need_restart=tuple(sorted(set(different) - set(fields))),
    )


class Reloader:
    """Reloads the settings on request.

    Args:
        settings: those in use.
        read: reads flags and file again. Raises ShoalError.
        apply: puts reloadable settings into use. Raises ShoalError if they are invalid.
    """

    def __init__(self, settings: Settings, read: Callable[[], Settings], apply: Callable[[Settings], None]) -> None:
        self._settings = settings
        self._read = read
        self._apply = apply

    def reload(self) -> None:
        """Read the settings and apply what has changed. Invalid settings are logged and change nothing."""
        try:
            plan = plan_reload(self._settings, self._read())
            self._apply(plan.settings)
        except ShoalError as error:
            _log.error("the settings were not reloaded", reason=error.message)
            return
        self._settings = plan.settings
        _log.info("settings reloaded", changed=", ".join(plan.changed) or "nothing")
        if plan.need_restart:
            _log.warning("changed settings take effect when shoald restarts", settings=", ".join(plan.need_restart))
