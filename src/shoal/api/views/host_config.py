"""Converts the host side of a container's configuration (HostConfig, Mounts) to Docker's JSON.

What a client sent for a standalone container is returned as it was sent, since clients compare it with what they
would send now. Exceptions are settings for which Docker fills in a default, and those that can change.
"""

from __future__ import annotations

from shoal.api.views.shared import as_json as docker_shape
from shoal.core.containers.volume import is_anonymous
from shoal.core.standalone.links import shown_links
from shoal.engine.runtime.oci import MASKED_PATHS, READONLY_PATHS, SHM_BYTES, hidden_paths
from shoal.language.host_paths import mount_point
from shoal.lib.json_types import Json
from shoal.model.containers.container import HOST_NETWORK, ContainerConfig, ContainerKind
from shoal.model.containers.runtimes import RUNC
from shoal.model.containers.spec import Mount
from shoal.model.containers.standalone import StandaloneConfig
from shoal.model.netstate import HostPort

# returned as in effect now, not as sent
_IN_EFFECT = frozenset(
    {
        "LogConfig", "NetworkMode", "RestartPolicy", "CgroupnsMode", "IpcMode", "PidMode", "Links", "ShmSize",
        "Runtime", "SecurityOpt", "MaskedPaths", "ReadonlyPaths", "PortBindings", "CpuShares", "Memory",
        "CpuRealtimePeriod", "CpuRealtimeRuntime",
        "NanoCpus", "CpuPeriod", "CpuQuota", "CpusetCpus", "CpusetMems", "MemoryReservation", "MemorySwap",
        "MemorySwappiness", "PidsLimit", "BlkioWeight", "CpuPercent",
    }
)  # fmt: skip
ANY_ADDRESS, ANY_ADDRESS6 = "0.0.0.0", "::"  # noqa: S104 - shown, not listened on
# sent only if set
_OPTIONAL = frozenset({"Annotations", "Init", "Mounts", "StorageOpt", "Tmpfs"})
_LABEL_DISABLED = "label=disable"


def host_config_view(config: ContainerConfig) -> Json:
    """Return the HostConfig of a container."""
    standalone = config.standalone
    view = _in_effect(config, standalone)
    names = {name.lower(): name for name in (*view, *_OPTIONAL)}
    for key, value in standalone.host_config.items():
        name = names.get(key.lower())
        is_left_out = value is None or (name in _OPTIONAL and value in ({}, []))
        if name is not None and name not in _IN_EFFECT and not is_left_out:
            view[name] = value
    for name, rates in _disk_rates(config).items():
        # an update may have changed them
        if rates or view[name]:
            view[name] = rates
    if not view["Sysctls"]:
        del view["Sysctls"]
    return view


def _disk_rates(config: ContainerConfig) -> dict[str, list[Json]]:
    limits = config.disk_limits
    rates = {
        "BlkioDeviceReadBps": limits.read_bytes,
        "BlkioDeviceWriteBps": limits.write_bytes,
        "BlkioDeviceReadIOps": limits.read_operations,
        "BlkioDeviceWriteIOps": limits.write_operations,
    }
    return {
        "BlkioWeightDevice": [{"Path": each.path, "Weight": each.rate} for each in limits.weights],
        **{name: [{"Path": each.path, "Rate": each.rate} for each in found] for name, found in rates.items()},
    }


