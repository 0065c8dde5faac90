"""Converts a `POST /containers/create` request to a container configuration.

Every requested setting is either applied or rejected by its field name; nothing is silently dropped. Checks that depend
on the node (images, names in use, limits of the host) are made elsewhere.
"""

from __future__ import annotations

import ipaddress
import posixpath
import re
from typing import Any

from shoal.core.containers.hosts import HOST_GATEWAY
from shoal.core.containers.names import SWARM_LABELS, check_hostname
from shoal.core.containers.validate import check_health, check_process_texts
from shoal.core.networks.endpoint_options import ignored_options, refuse_same_interfaces
from shoal.core.standalone.request_isolation import disk_limits, with_isolation
from shoal.core.standalone.request_limits import more_limits
from shoal.core.standalone.request_mounts import requested_mounts
from shoal.core.standalone.request_network import (
    bridge_request,
    endpoint_requests,
    names_bridge,
    network_mode,
    parse_port_key,
    published_ports,
    requested_links,
)
from shoal.errors import Conflict, InvalidArgument, Unimplemented
from shoal.language.device_names import requested_names
from shoal.model.base import replace
from shoal.model.containers.container import HOST_NETWORK, ContainerConfig, ContainerKind, Device, MoreLimits
from shoal.model.containers.requests import ContainerRequest, DeviceRequest, HostConfig, RestartPolicyRequest
from shoal.model.containers.standalone import BRIDGE, CONTAINER_PREFIX, HOST, RestartName, RestartRule, StandaloneConfig

_SELINUX_LABEL = re.compile(r"label[=:](user|role|type|level|filetype):.+")
# as in Go's strconv.ParseBool
_TRUE, _FALSE = ("1", "t", "true"), ("0", "f", "false")
# as an address in extra hosts: this node's address as seen by the container, known when it starts
# fields that are refused, with the flag of `docker run` and what to do instead
_NOT_BUILT = {
    "cgroup": ("Cgroup", "omit it"),
    "storage_opt": ("--storage-opt", "omit it, or limit what is written with --read-only and --tmpfs DIR:size=SIZE"),
}
# values that describe what every container gets anyway
_AS_ALWAYS = {
    "userns_mode": ("--userns", ("", "host")),
}


def requested_config(request: ContainerRequest, name: str) -> ContainerConfig:
    """Return the configuration of the container to create.

    Args:
        request: the client's request.
        name: name of the container.

    Raises:
        InvalidArgument: an invalid setting; the message names the field.
        Unimplemented: an unsupported setting; the message names the field and an alternative, if there is one.
    """
    host = request.host_config
    _refuse_unbuilt(request)
    _check_plainly(request)
    mode = network_mode(request)
    endpoints, bridge = endpoint_requests(request, mode), bridge_request(request, mode)
    refuse_same_interfaces(each.link for each in (*endpoints, bridge))
    config = ContainerConfig(
        name=name,
        image=request.image,
        entrypoint=command_words(request.entrypoint, "Entrypoint"),
        command=command_words(request.cmd, "Cmd"),
        env=request.env,
        working_dir=posixpath.normpath(request.working_dir) if request.working_dir else "",
        user=request.user,
        hostname=request.hostname,
        domainname=request.domainname,
        labels=request.labels,
        mounts=requested_mounts(host, request.volumes),
        volume_driver=host.volume_driver,
        tty=request.tty,
        open_stdin=request.open_stdin,
        stop_signal=request.stop_signal,
        stop_timeout_seconds=None if request.stop_timeout is None else float(request.stop_timeout),
        healthcheck=request.healthcheck,
        # its own until it starts
        network_namespace=HOST_NETWORK if mode == HOST else None,
        standalone_config=StandaloneConfig(
            restart=restart_rule(host.restart_policy),
            auto_remove=host.auto_remove,
            network_mode=mode,
            endpoints=endpoints,
            bridge=bridge,
            # as in Docker, naming other networks replaces the default one
            on_bridge=False if endpoints and mode == BRIDGE and not names_bridge(request) else None,
            links=requested_links(request, mode),
            ports=() if mode == HOST else published_ports(host.port_bindings),
            publish_all=host.publish_all_ports and mode != HOST,
            exposed_ports=_exposed(request),
            binds=host.binds,
            volumes_from=host.volumes_from,
            pid_mode=host.pid_mode,
            stdin_once=request.stdin_once,
            attach_stdin=request.attach_stdin,
            attach_stdout=request.attach_stdout,
            attach_stderr=request.attach_stderr,
        ),
    )
    return _with_security(with_isolation(_with_host_config(config, host), request), host.security_opt)


