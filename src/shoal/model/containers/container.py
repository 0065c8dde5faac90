"""Containers as the engine sees them, both those of tasks and standalone ones: configuration, state, images, logs."""

from __future__ import annotations

from enum import Enum, IntEnum, StrEnum, auto
from typing import Any

from msgspec import field

from shoal.model.base import Struct
from shoal.model.containers.project_files import (
    Filling,
)
from shoal.model.containers.spec import HealthConfig, Mount, Ulimit
from shoal.model.containers.standalone import StandaloneConfig
from shoal.model.netstate import HostPort, JoinedNetwork

# value of `network_namespace`: use the host's namespace
HOST_NETWORK = ""
# address of the DNS server inside a container's network namespace, as in Docker
RESOLVER_ADDRESS = "127.0.0.11"
# as a service's command: the image's entrypoint doesn't run
NO_ENTRYPOINT = ("",)
# of a one-off task: the id of the service that it was made from, and whether it starts only once a client is attached
ONE_OFF_SERVICE_LABEL, ATTACHED_LABEL = "shoal.one-off.service", "shoal.one-off.attached"
SERVICE_NAME_LABEL = "com.docker.swarm.service.name"
TASK_ID_LABEL = "com.docker.swarm.task.id"
DEFAULT_CAPABILITIES = frozenset(
    {
        "CAP_CHOWN",
        "CAP_DAC_OVERRIDE",
        "CAP_FSETID",
        "CAP_FOWNER",
        "CAP_MKNOD",
        "CAP_NET_RAW",
        "CAP_SETGID",
        "CAP_SETUID",
        "CAP_SETFCAP",
        "CAP_SETPCAP",
        "CAP_NET_BIND_SERVICE",
        "CAP_SYS_CHROOT",
        "CAP_KILL",
        "CAP_AUDIT_WRITE",
    }
)
_STANDALONE_DEFAULTS = StandaloneConfig()


class FileInContainer(Struct):
    """A small file to create in a container (secret, config): absolute path, content, owner and permission bits."""

    path: str
    content: bytes
    uid: int = 0
    gid: int = 0
    mode: int = 0o444
    in_memory_only: bool = True
    # the content is a file or folder in the format of language/file_archive.py
    is_archive: bool = False


class Device(Struct):
    """A host device in a container; a directory stands for all devices in it. `permissions`: of r, w and m."""

    source: str
    target: str
    permissions: str = "rwm"


class MoreLimits(Struct):
    """Limits other than those of memory, processors and processes; 0 or empty means no limit.

    `memory_swap_bytes` is memory plus swap (-1: no limit; 0: twice the memory). Times are in microseconds.
    `lifts_pids_limit`: the number of processes was once limited, which clients see.
    """

    memory_swap_bytes: int = 0
    memory_reservation_bytes: int = 0
    memory_swappiness: int | None = None
    cpu_shares: int = 0
    cpu_period: int = 0
    cpu_quota: int = 0
    cpuset_cpus: str = ""
    cpuset_mems: str = ""
    realtime_period: int = 0
    realtime_runtime: int = 0
    lifts_pids_limit: bool = False


class DeviceRate(Struct):
    """A limit for one block device of the host, by path: bytes or operations per second, or a weight."""

    path: str
    rate: int


class DiskLimits(Struct):
    """Limits of access to disks; `weight` is relative to other containers, 0 for the default."""

    weight: int = 0
    weights: tuple[DeviceRate, ...] = ()
    read_bytes: tuple[DeviceRate, ...] = ()
    write_bytes: tuple[DeviceRate, ...] = ()
    read_operations: tuple[DeviceRate, ...] = ()
    write_operations: tuple[DeviceRate, ...] = ()


class ContainerDefaults(Struct):
    """The daemon's settings for containers that leave these out.

    `ipc_mode` is private or shareable, `cgroup_namespace` private, host or empty for what Docker uses on this node.
    `host_gateways`: addresses for which `host-gateway` among a container's extra hosts stands; empty: the bridge's
    gateway. `log_options` also apply to containers that choose the same driver. `stop_seconds`: how long containers
    have to stop. `seccomp_mode` and `seccomp_profile` are as in a container's configuration.
    `redirects_docker_paths`: whether bind mounts of Docker's socket and directories get this daemon's, which listens at
    `api_sockets`; None: only if the host has nothing at such a path.
    """

    ipc_mode: str = "private"
    cgroup_namespace: str = ""
    shm_bytes: int = 0
    init: bool = False
    host_gateways: tuple[str, ...] = ()
    log_driver: str = "json-file"
    log_options: dict[str, str] = {}
    ulimits: tuple[Ulimit, ...] = ()
    stop_seconds: float = 10.0
    # limits for the logs of removed tasks
    task_log_max_age_ns: int = 14 * 86400 * 10**9
    task_log_max_bytes: int = 1 << 30
    cgroup_parent: str = ""
    no_new_privileges: bool = False
    seccomp_mode: str = ""
    seccomp_profile: str = ""
    redirects_docker_paths: bool | None = None
    api_sockets: tuple[str, ...] = ()