def _in_effect(config: ContainerConfig, standalone: StandaloneConfig) -> Json:
    view: Json = {
        "Binds": list(standalone.binds) or None,
        "ContainerIDFile": "",
        "LogConfig": {"Type": config.log_driver, "Config": config.log_options},
        "NetworkMode": network_mode(config),
        "PortBindings": port_bindings(config, "")
        if config.kind is ContainerKind.TASK
        else _requested_ports(standalone),
        "RestartPolicy": {"Name": standalone.restart.name.value, "MaximumRetryCount": standalone.restart.most_retries},
        "AutoRemove": standalone.auto_remove,
        "VolumeDriver": "",
        "VolumesFrom": list(standalone.volumes_from) or None,
        "ConsoleSize": [0, 0],
        "CapAdd": list(config.capability_add) or None,
        "CapDrop": list(config.capability_drop) or None,
        "CgroupnsMode": config.cgroup_namespace or "host",
        "Dns": list(config.dns_nameservers) or None,
        "DnsOptions": list(config.dns_options) or None,
        "DnsSearch": list(config.dns_search) or None,
        "ExtraHosts": [_extra_host(line) for line in config.hosts] or None,
        "GroupAdd": list(config.groups) or None,
        "IpcMode": _ipc_mode(config, standalone),
        "Cgroup": "",
        "Links": shown_links(config.name, standalone.links) or None,
        "OomScoreAdj": config.oom_score_adj,
        "PidMode": standalone.pid_mode or ("host" if "pid" in config.host_namespaces else ""),
        "Privileged": config.privileged,
        "PublishAllPorts": standalone.publish_all,
        "ReadonlyRootfs": config.read_only,
        "SecurityOpt": _security_options(config, standalone) or None,
        "UTSMode": "host" if "uts" in config.host_namespaces else "",
        "UsernsMode": "",
        "ShmSize": config.shm_bytes or SHM_BYTES,
        "Sysctls": config.sysctls,
        "Runtime": config.runtime or RUNC,
        "Isolation": "default",
        **_limits(config),
        "MaskedPaths": hidden_paths(config, config.masked_paths, MASKED_PATHS) or _nothing(config),
        "ReadonlyPaths": hidden_paths(config, config.readonly_paths, READONLY_PATHS) or _nothing(config),
    }
    if mounts := [docker_shape(mount) for mount in _shown_mounts(config)]:
        view["Mounts"] = mounts
    # without it, the daemon's default applies
    if config.init or config.kind is ContainerKind.TASK:
        view["Init"] = config.init or config.requested_init
    return view


def _nothing(config: ContainerConfig) -> list[str] | None:
    return None if config.privileged else []


def _ipc_mode(config: ContainerConfig, standalone: StandaloneConfig) -> str:
    return standalone.ipc_mode or ("host" if "ipc" in config.host_namespaces else config.ipc_mode or "private")


def _security_options(config: ContainerConfig, standalone: StandaloneConfig) -> list[str]:
    if standalone.host_config:
        sent = next((value or () for key, value in standalone.host_config.items() if key.lower() == "securityopt"), ())
        is_open = config.privileged or not {"ipc", "pid"}.isdisjoint(config.host_namespaces)
        has_label = any(option.startswith("label") for option in sent)
        return [*sent, _LABEL_DISABLED] if is_open and not has_label else list(sent)
    security = [f"seccomp={config.seccomp_mode}"] if config.seccomp_mode == "unconfined" else []
    security += [f"apparmor={config.apparmor_profile}"] if config.apparmor_profile else []
    return [*security, *(["no-new-privileges=true"] if config.no_new_privileges else [])]


def _limits(config: ContainerConfig) -> Json:
    more = config.more_limits
    return {
        "CpuShares": more.cpu_shares,
        "Memory": config.memory_bytes,
        "NanoCpus": config.nano_cpus,
        "CgroupParent": config.cgroup_parent,
        "BlkioWeight": config.disk_limits.weight,
        "BlkioWeightDevice": None,
        "BlkioDeviceReadBps": None,
        "BlkioDeviceWriteBps": None,
        "BlkioDeviceReadIOps": None,
        "BlkioDeviceWriteIOps": None,
        "CpuPeriod": more.cpu_period,
        "CpuQuota": more.cpu_quota,
        "CpuRealtimePeriod": more.realtime_period,
        "CpuRealtimeRuntime": more.realtime_runtime,
        "CpusetCpus": more.cpuset_cpus,
        "CpusetMems": more.cpuset_mems,
        "Devices": [
            {
                "PathOnHost": device.source,
                "PathInContainer": device.target,
                "CgroupPermissions": device.permissions,
            }
            for device in config.devices
        ]
        or None,
        "DeviceCgroupRules": list(config.device_rules) or None,
        "DeviceRequests": None,
        "MemoryReservation": more.memory_reservation_bytes,
        "MemorySwap": more.memory_swap_bytes or config.memory_bytes * 2,
        "MemorySwappiness": more.memory_swappiness,
        "OomKillDisable": not config.allows_oom_kill,
        "CpuCount": 0,
        "CpuPercent": 0,
        "IOMaximumIOps": 0,
        "IOMaximumBandwidth": 0,
        "PidsLimit": config.pids_limit or (0 if more.lifts_pids_limit else None),
        "Ulimits": [{"Name": ulimit.name, "Hard": ulimit.hard, "Soft": ulimit.soft} for ulimit in config.ulimits],
    }


def _extra_host(line: str) -> str:
    address, _, names = line.partition(" ")
    return f"{names.strip()}:{address}"


