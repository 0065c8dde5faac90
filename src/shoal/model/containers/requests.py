"""Request bodies of `POST /containers/create` and `/networks/{id}/connect` in Docker's JSON format, not yet validated.

`core/standalone/request.py` validates and interprets them. Sizes are in bytes.
"""

from __future__ import annotations

from typing import Any

from shoal.model.base import Spec
from shoal.model.containers.spec import HealthConfig, Mount, Ulimit


class PortBinding(Spec):
    """The host address and port of a published port; an empty port means any free one."""

    host_ip: str = ""
    host_port: str = ""


class RestartPolicyRequest(Spec):
    """When to restart a container that has exited."""

    name: str = ""
    maximum_retry_count: int = 0


class LogConfig(Spec):
    """A log driver and its options."""

    type: str = ""
    config: dict[str, str] = {}


class EndpointIPAM(Spec):
    """The addresses that a container requests on a network."""

    ipv4_address: str = ""
    ipv6_address: str = ""
    link_local_ips: tuple[str, ...] = ()


class EndpointSettings(Spec):
    """A container's settings on a network."""

    ipam_config: EndpointIPAM | None = None
    links: tuple[str, ...] = ()
    aliases: tuple[str, ...] = ()
    mac_address: str = ""
    driver_opts: dict[str, str] = {}
    gw_priority: int = 0


class NetworkingConfig(Spec):
    """The networks of a container, by name or id."""

    endpoints_config: dict[str, EndpointSettings] = {}


class DeviceRequest(Spec):
    """A request for a host device."""

    path_on_host: str = ""
    path_in_container: str = ""
    cgroup_permissions: str = ""


class DriverRequest(Spec):
    """A request for devices of a driver, such as GPUs.

    `count` -1 stands for all; `capabilities` are alternatives, each a list of capabilities that belong together.
    """

    driver: str = ""
    count: int = 0
    device_ids: tuple[str, ...] = ()
    capabilities: tuple[tuple[str, ...], ...] = ()
    options: dict[str, str] = {}


class WeightDevice(Spec):
    """The weight of a block device."""

    path: str = ""
    weight: int = 0


class ThrottleDevice(Spec):
    """A limit for a block device, in bytes or operations per second."""

    path: str = ""
    rate: int = 0


class HostConfig(Spec):
    """The host resources and settings of a container. Fields of type `Any` are refused unless they are empty."""

    binds: tuple[str, ...] = ()
    mounts: tuple[Mount, ...] = ()
    tmpfs: dict[str, str] = {}
    network_mode: str = ""
    port_bindings: dict[str, tuple[PortBinding, ...]] = {}
    publish_all_ports: bool = False
    auto_remove: bool = False
    restart_policy: RestartPolicyRequest = RestartPolicyRequest()
    log_config: LogConfig = LogConfig()
    memory: int = 0
    memory_swap: int = 0
    memory_swappiness: int | None = None
    nano_cpus: int = 0
    pids_limit: int | None = None
    shm_size: int = 0
    cap_add: tuple[str, ...] = ()
    cap_drop: tuple[str, ...] = ()
    group_add: tuple[str, ...] = ()
    readonly_rootfs: bool = False
    init: bool | None = None
    sysctls: dict[str, str] = {}
    ulimits: tuple[Ulimit, ...] = ()
    oom_score_adj: int = 0
    security_opt: tuple[str, ...] = ()
    dns: tuple[str, ...] = ()
    dns_options: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    extra_hosts: tuple[str, ...] = ()
    container_id_file: str = ""
    isolation: str = ""
    runtime: str = ""
    userns_mode: str = ""
    ipc_mode: str = ""
    cgroupns_mode: str = ""
    masked_paths: tuple[str, ...] | None = None
    readonly_paths: tuple[str, ...] | None = None
    privileged: bool = False
    pid_mode: str = ""
    uts_mode: str = ""
    cgroup: Any = None
    cgroup_parent: str = ""
    volume_driver: str = ""
    volumes_from: tuple[str, ...] = ()
    links: tuple[str, ...] = ()
    devices: tuple[DeviceRequest, ...] = ()
    device_cgroup_rules: tuple[str, ...] = ()
    device_requests: tuple[DriverRequest, ...] = ()
    storage_opt: Any = None
    annotations: dict[str, str] = {}
    oom_kill_disable: bool | None = None
    memory_reservation: int = 0
    kernel_memory: Any = None
    kernel_memory_tcp: Any = None
    cpu_shares: int = 0
    cpu_period: int = 0
    cpu_quota: int = 0
    cpu_realtime_period: int = 0
    cpu_realtime_runtime: int = 0
    cpuset_cpus: str = ""
    cpuset_mems: str = ""
    cpu_count: Any = None
    cpu_percent: Any = None
    io_maximum_iops: Any = None
    io_maximum_bandwidth: Any = None
    blkio_weight: int = 0
    blkio_weight_device: tuple[WeightDevice, ...] | None = None
    blkio_device_read_bps: tuple[ThrottleDevice, ...] | None = None
    blkio_device_write_bps: tuple[ThrottleDevice, ...] | None = None
    blkio_device_read_iops: tuple[ThrottleDevice, ...] | None = None
    blkio_device_write_iops: tuple[ThrottleDevice, ...] | None = None
    console_size: tuple[int, ...] = ()


class ContainerRequest(Spec):
    """A standalone container; `cmd` and `entrypoint` are a string or a list of strings, None uses the image's."""

    hostname: str = ""
    domainname: str = ""
    user: str = ""
    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    exposed_ports: dict[str, Any] = {}
    tty: bool = False
    open_stdin: bool = False
    stdin_once: bool = False
    env: tuple[str, ...] = ()
    cmd: Any = None
    entrypoint: Any = None
    healthcheck: HealthConfig | None = None
    image: str = ""
    volumes: dict[str, Any] = {}
    working_dir: str = ""
    network_disabled: bool = False
    mac_address: str = ""
    labels: dict[str, str] = {}
    stop_signal: str = ""
    stop_timeout: int | None = None
    host_config: HostConfig = HostConfig()
    networking_config: NetworkingConfig = NetworkingConfig()


class LoginRequest(Spec):
    """Registry credentials to check."""

    username: str = ""
    password: str = ""
    server_address: str = ""
    identity_token: str = ""
    registry_token: str = ""


class ConnectRequest(Spec):
    """A container to connect to a network."""

    container: str = ""
    endpoint_config: EndpointSettings | None = None


class DisconnectRequest(Spec):
    """A container to disconnect from a network."""

    container: str = ""
    force: bool = False
