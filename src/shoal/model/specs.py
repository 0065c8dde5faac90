"""Specs, as users write them: of services, nodes, the cluster, networks, secrets and configs.

These structs have Docker's JSON format. Durations are in nanoseconds.
"""

from __future__ import annotations

from typing import Any

from shoal.model.base import Spec
from shoal.model.containers.spec import ContainerSpec, Driver


class GenericResource(Spec):
    """A generic resource, either named or counted: exactly one field is set."""

    named_resource_spec: dict[str, str] | None = None
    discrete_resource_spec: dict[str, Any] | None = None


class Limit(Spec):
    """Resource limits of a container; 0 means no limit."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    pids: int = 0


class Resources(Spec):
    """The resources of a node, or those that a task reserves."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    generic_resources: tuple[GenericResource, ...] = ()


class ResourceRequirements(Spec):
    """The limits and reservations of a task. `swap_bytes`: in addition to the memory, -1 means no limit."""

    limits: Limit | None = None
    reservations: Resources | None = None
    swap_bytes: int | None = None
    memory_swappiness: int | None = None


class RestartPolicy(Spec):
    """When to replace an ended task; None means Docker's default (any, 5 s, no limit)."""

    condition: str = ""
    delay: int | None = None
    max_attempts: int | None = None
    window: int | None = None


class SpreadOver(Spec):
    """Spread tasks over the values of a label, such as `node.labels.zone`."""

    spread_descriptor: str = ""


class PlacementPreference(Spec):
    """A placement preference, which the scheduler may ignore."""

    spread: SpreadOver | None = None


class Platform(Spec):
    """An operating system and processor architecture."""

    architecture: str = ""
    os: str = ""


class Placement(Spec):
    """Constraints and preferences for placing tasks; `max_replicas` is per node, 0 means no limit."""

    constraints: tuple[str, ...] = ()
    preferences: tuple[PlacementPreference, ...] = ()
    max_replicas: int = 0
    platforms: tuple[Platform, ...] = ()


class NetworkAttachmentConfig(Spec):
    """A network of a service; `target` is stored as an id."""

    target: str = ""
    aliases: tuple[str, ...] = ()
    driver_opts: dict[str, str] = {}


class TaskSpec(Spec):
    """The template of a service's tasks."""

    plugin_spec: dict[str, Any] | None = None
    container_spec: ContainerSpec | None = None
    network_attachment_spec: dict[str, Any] | None = None
    resources: ResourceRequirements | None = None
    restart_policy: RestartPolicy | None = None
    placement: Placement | None = None
    networks: tuple[NetworkAttachmentConfig, ...] = ()
    log_driver: Driver | None = None
    force_update: int = 0
    runtime: str = ""


class ReplicatedService(Spec):
    """The number of replicas; None means 1."""

    replicas: int | None = None


class GlobalService(Spec):
    """One task on every suitable node."""


class ReplicatedJob(Spec):
    """The total number of completions, and how many tasks run concurrently."""

    max_concurrent: int | None = None
    total_completions: int | None = None


class GlobalJob(Spec):
    """One completed task on every suitable node."""


class ServiceMode(Spec):
    """The mode of a service: exactly one field is set."""

    replicated: ReplicatedService | None = None
    global_: GlobalService | None = None
    replicated_job: ReplicatedJob | None = None
    global_job: GlobalJob | None = None


class UpdateConfig(Spec):
    """Settings of an update or a rollback; `parallelism` 0 updates all tasks at once."""

    parallelism: int = 0
    delay: int = 0
    failure_action: str = ""
    monitor: int = 0
    max_failure_ratio: float = 0.0
    order: str = ""


class PortConfig(Spec):
    """A published port; `published_port` 0 requests a dynamic one (30000 to 32767)."""

    name: str = ""
    protocol: str = ""
    target_port: int = 0
    published_port: int = 0
    publish_mode: str = ""


class EndpointSpec(Spec):
    """How clients reach a service; `mode` is vip or dnsrr."""

    mode: str = ""
    ports: tuple[PortConfig, ...] = ()