def mount_points(config: ContainerConfig, data_root: str) -> list[Json]:
    """Return the mounts of a container, without those of `--tmpfs`, which are only in its HostConfig."""
    standalone = config.standalone
    modes = {}
    for bind in standalone.binds:
        _, _, rest = bind.partition(":")
        target, _, mode = rest.partition(":")
        modes[mount_point(target)] = mode
    sent = {key.lower(): value for key, value in standalone.host_config.items()}
    for mount in sent.get("mounts") or ():
        # as in Docker, volumes among the mounts may be shared, as far as SELinux is concerned
        of_mount = {key.lower(): value for key, value in mount.items()}
        if str(of_mount.get("type", "")).lower() == "volume":
            modes.setdefault(mount_point(str(of_mount.get("target", ""))), "z")
    tmpfs = sent.get("tmpfs") or {}
    return [_mount_point(mount, config, data_root, modes) for mount in config.mounts if mount.target not in tmpfs]


def _mount_point(mount: Mount, config: ContainerConfig, data_root: str, modes: dict[str, str]) -> Json:
    view: Json = {"Type": mount.type}
    source = mount.source
    if mount.type == "volume" and source:
        view["Name"] = source
        source = "" if source in config.volume_plugins else f"{data_root}/volumes/{source}/_data"
    elif mount.type == "image":
        view["Name"] = source
        source = config.mounted_images.get(mount.target, "")
    view |= {"Source": source, "Destination": mount_point(mount.target)}
    if mount.type == "volume":
        view["Driver"] = config.volume_plugins.get(mount.source, "local")
    propagation = mount.bind_options.propagation if mount.bind_options is not None else ""
    default_mode = "z" if mount.type == "volume" and not is_anonymous(mount) else ""
    return view | {
        "Mode": modes.get(mount_point(mount.target)) or default_mode,
        "RW": not mount.read_only and mount.type != "image",
        "Propagation": (propagation or "rprivate") if mount.type in ("bind", "image") else "",
    }


def addresses_of(port: HostPort) -> tuple[str, ...]:
    """Return the node's addresses on which a port is published."""
    if port.host_address:
        return (port.host_address,)
    return {4: (ANY_ADDRESS,), 6: (ANY_ADDRESS6,)}.get(port.ip_version, (ANY_ADDRESS, ANY_ADDRESS6))


def port_bindings(config: ContainerConfig, address: str) -> Json:
    """Return the published ports; `address` stands for every IPv4 address. If it is given, include exposed ports."""
    bindings: Json = {}
    for port in config.host_ports:
        for host_address in addresses_of(port) if address else (port.host_address,):
            binding = {"HostIp": host_address, "HostPort": str(port.published_port or "")}
            bindings.setdefault(f"{port.target_port}/{port.protocol}", []).append(binding)
    if address:
        for text in config.exposed_ports:
            bindings.setdefault(text, None)
    return bindings


def _requested_ports(standalone: StandaloneConfig) -> Json:
    sent = next((value or {} for key, value in standalone.host_config.items() if key.lower() == "portbindings"), None)
    if sent is not None:
        # like Docker, show an empty list as one binding to any port
        return {
            port if "/" in port else f"{port}/tcp": bindings or [{"HostIp": "", "HostPort": ""}]
            for port, bindings in sent.items()
        }
    bindings: Json = {}
    for port in standalone.ports:
        text = f"{port.published_port}-{port.last_port}" if port.last_port else str(port.published_port or "")
        binding = {"HostIp": port.host_ip or port.host_address, "HostPort": text}
        bindings.setdefault(f"{port.target_port}/{port.protocol}", []).append(binding)
    return bindings


def _shown_mounts(config: ContainerConfig) -> tuple[Mount, ...]:
    """Return the mounts that appear neither among the binds nor among the volumes."""
    if config.kind is ContainerKind.TASK:
        return config.mounts
    if config.standalone.host_config:
        return ()
    written = {part for bind in config.standalone.binds for part in bind.split(":")}
    return tuple(mount for mount in config.mounts if mount.target not in written and not is_anonymous(mount))


def network_mode(config: ContainerConfig) -> str:
    """Return the network mode of a container."""
    if config.kind is ContainerKind.STANDALONE:
        return config.standalone.network_mode
    if config.network_namespace == HOST_NETWORK:
        return "host"
    return "bridge" if config.addresses else "none"
