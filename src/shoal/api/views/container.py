"""Converts containers to Docker's JSON, complete enough for the docker command, docker-py and Portainer."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from shoal.api.views.host_config import (
    ANY_ADDRESS,
    addresses_of,
    host_config_view,
    mount_points,
    network_mode,
    port_bindings,
)
from shoal.api.views.network import shown_mac
from shoal.api.views.shared import as_json as docker_shape
from shoal.api.views.shared import endpoint_id, time_text
from shoal.core.containers.volume import is_anonymous
from shoal.core.networks.kinds import gateways_near
from shoal.core.standalone.network import attachment_of, endpoint_of, endpoint_on, shown_networks
from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.lib.json_types import Json
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.container import (
    HOST_NETWORK,
    Container,
    ContainerConfig,
    ContainerKind,
    ContainerSize,
    ContainerState,
    HealthStatus,
    RunStatus,
)
from shoal.model.containers.standalone import BRIDGE, HOST, NONE
from shoal.model.netstate import JoinedNetwork

NO_HEALTH = "none"
STORAGE_DRIVER = "overlay2"
# of the endpoint on the predefined bridge, repeated where scripts look for them
BRIDGE_FIELDS = (
    "EndpointID", "Gateway", "GlobalIPv6Address", "GlobalIPv6PrefixLen", "IPAddress", "IPPrefixLen", "IPv6Gateway",
    "MacAddress",
)  # fmt: skip


def size_view(size: ContainerSize | None) -> Json:
    """Return the disk usage fields, empty if sizes weren't requested."""
    return {} if size is None else {"SizeRw": size.written_bytes, "SizeRootFs": size.root_bytes}


def container_summary_view(
    container: Container, now_ns: int, data_root: str, size: ContainerSize | None = None
) -> Json:
    """Return a container as `GET /containers/json` lists it."""
    config = container.config
    return {
        "Id": container.id,
        "Names": [f"/{config.name}"],
        "Image": config.image,
        "ImageID": container.image_id,
        "Command": " ".join(container.arguments),
        "Created": container.created_at_ns // SECOND_NS,
        "Ports": ports_view(container),
        **size_view(size),
        "Labels": config.labels,
        "State": state_word(container.state),
        "Status": status_text(container, now_ns),
        "Health": _health_summary(container.state),
        "HostConfig": _host_summary(config),
        "NetworkSettings": {"Networks": networks_view(container)},
        "Mounts": mount_points(config, data_root),
    }


def _health_summary(state: ContainerState) -> Json:
    if state.health is None:
        return {"Status": NO_HEALTH, "FailingStreak": 0}
    return {"Status": state.health.status.value, "FailingStreak": state.health.failing_streak}


def _host_summary(config: ContainerConfig) -> Json:
    annotations = {"Annotations": config.annotations} if config.annotations else {}
    return {"NetworkMode": network_mode(config), **annotations}


def ports_view(container: Container) -> list[Json]:
    """Return published and exposed ports."""
    config = _visible_config(container)
    ports: list[Json] = [
        {
            "IP": address,
            "PrivatePort": port.target_port,
            "PublicPort": port.published_port,
            "Type": port.protocol,
        }
        for port in config.host_ports
        if port.published_port
        for address in addresses_of(port)
    ]
    ports += [
        {"PrivatePort": port.target_port, "Type": port.protocol}
        for port in config.host_ports
        if not port.published_port
    ]
    published = {f"{port.target_port}/{port.protocol}" for port in config.host_ports}
    if is_shown_running(container.state):
        for text in config.exposed_ports:
            number, _, protocol = text.partition("/")
            if text not in published:
                ports.append({"PrivatePort": int(number), "Type": protocol})
    return ports


def _visible_config(container: Container) -> ContainerConfig:
    """Return the config, without the addresses and ports that a standalone container has only while running."""
    config = container.config
    if config.kind is ContainerKind.TASK or is_shown_running(container.state):
        return config
    networks = tuple(replace(joined, addresses=()) for joined in config.networks)
    return replace(config, addresses=(), host_ports=(), networks=networks)


def status_text(container: Container, now_ns: int) -> str:
    """Return the status shown by `docker ps`: `Up 3 minutes`, `Exited (1) 2 hours ago`, `Created`."""
    state = container.state
    if state.status == RunStatus.RUNNING:
        up = f"Up {human_duration(now_ns - state.started_at_ns)}"
        if state.paused:
            return f"{up} (Paused)"
        word = health_word(state)
        return up if word == NO_HEALTH else f"{up} (health: starting)" if word == "starting" else f"{up} ({word})"
    if state.restarting:
        return f"Restarting ({state.exit_code}) {human_duration(now_ns - state.finished_at_ns)} ago"
    if state.status == RunStatus.EXITED:
        return f"Exited ({state.exit_code}) {human_duration(now_ns - state.finished_at_ns)} ago"
    return "Dead" if state.status == RunStatus.DEAD else "Created"