class ContainerKind(Enum):
    """Who decides about a container's life: the swarm, or whoever calls the API of this node."""

    TASK = auto()
    STANDALONE = auto()


class ContainerConfig(Struct):
    """The configuration of a container.

    `entrypoint` and `command`: None uses the image's. `network_namespace` is the path of an existing namespace; None
    creates an empty one for the container, HOST_NETWORK uses the host's. Sizes are in bytes, `nano_cpus` in billionths
    of a processor, durations in the unit of their name; 0 means no limit. `hosts` are lines of /etc/hosts (`ADDRESS
    NAME…`).
    """

    name: str
    image: str
    image_id: str = ""
    entrypoint: tuple[str, ...] | None = None
    command: tuple[str, ...] | None = None
    env: tuple[str, ...] = ()
    working_dir: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    hostname: str = ""
    domainname: str = ""
    labels: dict[str, str] = {}
    mounts: tuple[Mount, ...] = ()
    files: tuple[FileInContainer, ...] = ()
    # of a task: when its revision was written, as an index of the swarm's log
    release: int = 0
    tty: bool = False
    open_stdin: bool = False
    init: bool = False
    # as requested; None: the daemon's default applies at each start
    requested_init: bool | None = None
    read_only: bool = False
    stop_signal: str = ""
    stop_timeout_seconds: float | None = None
    # the stop signal goes to what npm, yarn or pnpm has started; see core/containers/programs.py
    signals_programs: bool = False
    capability_add: tuple[str, ...] = ()
    capability_drop: tuple[str, ...] = ()
    seccomp_mode: str = ""
    seccomp_profile: str = ""
    # empty: the engine's default
    apparmor_profile: str = ""
    # None: as the daemon's settings say
    no_new_privileges: bool | None = None
    # grants all capabilities of the daemon and all devices, masks no paths, disables seccomp
    privileged: bool = False
    # whether the parts of /proc and /sys that reveal or change the node are accessible
    unmasked: bool = False
    devices: tuple[Device, ...] = ()
    # CDI names such as nvidia.com/gpu=0; without a vendor (gpu=all), of the first vendor that the node has
    named_devices: tuple[str, ...] = ()
    # namespaces shared with the node: any of ipc, pid and uts
    host_namespaces: tuple[str, ...] = ()
    # of another container; empty: its own
    pid_namespace: str = ""
    sysctls: dict[str, str] = {}
    ulimits: tuple[Ulimit, ...] = ()
    oom_score_adj: int = 0
    # applies while that is 0; None: it follows from the mounts
    default_oom_score: int | None = None
    nano_cpus: int = 0
    memory_bytes: int = 0
    pids_limit: int = 0
    more_limits: MoreLimits = MoreLimits()
    # size of /dev/shm
    shm_bytes: int = 0
    healthcheck: HealthConfig | None = None
    hosts: tuple[str, ...] = ()
    dns_nameservers: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    dns_options: tuple[str, ...] = ()
    # DNS server in its namespace, which forwards to dns_nameservers; empty: the container uses those directly
    resolver_address: str = ""
    log_driver: str = "json-file"
    log_options: dict[str, str] = {}
    network_namespace: str | None = None
    # the container's addresses, for /etc/hosts and inspect
    addresses: tuple[str, ...] = ()
    networks: tuple[JoinedNetwork, ...] = ()
    # ports that the node forwards to it, for inspect only: the engine publishes none
    host_ports: tuple[HostPort, ...] = ()
    # None for a task's container; read it through `kind` and `standalone`
    standalone_config: StandaloneConfig | None = field(default=None, name="plain")
    # parent of the container's cgroup; empty: the daemon's own
    cgroup_parent: str = ""
    # name of the OCI runtime; empty: what the engine chooses, and runc for a container that an earlier Shoal created
    runtime: str = ""
    # private or host; empty: what Docker uses on this node
    cgroup_namespace: str = ""
    # None: writable if privileged
    has_writable_cgroups: bool | None = None
    # rules for the devices cgroup, such as `c 10:200 rwm`
    device_rules: tuple[str, ...] = ()
    # None: the engine's default
    masked_paths: tuple[str, ...] | None = None
    readonly_paths: tuple[str, ...] | None = None
    # for the OCI runtime
    annotations: dict[str, str] = {}
    # initial height and width of the terminal
    console_size: tuple[int, int] | None = None
    # empty, private, shareable or none; `host_namespaces` and `ipc_namespace` stand for other modes
    ipc_mode: str = ""
    # of another container, with the directory of its /dev/shm on the host
    ipc_namespace: str = ""
    shared_memory: str = ""
    allows_oom_kill: bool = True
    disk_limits: DiskLimits = DiskLimits()
    # what it gets to know about linked containers while it runs: lines of /etc/hosts, and variables
    link_hosts: tuple[str, ...] = ()
    link_env: tuple[str, ...] = ()
    # ids of the images that are mounted, by the target of the mount
    mounted_images: dict[str, str] = {}
    fillings: tuple[Filling, ...] = ()
    # creates the volumes that don't exist and name no driver (`--volume-driver`)
    volume_driver: str = ""
    # the plugin of each volume that has one, by the volume's name; decided when the container is created
    volume_plugins: dict[str, str] = {}
    # folders that are created for its bind mounts belong to its user instead of root
    owns_new_folders: bool = False
    # what a task's container exposes, such as 80/tcp: proxies read it from inspect
    task_ports: tuple[str, ...] = ()

    @property
    def exposed_ports(self) -> tuple[str, ...]:
        return self.task_ports or self.standalone.exposed_ports

    @property
    def kind(self) -> ContainerKind:
        return ContainerKind.TASK if self.standalone_config is None else ContainerKind.STANDALONE

    @property
    def standalone(self) -> StandaloneConfig:
        """What only `docker run` can set; for a task's container, the defaults."""
        return self.standalone_config or _STANDALONE_DEFAULTS

    @property
    def may_start_again(self) -> bool:
        """False for the container of a task, and for one that is removed when it exits."""
        return self.kind is ContainerKind.STANDALONE and not self.standalone.auto_remove

    @property
    def closes_stdin_on_detach(self) -> bool:
        return self.awaits_client or self.standalone.stdin_once

    @property
    def awaits_client(self) -> bool:
        return self.kind is ContainerKind.TASK and ATTACHED_LABEL in self.labels


