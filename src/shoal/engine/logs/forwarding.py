"""Prepares the keeper's settings for log drivers that forward lines, and checks that their receiver is there."""

from __future__ import annotations

import contextlib
import errno
import re
import socket
from pathlib import Path
from typing import Any

from shoal.engine.keeper.log_collector import LogCollector
from shoal.engine.keeper.log_connection import LogConnection
from shoal.engine.keeper_client import KeeperClient
from shoal.engine.logs.plugin_logs import PluginLogs
from shoal.engine.logs.tags import log_tag
from shoal.engine.runtime.log_options import forwards, log_details, log_settings, needs_plugin
from shoal.engine.runtime.log_receivers import FAILED, TLS_FILES, receiver_settings
from shoal.errors import Conflict, ShoalError
from shoal.lib.threads import in_own_thread
from shoal.lib.units import format_time
from shoal.model.containers.container import Container, ContainerConfig

_FIELD = re.compile(r"[^A-Z0-9_]")


async def check_log_driver(config: ContainerConfig, plugin_logs: PluginLogs) -> None:
    """Check the log driver of a new container, and its options. Raises InvalidArgument."""
    log_settings(config, "")
    if needs_plugin(config):
        await plugin_logs.check(config)
    elif forwards(config):
        receiver_settings(config.log_driver, config.log_options)


async def open_receiver(container: Container, plugin_logs: PluginLogs, keeper: KeeperClient) -> dict[str, Any] | None:
    """Return the keeper's settings for forwarding the output of a run; None for drivers that only write to disk.

    Raises:
        ShoalError: the receiver can't be reached.
        Conflict: the keeper is an earlier version's, and can't send to it.
    """
    config = container.config
    if not forwards(config):
        return None
    settings = await (plugin_logs.open(container) if needs_plugin(config) else in_own_thread(_settings, container))
    needs_streams = settings["kind"] not in ("journald", "syslog") or settings["is_stream"]
    if needs_streams and keeper.is_outdated:
        raise Conflict(keeper.outdated_text(f"log driver {config.log_driver} with these options"))
    return settings


def _settings(container: Container) -> dict[str, Any]:
    """Return the settings of a built-in driver. Blocking: it resolves names and tries a connection."""
    config = container.config
    tag = log_tag(container)
    settings = receiver_settings(config.log_driver, config.log_options)
    settings |= {"tag": tag, "hostname": socket.gethostname(), "fields": _fields(container, tag)}
    if config.log_driver == "splunk" and config.log_options.get("tag") == "":
        settings["tag"] = ""
    for key, option in ({"ca": "splunk-capath"} if config.log_driver == "splunk" else TLS_FILES).items():
        if (path := settings.get("tls", {}).get(key)) and not (path.startswith("/") and Path(path).is_file()):
            raise ShoalError(f"{FAILED}: {option}={path}: give the absolute path of a file on this node")
    try:
        return settings if settings.get("connects_later") else _reached(settings)
    except OSError as error:
        raise ShoalError(f"{FAILED}: {_unreachable(settings, error)}") from None


def _reached(settings: dict[str, Any]) -> dict[str, Any]:
    """Try a connection, and return the settings with which it works. Raises OSError."""
    if settings["kind"] == "splunk":
        with contextlib.closing(LogCollector(settings)) as collector:
            collector.check()
        return settings
    if settings["family"] != "unix" and not settings["is_stream"]:
        host, port = settings["address"]
        # no answer tells whether a datagram arrived, so IPv4 comes first, as in Docker: most receivers listen there
        family, _, _, _, address = min(socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM), key=lambda row: row[0])
        return settings | {"family": "inet6" if family == socket.AF_INET6 else "inet", "address": list(address)}
    try:
        with contextlib.closing(LogConnection(settings)) as connection:
            connection.open()
    except OSError as error:
        # unix:// stands for both kinds of syslog's sockets
        if error.errno != errno.EPROTOTYPE or settings["kind"] != "syslog":
            raise
        return settings | {"is_stream": not settings["is_stream"]}
    return settings


def _unreachable(settings: dict[str, Any], error: OSError) -> str:
    if settings["kind"] == "journald":
        return "journald is not enabled on this host"
    if settings["family"] == "unix":
        place = f"{'unix' if settings['is_stream'] else 'unixgram'} {settings['address']}"
    else:
        place = "{} {}:{}".format("tcp" if settings["is_stream"] else "udp", *settings["address"])
    option = {"fluentd": "fluentd-async=true", "splunk": "splunk-verify-connection=false"}.get(settings["kind"])
    remedy = f"; with the log option {option}, the container starts without it" if option else ""
    return f"dial {place}: {error.strerror or error}{remedy}"


def _fields(container: Container, tag: str) -> dict[str, str]:
    """Return what is sent with every line."""
    config = container.config
    match config.log_driver:
        case "journald":
            return _journal_fields(container, tag)
        case "fluentd":
            return {"container_id": container.id, "container_name": f"/{config.name}", **log_details(config)}
        case "splunk":
            return log_details(config)
        case "gelf":
            return {
                "_container_id": container.id,
                "_container_name": config.name,
                "_image_id": container.image_id,
                "_image_name": config.image,
                "_command": " ".join(container.arguments),
                "_tag": tag,
                "_created": format_time(container.created_at_ns),
                **{f"_{name.removeprefix('_')}": value for name, value in log_details(config).items()},
            }
    return {}


def _journal_fields(container: Container, tag: str) -> dict[str, str]:
    config = container.config
    named = {
        "CONTAINER_ID": container.id[:12],
        "CONTAINER_ID_FULL": container.id,
        "CONTAINER_NAME": config.name,
        "CONTAINER_TAG": tag,
        "IMAGE_NAME": config.image,
        "SYSLOG_IDENTIFIER": tag,
    }
    # journald drops fields that begin with an underscore
    requested = {_FIELD.sub("_", name.upper()).lstrip("_"): value for name, value in log_details(config).items()}
    return {**requested, **named}