def health_word(state: ContainerState) -> str:
    """Return the health status: `none` without health checks, `unhealthy` if they have stopped."""
    if state.health is None:
        return NO_HEALTH
    is_checked = state.status == RunStatus.RUNNING and not state.paused
    return (state.health.status if is_checked else HealthStatus.UNHEALTHY).value


def state_word(state: ContainerState) -> str:
    """Return Docker's name for a state."""
    if state.restarting:
        return "restarting"
    return "paused" if state.status == RunStatus.RUNNING and state.paused else state.status


def is_shown_running(state: ContainerState) -> bool:
    """Return whether Docker reports a container as running, which includes one that is about to be restarted."""
    return state.status == RunStatus.RUNNING or state.restarting


def human_duration(nanoseconds: int) -> str:
    """Format a duration roughly, in Docker's words."""
    seconds = max(0, nanoseconds // SECOND_NS)
    if seconds < 1:
        return "Less than a second"
    if seconds == 1:
        return "1 second"
    for limit, size, word in (
        (60, 1, "seconds"),
        (120, 0, "About a minute"),
        (3600, 60, "minutes"),
        (5400, 0, "About an hour"),
        (48 * 3600, 3600, "hours"),
        (14 * 86400, 86400, "days"),
        (60 * 86400, 7 * 86400, "weeks"),
        (730 * 86400, 30 * 86400, "months"),
    ):
        if seconds < limit:
            return f"{seconds // size} {word}" if size else word
    return f"{seconds // (365 * 86400)} years"


def container_view(container: Container, data_root: str) -> Json:
    """Return a container as shown by inspect."""
    config, arguments = container.config, container.arguments
    directory = container.run_directory or f"{data_root}/containers/{container.id}"
    return {
        "Id": container.id,
        "Created": time_text(container.created_at_ns),
        "Path": arguments[0] if arguments else "",
        "Args": list(arguments[1:]),
        "State": _state_view(container),
        "Image": container.image_id,
        "ResolvConfPath": f"{directory}/resolv.conf",
        "HostnamePath": f"{directory}/hostname",
        "HostsPath": f"{directory}/hosts",
        "LogPath": container.log_path,
        "Name": f"/{config.name}",
        "RestartCount": container.restart_count,
        "Driver": STORAGE_DRIVER,
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": config.apparmor_profile,
        "ExecIDs": None,
        "HostConfig": host_config_view(config),
        "GraphDriver": {"Name": STORAGE_DRIVER, "Data": None},
        "Mounts": mount_points(config, data_root),
        "Config": _config_view(container),
        "NetworkSettings": _network_settings(container),
    }


def _state_view(container: Container) -> Json:
    state = container.state
    view: Json = {
        "Status": state_word(state),
        "Running": is_shown_running(state),
        "Paused": state.paused,
        "Restarting": state.restarting,
        "OOMKilled": state.oom_killed,
        "Dead": state.status == RunStatus.DEAD,
        "Pid": state.pid if state.status == RunStatus.RUNNING else 0,
        "ExitCode": state.exit_code,
        "Error": state.error,
        "StartedAt": time_text(state.started_at_ns),
        "FinishedAt": time_text(state.finished_at_ns),
    }
    if state.health is not None:
        view["Health"] = {
            "Status": health_word(state),
            "FailingStreak": state.health.failing_streak,
            "Log": [
                {
                    "Start": time_text(result.started_at_ns),
                    "End": time_text(result.ended_at_ns),
                    "ExitCode": result.exit_code,
                    "Output": result.output,
                }
                for result in state.health.log
            ],
        }
    return view


def _config_view(container: Container) -> Json:
    config, standalone = container.config, container.config.standalone
    view: Json = {
        "Hostname": config.hostname if config.kind is ContainerKind.TASK else config.hostname or container.id[:12],
        "Domainname": config.domainname,
        "User": config.user,
        "AttachStdin": standalone.attach_stdin,
        "AttachStdout": standalone.attach_stdout,
        "AttachStderr": standalone.attach_stderr,
        "Tty": config.tty,
        "OpenStdin": config.open_stdin,
        "StdinOnce": standalone.stdin_once,
        "Env": list(config.env) or None,
        "Cmd": list(config.command) if config.command is not None else None,
        "Image": config.image,
        "Volumes": {mount.target: {} for mount in config.mounts if is_anonymous(mount)} or None,
        "WorkingDir": config.working_dir,
        "Entrypoint": list(config.entrypoint) if config.entrypoint else None,
        "OnBuild": None,
        "Labels": config.labels,
    }
    # scripts that create a container again from this need the address that was asked for
    first = standalone.bridge if standalone.network_mode == BRIDGE else endpoint_of(standalone, standalone.network_mode)
    if first is not None and first.link.mac_address:
        view["MacAddress"] = first.link.mac_address
    if standalone.exposed_ports:
        view["ExposedPorts"] = {text: {} for text in standalone.exposed_ports}
    if config.healthcheck is not None:
        view["Healthcheck"] = docker_shape(config.healthcheck)
    if config.stop_signal:
        view["StopSignal"] = config.stop_signal
    if config.stop_timeout_seconds is not None:
        view["StopTimeout"] = int(config.stop_timeout_seconds)
    return view


def networks_view(container: Container) -> Json:
    """Return a container's endpoints by the names of their networks."""
    config, is_up = _visible_config(container), is_shown_running(container.state)
    if config.kind is ContainerKind.STANDALONE:
        return {joined.name: _endpoint(joined, container) for joined in shown_networks(config, is_up)}
    if config.network_namespace == HOST_NETWORK:
        return {HOST: _endpoint(JoinedNetwork(name=HOST, network_id=""), container)}
    if config.networks:
        return {joined.name: _endpoint(joined, container) for joined in config.networks}
    if not config.addresses:
        return {}
    return {BRIDGE: _endpoint(JoinedNetwork(name=BRIDGE, network_id="", addresses=config.addresses[:1]), container)}


def _endpoint(joined: JoinedNetwork, container: Container) -> Json:
    """Return a container's endpoint on a network."""
    config, is_up = container.config, is_shown_running(container.state)
    requested = endpoint_on(config.standalone, joined) if config.kind is ContainerKind.STANDALONE else None
    address, _, prefix = _of_family(joined.addresses, 4).partition("/")
    address6, _, prefix6 = _of_family(joined.addresses, 6).partition("/")
    is_predefined = joined.name in (BRIDGE, HOST, NONE)
    short_id = container.id[:SHORT_ID_LENGTH]
    aliases = list(requested.aliases) if requested is not None else [] if is_predefined else [short_id]
    names = (config.name, *aliases, short_id, config.hostname)
    mac_address = requested.link.mac_address if requested is not None else ""
    addresses: Json = {}
    if requested is not None and (requested.addresses or not _is_of_swarm(joined, config)):
        asked = {"IPv4Address": _of_family(requested.addresses, 4), "IPv6Address": _of_family(requested.addresses, 6)}
        addresses = {key: value for key, value in asked.items() if value}
    elif address and not is_predefined:
        addresses = {"IPv4Address": address}
    if requested is not None and requested.link.link_local_addresses:
        addresses["LinkLocalIPs"] = list(requested.link.link_local_addresses)
    return {
        "IPAMConfig": addresses or None,
        "Links": (list(requested.links) or None) if requested is not None else None,
        "Aliases": aliases or None,
        "MacAddress": mac_address or shown_mac(joined, address),
        "NetworkID": joined.network_id,
        "EndpointID": endpoint_id(joined.network_id, config.name) if is_up else "",
        "Gateway": _gateway(joined, 4),
        "IPAddress": address,
        "IPPrefixLen": int(prefix or 0),
        "IPv6Gateway": _gateway(joined, 6),
        "GlobalIPv6Address": address6,
        "GlobalIPv6PrefixLen": int(prefix6 or 0),
        "DriverOpts": (requested.driver_options or None) if requested is not None else None,
        "GwPriority": requested.priority if requested is not None else 0,
        "DNSNames": None if is_predefined else list(dict.fromkeys(filter(None, names))),
    }


def _of_family(addresses: Iterable[str], version: int) -> str:
    """Return the first address of a version of IP, empty if there is none."""
    return next((each for each in addresses if each and (":" in each) == (version == 6)), "")


def _gateway(joined: JoinedNetwork, version: int) -> str:
    """Return a container's gateway, or the network's first while the container has no address."""
    # parsing takes time, and most networks have one gateway
    near = gateways_near(joined.gateways, joined.addresses) if len(joined.gateways) > 1 else ()
    return _of_family(near, version) or _of_family(joined.gateways, version)


def _is_of_swarm(joined: JoinedNetwork, config: ContainerConfig) -> bool:
    attachment = (
        attachment_of(config.standalone, joined.network_id) if config.kind is ContainerKind.STANDALONE else None
    )
    return attachment is not None and not attachment.is_local


def _network_settings(container: Container) -> Json:
    """Return a container's networks. The fields outside `Networks` describe its endpoint on the predefined bridge."""
    config, is_up = _visible_config(container), is_shown_running(container.state)
    networks = networks_view(container)
    bridge = networks.get(BRIDGE, {})
    started = f"{container.id}/{container.state.started_at_ns}"
    return {
        "Bridge": "",
        "SandboxID": hashlib.sha256(started.encode()).hexdigest() if is_up else "",
        "SandboxKey": (config.network_namespace or "") if is_up else "",
        "Ports": port_bindings(config, ANY_ADDRESS),
        "HairpinMode": False,
        "LinkLocalIPv6Address": "",
        "LinkLocalIPv6PrefixLen": 0,
        "SecondaryIPAddresses": None,
        "SecondaryIPv6Addresses": None,
        **{key: bridge.get(key, 0 if key.endswith("PrefixLen") else "") for key in BRIDGE_FIELDS},
        "Networks": networks,
    }
