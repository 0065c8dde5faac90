"""dockerd's settings for containers that leave something out: their flags, and what they mean."""

from __future__ import annotations

import ipaddress
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path
from posixpath import normpath
from typing import Any, TypeVar

import click
import msgspec

from shoal.core.containers.plugins import LOG_DRIVER, kinds_of
from shoal.daemon.settings.ignored import SWITCH
from shoal.daemon.settings.values import Settings
from shoal.engine.plugins.host_plugins import find_host_plugins
from shoal.engine.plugins.store import read_installed
from shoal.engine.runtime.host import stands_alone
from shoal.engine.runtime.log_options import log_settings, needs_plugin, unknown_driver
from shoal.errors import InvalidArgument
from shoal.language.values import parse_bytes, parse_positive_duration, parse_ulimit
from shoal.lib.user_files import read_user_text
from shoal.model.containers.container import ContainerConfig, ContainerDefaults
from shoal.model.containers.spec import Ulimit

Command = TypeVar("Command", bound=Callable[..., object])

IPC_DEFAULTS = ("private", "shareable")


def container_flags(command: Command) -> Command:
    """Add the flags whose values aren't plain texts to the daemon's command."""
    for option in (
        click.option("--default-stop-timeout", type=int, help="Seconds that containers have to stop [10]."),
        click.option("--seccomp-profile", help="Default seccomp profile: a file, or unconfined [builtin]."),
        click.option("--no-new-privileges", **SWITCH, help="Set no-new-privileges unless a container refuses it."),
        click.option("--cgroup-parent", help="Parent cgroup of containers that name none."),
        click.option("--init", **SWITCH, help="Give containers an init process unless they refuse it."),
        click.option("--init-path", help="Program for these init processes [the first that is found]."),
        click.option(
            "--redirect-docker-paths",
            **SWITCH,
            help="Mount this daemon's socket and directories in the place of Docker's [if the host lacks those].",
        ),
        click.option("--task-log-max-age", help="Keep the logs of removed tasks for this long [336h]."),
        click.option("--task-log-max-size", help="Space for the logs of removed tasks; 0 keeps none [1g]."),
        click.option("--log-driver", help="Log driver of containers that choose none [json-file]."),
        click.option("--log-opt", "log_options", multiple=True, help="Option of that log driver, as KEY=VALUE."),
        click.option(
            "--default-ulimit", "default_ulimits", multiple=True, help="Resource limit of containers: NAME=SOFT[:HARD]."
        ),
    ):
        command = option(command)
    return command


def pop_container_flags(flags: dict[str, object], settings: Settings) -> Mapping[str, object]:
    """Remove these flags, and return the fields that they change. Raises InvalidArgument."""
    options = dict(settings.log_options)
    for text in msgspec.convert(flags.pop("log_options"), tuple[str, ...]):
        name, equals, value = text.partition("=")
        if not name or not equals:
            raise InvalidArgument(f'--log-opt "{text}": use KEY=VALUE')
        options[name] = value
    limits = {limit.name: limit for limit in settings.default_ulimits}
    for text in msgspec.convert(flags.pop("default_ulimits"), tuple[str, ...]):
        try:
            limit = msgspec.convert(parse_ulimit(text), Ulimit)
        except ValueError as error:
            raise InvalidArgument(f"--default-ulimit: {error}") from None
        limits[limit.name] = limit
    return {"log_options": options, "default_ulimits": tuple(limits.values())}


def _parsed(flag: str, parse: Callable[[str], int], text: str) -> int:
    try:
        return parse(text)
    except ValueError as error:
        raise InvalidArgument(f"{flag}: {error}") from None