class ServiceSpec(Spec):
    """A service as a user describes it."""

    name: str = ""
    labels: dict[str, str] = {}
    task_template: TaskSpec = TaskSpec()
    mode: ServiceMode = ServiceMode()
    update_config: UpdateConfig | None = None
    rollback_config: UpdateConfig | None = None
    networks: tuple[NetworkAttachmentConfig, ...] = ()
    endpoint_spec: EndpointSpec | None = None


class NodeSpec(Spec):
    """A node as its operator describes it; `role` is the desired role."""

    name: str = ""
    labels: dict[str, str] = {}
    role: str = ""
    availability: str = ""


class OrchestrationConfig(Spec):
    """The number of ended tasks to keep for each slot; negative keeps all."""

    task_history_retention_limit: int | None = None


class RaftConfig(Spec):
    """Settings of the log and of elections."""

    snapshot_interval: int = 0
    keep_old_snapshots: int | None = None
    log_entries_for_slow_followers: int = 0
    election_tick: int = 0
    heartbeat_tick: int = 0


class DispatcherConfig(Spec):
    """The heartbeat period of agents, in nanoseconds."""

    heartbeat_period: int = 0


class ExternalCA(Spec):
    """An external CA that signs certificates."""

    protocol: str = ""
    url: str = ""
    options: dict[str, str] = {}
    ca_cert: str = ""


class CAConfig(Spec):
    """Settings of node certificates; the signing certificate and key can't be read back."""

    node_cert_expiry: int = 0
    external_cas: tuple[ExternalCA, ...] = ()
    signing_ca_cert: str = ""
    signing_ca_key: str = ""
    force_rotate: int = 0


class EncryptionConfig(Spec):
    """Whether managers need the unlock key to start."""

    auto_lock_managers: bool = False


class TaskDefaults(Spec):
    """Defaults for tasks."""

    log_driver: Driver | None = None


class ClusterSpec(Spec):
    """The swarm as its operator describes it; `name` is always `default`."""

    name: str = ""
    labels: dict[str, str] = {}
    orchestration: OrchestrationConfig = OrchestrationConfig()
    raft: RaftConfig = RaftConfig()
    dispatcher: DispatcherConfig = DispatcherConfig()
    ca_config: CAConfig = CAConfig()
    task_defaults: TaskDefaults = TaskDefaults()
    encryption_config: EncryptionConfig = EncryptionConfig()


class IPAMPool(Spec):
    """A subnet of a network."""

    subnet: str = ""
    ip_range: str = ""
    gateway: str = ""
    auxiliary_addresses: dict[str, str] = {}


class IPAMOptions(Spec):
    """IP address management of a network."""

    driver: str = ""
    options: dict[str, str] = {}
    config: tuple[IPAMPool, ...] = ()


class NetworkConfigSource(Spec):
    """The network whose node-local configuration is used."""

    network: str = ""


class NetworkSpec(Spec):
    """A network as a user describes it; `enable_ipv4` None means true."""

    name: str = ""
    labels: dict[str, str] = {}
    driver: str = ""
    scope: str = ""
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    enable_ipv4: bool | None = None
    enable_ipv6: bool = False
    ipam: IPAMOptions = IPAMOptions()
    options: dict[str, str] = {}
    config_only: bool = False
    config_from: NetworkConfigSource | None = None


class SecretSpec(Spec):
    """A secret as a user describes it; the API never returns the data."""

    name: str = ""
    labels: dict[str, str] = {}
    data: bytes = b""
    driver: Driver | None = None
    templating: Driver | None = None


class ConfigSpec(Spec):
    """A config as a user describes it."""

    name: str = ""
    labels: dict[str, str] = {}
    data: bytes = b""
    templating: Driver | None = None


class InitRequest(Spec):
    """Body of `POST /swarm/init`."""

    listen_addr: str = ""
    advertise_addr: str = ""
    data_path_addr: str = ""
    data_path_port: int = 0
    default_addr_pool: tuple[str, ...] = ()
    subnet_size: int = 0
    force_new_cluster: bool = False
    auto_lock_managers: bool = False
    availability: str = ""
    spec: ClusterSpec = ClusterSpec()
    # not in Docker's API: the id that the first node is to have
    node_id: str = ""
    # not in Docker's API: the VXLAN id of the routing mesh, from which other networks count
    first_vxlan_id: int = 0