def _with_host_config(config: ContainerConfig, host: HostConfig) -> ContainerConfig:
    return replace(
        config,
        groups=host.group_add,
        init=bool(host.init),
        requested_init=host.init,
        read_only=host.readonly_rootfs,
        capability_add=host.cap_add,
        capability_drop=host.cap_drop,
        sysctls=host.sysctls,
        ulimits=host.ulimits,
        oom_score_adj=host.oom_score_adj,
        nano_cpus=host.nano_cpus,
        memory_bytes=host.memory,
        pids_limit=max(host.pids_limit or 0, 0),
        more_limits=more_limits(host, MoreLimits(), host.memory),
        shm_bytes=host.shm_size,
        privileged=host.privileged,
        host_namespaces=_host_namespaces(host),
        devices=tuple(_device(device) for device in host.devices),
        named_devices=_named_devices(host),
        hosts=tuple(_host_line(text) for text in host.extra_hosts),
        dns_nameservers=host.dns,
        dns_search=host.dns_search,
        dns_options=host.dns_options,
        log_driver=host.log_config.type,
        log_options=host.log_config.config,
        runtime=host.runtime,
    )


def _host_namespaces(host: HostConfig) -> tuple[str, ...]:
    """Return the kinds of namespaces that a container shares with the host. Raises InvalidArgument."""
    if host.pid_mode not in ("", HOST) and not host.pid_mode.startswith(CONTAINER_PREFIX):
        raise InvalidArgument(f"invalid PID mode: {host.pid_mode}")
    if host.uts_mode not in ("", HOST):
        raise InvalidArgument(f"invalid UTS mode: {host.uts_mode}")
    modes = (("ipc", host.ipc_mode), ("pid", host.pid_mode), ("uts", host.uts_mode))
    return tuple(kind for kind, mode in modes if mode == HOST)


def _named_devices(host: HostConfig) -> tuple[str, ...]:
    try:
        return requested_names(host.device_requests)
    except ValueError as error:
        raise InvalidArgument(str(error)) from None


def _device(requested: DeviceRequest) -> Device:
    target = requested.path_in_container or requested.path_on_host
    if not requested.path_on_host.startswith("/") or not target.startswith("/"):
        raise InvalidArgument(f"--device {requested.path_on_host}:{target}: both paths must be absolute")
    permissions = requested.cgroup_permissions or "rwm"
    if not set(permissions) <= set("rwm"):
        raise InvalidArgument(
            f"--device {requested.path_on_host}: invalid mode for device: {permissions}; use r, w and m"
        )
    return Device(source=requested.path_on_host, target=target, permissions=permissions)


def updated_config(config: ContainerConfig, host: HostConfig, limits_swap: bool = True) -> ContainerConfig:
    """Return a configuration with new limits and restart policy; zero and empty values change nothing.

    Args:
        config: the container's configuration.
        host: the requested changes.
        limits_swap: whether this node can limit swap.

    Raises:
        Conflict: a change that contradicts other settings of the container.
        InvalidArgument, Unimplemented: an invalid value, or the container belongs to a task.
    """
    standalone = config.standalone
    if config.kind is ContainerKind.TASK:
        raise InvalidArgument(f"container {config.name} belongs to a task: change the limits in its service's spec")
    _refuse_unbuilt(ContainerRequest(host_config=host))
    rule = standalone.restart
    if host.restart_policy.name:
        rule = restart_rule(host.restart_policy)
        if standalone.auto_remove and rule.name != RestartName.NO:
            raise Conflict(
                "Restart policy cannot be updated because AutoRemove is enabled for the container (--restart, --rm)"
            )
    memory_bytes = host.memory or config.memory_bytes
    before = config.more_limits
    if limits_swap and host.memory and config.memory_bytes and not host.memory_swap:
        # as in Docker, the limit of memory and swap together stays what it was
        before = replace(before, memory_swap_bytes=before.memory_swap_bytes or 2 * config.memory_bytes)
        if 0 < before.memory_swap_bytes < host.memory:
            raise Conflict(
                "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same "
                "time"
            )
    if host.pids_limit is not None:
        before = replace(before, lifts_pids_limit=host.pids_limit <= 0)
    if host.cpu_period and config.nano_cpus and not host.cpu_quota:
        raise Conflict(
            "Conflicting options: CPU Period cannot be updated as NanoCPUs has already been set (--cpu-period, --cpus)"
        )
    if host.nano_cpus:
        # alternative spellings of the same setting
        before = replace(before, cpu_period=0, cpu_quota=0)
    return replace(
        config,
        memory_bytes=memory_bytes,
        more_limits=more_limits(host, before, memory_bytes),
        nano_cpus=0 if host.cpu_quota else host.nano_cpus or config.nano_cpus,
        pids_limit=config.pids_limit if host.pids_limit is None else max(host.pids_limit, 0),
        disk_limits=disk_limits(host, config.disk_limits),
        standalone_config=replace(standalone, restart=rule),
    )