# the end of a task's error if `ExitStatus.was_below_limit`
KILLED_BELOW_LIMIT = "below its own limit: OOM killed"


class ExitStatus(Struct):
    """How a container ended. `code` is None if that is unknown (the keeper died, too); this counts as a failure."""

    code: int | None
    finished_at_ns: int
    oom_killed: bool = False
    # it has a memory limit, but was killed because its node had run out
    was_below_limit: bool = False


class HealthStatus(StrEnum):
    """The result of a container's health checks."""

    STARTING = "starting"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"


class HealthResult(Struct):
    """The result of one health check; the exit code is -1 if it timed out or could not run."""

    started_at_ns: int
    ended_at_ns: int
    exit_code: int
    output: str = ""


class Health(Struct):
    """The health of a container with health checks: the number of consecutive failures, and the latest results."""

    status: HealthStatus = HealthStatus.STARTING
    failing_streak: int = 0
    log: tuple[HealthResult, ...] = ()
    # so far, only an early check has succeeded
    is_provisional: bool = False
    # two early checks in a row have succeeded, a default interval apart
    is_rechecked: bool = False


class RunStatus(StrEnum):
    """Where a container is in its life. DEAD is Docker's word for one whose removal failed."""

    CREATED = "created"
    RUNNING = "running"
    EXITED = "exited"
    DEAD = "dead"


class ContainerState(Struct):
    """The state of a container; a running one may be `paused`.

    `restarting`: it has exited and will be restarted. `health`: None without health checks.
    """

    status: RunStatus
    paused: bool = False
    restarting: bool = False
    pid: int = 0
    exit_code: int = 0
    error: str = ""
    oom_killed: bool = False
    started_at_ns: int = 0
    finished_at_ns: int = 0
    health: Health | None = None


class Container(Struct):
    """A container on this node."""

    id: str
    config: ContainerConfig
    image_id: str
    created_at_ns: int
    state: ContainerState
    restart_count: int = 0
    # the effective values, including the image's defaults
    arguments: tuple[str, ...] = ()
    log_path: str = ""
    # directory of /etc/hosts and similar files, which are rewritten at each start
    run_directory: str = ""


class ContainerSize(Struct):
    """The size of the files that a container has written, of its whole root filesystem, and of its log."""

    written_bytes: int = 0
    root_bytes: int = 0
    log_bytes: int = 0