def container_defaults(settings: Settings) -> ContainerDefaults:
    """Return the settings for containers that leave these out. Raises InvalidArgument."""
    if settings.default_ipc_mode not in IPC_DEFAULTS:
        raise InvalidArgument(
            f'--default-ipc-mode: IPC mode "{settings.default_ipc_mode}" is not supported as default value; '
            'use "shareable" or "private"'
        )
    if settings.default_cgroupns_mode not in ("", "private", "host"):
        raise InvalidArgument(
            f'--default-cgroupns-mode: invalid cgroup namespace mode "{settings.default_cgroupns_mode}"; '
            'use "host" or "private"'
        )
    _check_host_gateways(settings.host_gateway_ips)
    if settings.default_stop_timeout < 0:
        raise InvalidArgument(f"--default-stop-timeout: invalid default stop timeout: {settings.default_stop_timeout}")
    seccomp_mode, seccomp_profile = _default_seccomp(settings.seccomp_profile)
    chosen = ContainerConfig(name="", image="", log_driver=settings.log_driver, log_options=settings.log_options)
    _check_log_driver(chosen, settings.data_root)
    return ContainerDefaults(
        ipc_mode=settings.default_ipc_mode,
        cgroup_namespace=settings.default_cgroupns_mode,
        shm_bytes=_parsed("--default-shm-size", parse_bytes, settings.default_shm_size),
        task_log_max_age_ns=_parsed("--task-log-max-age", parse_positive_duration, settings.task_log_max_age),
        task_log_max_bytes=_parsed("--task-log-max-size", parse_bytes, settings.task_log_max_size),
        init=settings.init,
        host_gateways=settings.host_gateway_ips,
        log_driver=settings.log_driver,
        log_options=settings.log_options,
        ulimits=settings.default_ulimits,
        stop_seconds=float(settings.default_stop_timeout),
        cgroup_parent=normpath(f"/{settings.cgroup_parent.lstrip('/')}") if settings.cgroup_parent else "",
        no_new_privileges=settings.no_new_privileges,
        seccomp_mode=seccomp_mode,
        seccomp_profile=seccomp_profile,
        redirects_docker_paths=settings.redirect_docker_paths,
        api_sockets=tuple(map(str, settings.unix_sockets)),
    )


def _check_host_gateways(addresses: tuple[str, ...]) -> None:
    """Accept one address for each version of IP. Raises InvalidArgument."""
    versions = []
    for text in addresses:
        try:
            versions.append(ipaddress.ip_address(text).version)
        except ValueError:
            raise InvalidArgument(f'--host-gateway-ip: "{text}" is no IP address') from None
    if len(set(versions)) < len(versions):
        raise InvalidArgument("--host-gateway-ip: only one IPv4 and one IPv6 address are allowed")


def _default_seccomp(profile: str) -> tuple[str, str]:
    """Return the mode and the profile of containers that choose none. Raises InvalidArgument."""
    if profile in ("", "builtin"):
        return "", ""
    if profile == "unconfined":
        return profile, ""
    text = read_user_text(profile, f"--seccomp-profile {profile}")
    try:
        msgspec.json.decode(text, type=dict[str, Any])
    except msgspec.DecodeError as error:
        raise InvalidArgument(f"--seccomp-profile {profile}: not a JSON object: {error}") from None
    return "custom", text


def find_init_program(settings: Settings) -> str:
    """Return the path of the chosen program for init processes; empty: none was chosen. Raises InvalidArgument."""
    if not settings.init_path:
        return ""
    found = shutil.which(settings.init_path)
    if found is None:
        raise InvalidArgument(f"--init-path {settings.init_path}: there is no such program")
    if not stands_alone(found):
        raise InvalidArgument(
            f"--init-path {settings.init_path}: use a statically linked program: containers have other libraries"
        )
    return found


def _check_log_driver(chosen: ContainerConfig, data_root: Path) -> None:
    log_settings(chosen, "")
    if needs_plugin(chosen):
        installed = (plugin.name for plugin in read_installed(data_root) if LOG_DRIVER in kinds_of(plugin.config))
        plugins = (*installed, *find_host_plugins())
        if not {chosen.log_driver, f"{chosen.log_driver}:latest"} & set(plugins):
            raise unknown_driver(chosen.log_driver, plugins)