def request_warnings(
    request: ContainerRequest, limits_memory: bool = True, limits_swap: bool = True, weighs_disks: bool = True
) -> tuple[str, ...]:
    """Return warnings for the client about a valid container, in Docker's words.

    Args:
        request: the client's request.
        limits_memory: whether this node's kernel can limit memory.
        limits_swap: whether it can limit memory and swap together.
        weighs_disks: whether it has weights for access to disks.
    """
    host = request.host_config
    warnings = [
        text
        for name, endpoint in request.networking_config.endpoints_config.items()
        for text in ignored_options(endpoint.driver_opts, f"network {name}")
    ]
    warnings += [
        f"Containers run without SELinux labels. --security-opt {option} discarded."
        for option in filter(_SELINUX_LABEL.fullmatch, host.security_opt)
    ]
    if host.network_mode == HOST and (host.port_bindings or host.publish_all_ports):
        warnings.append("Published ports are discarded when using host network mode")
    if host.memory and not limits_memory:
        warnings.append(
            "Your kernel does not support memory limit capabilities or the cgroup is not mounted. Limitation discarded."
        )
    if host.memory and host.memory_swap != -1 and limits_memory and not limits_swap:
        warnings.append(
            "Your kernel does not support swap limit capabilities or the cgroup is not mounted. Memory limited without "
            "swap."
        )
    for value, what in ((host.blkio_weight, "weight"), (host.blkio_weight_device, "weight_device")):
        if value and not weighs_disks:
            warnings.append(
                f"Your kernel does not support Block I/O {what} or the cgroup is not mounted. "
                f"{what.capitalize().replace('_', '-')} discarded."
            )
    if host.cpu_percent:
        warnings.append("linux does not support CPU percent. Percent discarded.")
    if host.kernel_memory or host.kernel_memory_tcp:
        warnings.append("Kernels no longer limit kernel memory separately. Kernel memory limit discarded.")
    return tuple(warnings)


def restart_rule(policy: RestartPolicyRequest) -> RestartRule:
    """Return a container's restart policy. Raises InvalidArgument with Docker's message."""
    names = [each.value for each in RestartName]
    if policy.name and policy.name not in names:
        listed = ", ".join(f"'{name}'" for name in ("no", "always", "on-failure"))
        raise InvalidArgument(
            f"invalid restart policy: unknown policy '{policy.name}'; use one of {listed}, or 'unless-stopped'"
        )
    name = RestartName(policy.name or "no")
    if policy.maximum_retry_count and name != RestartName.ON_FAILURE:
        more = " and cannot be negative" if policy.maximum_retry_count < 0 else ""
        raise InvalidArgument(f"invalid restart policy: maximum retry count can only be used with 'on-failure'{more}")
    if policy.maximum_retry_count < 0:
        raise InvalidArgument("invalid restart policy: maximum retry count cannot be negative")
    return RestartRule(name=name, most_retries=policy.maximum_retry_count)


def _refuse_unbuilt(request: ContainerRequest) -> None:
    host = request.host_config
    for field, (flag, remedy) in _NOT_BUILT.items():
        if getattr(host, field):
            raise Unimplemented(f"{flag} is not supported: {remedy}")
    for field, (flag, words) in _AS_ALWAYS.items():
        value = getattr(host, field)
        if value not in words:
            raise Unimplemented(f"{flag} {value} is not supported: use {words[-1]}, or omit it")
    if host.io_maximum_iops or host.io_maximum_bandwidth:
        raise InvalidArgument(
            "Invalid QoS settings: linux does not support Maximum IO Bandwidth or Maximum IO IOps "
            "(--io-maxbandwidth, --io-maxiops)"
        )