class ImageParts(Struct):
    """What images occupy on the disk: the size of each part, and by image id the names of its parts."""

    sizes_bytes: dict[str, int] = {}
    of_images: dict[str, frozenset[str]] = {}


class ChangeKind(IntEnum):
    """How a path differs from the image, with Docker's numbers."""

    MODIFIED = 0
    ADDED = 1
    DELETED = 2


class FileChange(Struct):
    """A path in a container that differs from its image."""

    path: str
    kind: ChangeKind


class CommitRequest(Struct):
    """A request to create an image from a container. `settings` override the container's, by Docker's names.

    `changes` are Dockerfile instructions. `pauses`: pause the container meanwhile.
    """

    reference: str = ""
    author: str = ""
    comment: str = ""
    pauses: bool = True
    settings: dict[str, Any] = {}
    changes: tuple[str, ...] = ()


class PathStat(Struct):
    """A path in a container. `mode` is the kernel's; `link_target` is a symbolic link's target inside the container."""

    name: str
    size_bytes: int = 0
    mode: int = 0
    modified_at_ns: int = 0
    link_target: str = ""


class WaitCondition(StrEnum):
    """What to wait for: the end of the current run (ENDED: or of the next one), the next exit, or the removal."""

    ENDED = "ended"
    NOT_RUNNING = "not-running"
    NEXT_EXIT = "next-exit"
    REMOVED = "removed"


class Amendment(Struct):
    """Changes to a container's record; None leaves a field unchanged. The name can't be changed this way."""

    config: ContainerConfig | None = None
    restart_count: int | None = None
    restarting: bool | None = None


class ImageRecord(Struct):
    """An image on this node. `id` is `sha256:…` of its config; digests are `name@sha256:…`; times in nanoseconds."""

    id: str
    tags: tuple[str, ...] = ()
    digests: tuple[str, ...] = ()
    created_at_ns: int = 0
    size_bytes: int = 0
    architecture: str = ""
    os: str = ""
    variant: str = ""
    author: str = ""
    comment: str = ""
    parent: str = ""
    layers: tuple[str, ...] = ()
    entrypoint: tuple[str, ...] | None = None
    command: tuple[str, ...] | None = None
    env: tuple[str, ...] = ()
    working_dir: str = ""
    user: str = ""
    labels: dict[str, str] = {}
    exposed_ports: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    stop_signal: str = ""
    healthcheck: HealthConfig | None = None
    tagged_at_ns: int = 0
    # those of its tags that a stack's build has set
    deployment_tags: tuple[str, ...] = ()
    on_build: tuple[str, ...] = ()


class ImageUser(Struct):
    """A container that uses an image; `image` is the name or id it was created with."""

    container_id: str
    is_running: bool
    image: str = ""


class HistoryStep(Struct):
    """One step of an image's history, with the size of its layer (0 if it has none)."""

    created_at_ns: int = 0
    created_by: str = ""
    comment: str = ""
    size_bytes: int = 0


class ArchivedLine(Struct):
    """A line of a removed task. Without `line`, it says that the node has deleted lines up to `at_ns`.

    `service_name`: only if the service was found by its stack, since it may be gone too.
    """

    service_id: str
    task_id: str = ""
    slot: int = 0
    line: LogLine | None = None
    at_ns: int = 0
    service_name: str = ""


class LogSearch(Struct):
    """Selects the lines that contain a literal text, with so many lines before and after each."""

    text: str
    ignores_case: bool = False
    context_lines: int = 0


class LogOptions(Struct):
    """Selects the lines of a log: `tail` None means all; times are in nanoseconds, 0 means no limit.

    With a `search`, `tail` counts the lines that it selects.
    """

    stdout: bool = True
    stderr: bool = True
    follow: bool = False
    since_ns: int = 0
    until_ns: int = 0
    tail: int | None = None
    search: LogSearch | None = None


class LogLine(Struct):
    """Up to 16 KiB of output; `data` ends with a newline unless `partial`. `stream` is stdout or stderr."""

    stream: str
    at_ns: int
    data: bytes
    partial: bool = False


class RemotePlatform(Struct):
    """A platform for which an image is available."""

    architecture: str = ""
    os: str = ""
    variant: str = ""
    os_version: str = ""


class RemoteManifest(Struct):
    """An image in a registry: its manifest (or list of manifests) and its platforms."""

    digest: str
    media_type: str = ""
    size_bytes: int = 0
    platforms: tuple[RemotePlatform, ...] = ()
    # so this is the swarm's own image of that name
    is_refused_by_registry: bool = False
