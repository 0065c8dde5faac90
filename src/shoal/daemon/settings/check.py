"""Checks the daemon's settings as a whole, before anything is started."""

from __future__ import annotations

import ipaddress
from pathlib import Path

from shoal.daemon.settings.addresses import split_address
from shoal.daemon.settings.config_file import ConfigFile
from shoal.daemon.settings.containers import container_defaults, find_init_program
from shoal.daemon.settings.image_collection import collection_policy
from shoal.daemon.settings.values import LOG_FORMATS, TLS_CURVES, Settings, check_buildkit
from shoal.errors import InvalidArgument, ShoalError

# may also be 0, for the default
_COUNTS = ("max_concurrent_downloads", "max_concurrent_uploads", "max_download_attempts")


def check_with_file(settings: Settings, from_file: Settings, path: Path | None) -> None:
    """Like `check_settings`, but name the line of the file if its settings alone have the same error."""
    error = _error_of(settings)
    if error is not None:
        alone = _error_of(from_file)
        is_of_file = alone is not None and alone.message == error.message
        raise ConfigFile(path).locate(error) if path is not None and is_of_file else error


def _error_of(settings: Settings) -> ShoalError | None:
    try:
        check_settings(settings)
    except ShoalError as error:
        return error
    return None


def check_settings(settings: Settings) -> None:
    """Raise InvalidArgument or Unimplemented, naming the flag, if the daemon can't run with these settings."""
    for flag, values in (("--label", settings.labels), ("--node-generic-resource", settings.generic_resources)):
        for value in values:
            if "=" not in value or value.startswith("="):
                raise InvalidArgument(f'{flag} "{value}": must be KEY=VALUE')
    for field in _COUNTS:
        if getattr(settings, field) < 0:
            words = field.replace("_", " ")
            raise InvalidArgument(f"--{field.replace('_', '-')}: invalid {words}: {getattr(settings, field)}")
    if settings.log_format not in LOG_FORMATS:
        raise InvalidArgument(f"--log-format: invalid log format: {settings.log_format}: use text or json")
    if settings.swarm_tls_curve not in ("", *TLS_CURVES):
        raise InvalidArgument(f'--swarm-tls-curve "{settings.swarm_tls_curve}": use one of {", ".join(TLS_CURVES)}')
    if settings.metrics_addr:
        metrics_address(settings)
    settings.networks.defaults()
    settings.networks.accepted_mark()
    settings.state_store.check()
    check_buildkit(settings)
    container_defaults(settings)
    collection_policy(settings)
    find_init_program(settings)


def metrics_address(settings: Settings) -> tuple[str, int]:
    """Return the host and port where metrics are served. Raises InvalidArgument."""
    try:
        host, port = split_address(settings.metrics_addr)
        ipaddress.ip_address(host)
    except (InvalidArgument, ValueError):
        raise InvalidArgument(f'--metrics-addr "{settings.metrics_addr}": use IP:PORT, like 127.0.0.1:9323') from None
    return host, port