def _check_words(host: HostConfig) -> None:
    """Reject invalid keywords in HostConfig, in Docker's words."""
    if host.isolation.lower() not in ("", "default"):
        raise InvalidArgument(f"invalid isolation '{host.isolation}' on linux")
    for server in host.dns:
        if not _is_address(server):
            raise InvalidArgument(f"--dns: IP address is not correctly formatted: {server}")
    if host.shm_size < 0:
        raise InvalidArgument("SHM size can not be less than 0")


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def _check_plainly(request: ContainerRequest) -> None:
    """Make the checks that Docker makes before it looks at the node."""
    host = request.host_config
    _check_words(host)
    check_hostname("--hostname", request.hostname)
    check_hostname("--domainname", request.domainname)
    if not request.image and not request.cmd and not request.entrypoint:
        raise InvalidArgument("no command specified")
    if not request.image:
        raise InvalidArgument("no image specified: set the field Image")
    for entry in request.env:
        if not entry.partition("=")[0]:
            raise InvalidArgument(f"invalid environment variable: {entry}")
    for label in request.labels:
        if label.startswith(SWARM_LABELS):
            raise InvalidArgument(f'--label: "{label}" is reserved for the swarm: use another name')
    if request.working_dir and not request.working_dir.startswith("/"):
        raise InvalidArgument(
            f"the working directory '{request.working_dir}' is invalid, it needs to be an absolute path"
        )
    if host.uts_mode == HOST and request.hostname:
        raise InvalidArgument("conflicting options: hostname and the UTS mode")
    if host.auto_remove and host.restart_policy.name not in ("", RestartName.NO):
        raise InvalidArgument("can't create 'AutoRemove' container with restart policy (--rm, --restart)")
    if request.healthcheck is not None:
        check_health(request.healthcheck, "", "Healthcheck")
    check_process_texts(request.env or (), ())
    if request.stop_timeout is not None and request.stop_timeout < -1:
        raise InvalidArgument("--stop-timeout: use a number of seconds, or -1 to wait forever")


def command_words(value: Any, field: str) -> tuple[str, ...] | None:
    """Read a list of words or a single one. An empty entrypoint removes the image's, like `--entrypoint ""`."""
    if value is None:
        return None
    if isinstance(value, str):
        return (value,)
    if not isinstance(value, list) or not all(isinstance(word, str) for word in value):
        raise InvalidArgument(f"{field}: use a string or a list of strings")
    if field == "Entrypoint":
        return () if value == [""] else tuple(value) or None
    return tuple(value) or None


def _exposed(request: ContainerRequest) -> tuple[str, ...]:
    every = dict.fromkeys((*request.exposed_ports, *request.host_config.port_bindings))
    return tuple(f"{number}/{protocol}" for number, protocol in map(parse_port_key, every))


def _host_line(text: str) -> str:
    """Convert `NAME:ADDRESS` to a line of /etc/hosts."""
    name, colon, address = text.partition(":")
    address = address.removeprefix("[").removesuffix("]")
    if not (name and colon and address):
        raise InvalidArgument(f'bad format for add-host: "{text}": use NAME:ADDRESS')
    if address != HOST_GATEWAY and not _is_address(address):
        raise InvalidArgument(f'invalid IP address in add-host: "{address}"')
    return f"{address} {name}"


def _with_security(config: ContainerConfig, options: tuple[str, ...]) -> ContainerConfig:
    for option in options:
        name, _, value = option.replace(":", "=", 1).partition("=")
        if name == "no-new-privileges" and value.lower() in ("", *_TRUE, *_FALSE):
            config = replace(config, no_new_privileges=value.lower() not in _FALSE)
        elif name == "seccomp" and value in ("unconfined", "builtin"):
            config = replace(config, seccomp_mode="unconfined" if value == "unconfined" else "default")
        elif option.startswith("seccomp=") and value.lstrip().startswith("{"):
            config = replace(config, seccomp_mode="custom", seccomp_profile=option.partition("=")[2])
        elif name == "writable-cgroups" and value.lower() in ("", *_TRUE, *_FALSE):
            config = replace(config, has_writable_cgroups=value.lower() not in _FALSE)
        elif name == "apparmor" and value:
            config = replace(config, apparmor_profile=value)
        elif name == "label" and (value == "disable" or _SELINUX_LABEL.fullmatch(option)):
            # like a Docker Engine without selinux-enabled, which is its default
            continue
        elif name in ("systempaths", "credentialspec"):
            raise Unimplemented(
                f"--security-opt {option} is not supported: use seccomp=unconfined, seccomp=PROFILE or "
                "no-new-privileges"
            )
        else:
            raise InvalidArgument(f'invalid --security-opt 2: "{option}"')
    return config
