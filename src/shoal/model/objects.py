"""The objects in the store: cluster, nodes, services and their revisions, tasks, networks, secrets, configs.

Objects refer to each other by id. A task refers to its revision instead of containing its spec, so 100,000 tasks of a
few services share a few specs. Times are in nanoseconds since the epoch; `Meta.version` is the raft index of the last
write.
"""

from __future__ import annotations

from msgspec import field

from shoal.model.base import Struct, replace
from shoal.model.containers.project_files import FolderVersion
from shoal.model.containers.spec import ImagePin
from shoal.model.containers.swarm_images import EndedTag, SharedImage
from shoal.model.netstate import DEFAULT_FIRST_VNI, WIREGUARD_PORT
from shoal.model.node_port import JoinTokens
from shoal.model.page_checks import BadPage, PageComparison
from shoal.model.rollouts import Rollout, UpdateDefaults
from shoal.model.specs import (
    ClusterSpec,
    ConfigSpec,
    GenericResource,
    NetworkSpec,
    NodeSpec,
    Platform,
    PortConfig,
    Resources,
    SecretSpec,
    ServiceSpec,
)
from shoal.model.stacks.deployed_services import DeployedService, ManualChange, Withdrawn
from shoal.model.states import HostState, Lifetime, NodeState, Promotion, TaskState, UpdateState
from shoal.model.status.waits import Wait


class Meta(Struct):
    """Creation and last write of an object, set by the store when it applies an entry.

    `created_version`, the raft index of the creation, orders objects by age even if the clocks of leaders differ.
    """

    version: int = 0
    created_version: int = 0
    created_at_ns: int = 0
    updated_at_ns: int = 0


class Plugin(Struct):
    """A plugin of an engine, such as ("Volume", "local")."""

    type: str
    name: str


class NodeDescription(Struct):
    """A node's description of itself when it opens a session."""

    hostname: str = ""
    platform: Platform = Platform()
    resources: Resources = Resources()
    engine_version: str = ""
    engine_labels: dict[str, str] = {}
    plugins: tuple[Plugin, ...] = ()
    trust_root: str = ""
    certificate_issuer_subject: bytes = b""
    certificate_issuer_public_key: bytes = b""
    # the address to which other nodes send packets for its tasks; empty: the address seen by the manager
    data_path_address: str = ""
    # if no interface has that address, as behind NAT: those from which the nodes on the same side get its packets
    inner_addresses: tuple[str, ...] = ()
    # public key in base64; empty: the node can't take part in encrypted networks
    wireguard_key: str = ""
    # UDP port for encrypted networks
    wireguard_port: int = WIREGUARD_PORT
    # networks of the host's own addresses and routes, CIDR; empty: none, or unknown to its version
    routed_networks: tuple[str, ...] = ()
    # the images that other nodes can get from this one, newest first
    images: tuple[SharedImage, ...] = ()
    # `REPOSITORY@DIGEST` of those that registries have delivered; None: unknown
    pulled_images: tuple[str, ...] | None = None
    # the latest since the daemon's start
    ended_tags: tuple[EndedTag, ...] = ()
    # the drivers of its volumes of plugins and file servers, by their names; None: unknown
    shared_volumes: dict[str, str] | None = None
    # empty if it has not said
    shoal_version: str = ""
    # the highest that its version knows (see `model/actions.py`); 0: it is one that doesn't say
    feature_level: int = 0
    # whether it could serve routes, and why it doesn't serve all that there are
    has_haproxy: bool = False
    gateway_error: str = ""
    # also from an earlier swarm, or from before a restored state: only a leader empties it, and ends its lease
    has_pool: bool = False


class NodeStatus(Struct):
    """A node's status as seen by the dispatcher."""

    state: NodeState = NodeState.UNKNOWN
    message: str = ""
    address: str = ""
    # Only counts while it is DOWN. It must never change alone: replayed logs must count versions alike.
    host: HostState = HostState.LOST
    # a `NodeCause`, if one fits; `message` has the same in words
    cause: str = ""


class ManagerStatus(Struct):
    """The raft member on a node. The leader isn't stored: raft knows it."""

    raft_id: int
    address: str


class DataHome(Struct):
    """The former shape of a firm `Binding`. Only `core/migrations` reads it."""

    service_name: str
    slot: int
    source: str
    rank: int = field(name="generation")
    former_homes: tuple[str, ...] = ()
    is_restored: bool = False


class Node(Struct, tag="node"):
    """A node of the swarm. `number` (1 to 65,535) is part of its interface names and addresses in the data plane.

    `previous_spec_version` is the node's version when its current spec replaced the one before: clients that saw a
    newer version know the current spec. None: unknown.

    `volumes` names the volumes whose data is on the node; None if it hasn't said. Only `core/migrations` reads
    `data_homes`.
    """

    id: str
    meta: Meta = Meta()
    spec: NodeSpec = NodeSpec()
    description: NodeDescription = NodeDescription()
    status: NodeStatus = NodeStatus()
    manager_status: ManagerStatus | None = None
    number: int = 0
    previous_spec_version: int | None = None
    volumes: tuple[str, ...] | None = None
    data_homes: tuple[DataHome, ...] = ()

    @property
    def has_described_itself(self) -> bool:
        """False between its join and its first session."""
        return bool(self.description.hostname)


class VirtualIP(Struct):
    """A service's address on a network, in CIDR form."""

    network_id: str
    address: str


class Endpoint(Struct):
    """The ports and addresses allocated to a service; an empty `mode` means that nothing is allocated yet."""

    mode: str = ""
    ports: tuple[PortConfig, ...] = ()
    virtual_ips: tuple[VirtualIP, ...] = ()


class UpdateStatus(Struct):
    """Docker's view of a `Rollout`. While it waits for its promotion it is PAUSED, since `completed_at_ns`."""

    state: UpdateState
    started_at_ns: int = 0
    completed_at_ns: int = 0
    message: str = ""
    promotion: Promotion = Promotion.NONE
    # why an update was rolled back automatically; unlike the message, it stays when the rollback ends
    cause: str = ""


class JobStatus(Struct):
    """The current run of a job; `iteration` is the number of earlier runs.

    `ran_elsewhere`: the job was adopted after this run, which has no tasks and counts as completed.
    """

    iteration: int = 0
    last_execution_ns: int = 0
    ran_elsewhere: bool = False


class KeptRun(Struct):
    """The revision of a scheduled service's present run, which may have ended, while a change waits for the next."""

    spec_version: int
    spec: ServiceSpec


class Scaling(Struct):
    """The number of replicas that the swarm has chosen for a service, and why. It is no part of any revision.

    `node_id`: where the last task ran before the service went to sleep. That node has the image.
    """

    replicas: int | bool  # Shoal 0.6 has logged True for 1, which no manager could then read
    reason: str = ""
    node_id: str = ""
    # `reason` without the numbers of replicas
    trigger: str = ""


class Service(Struct, tag="service"):
    """A service. `spec_version` identifies its current revision, `previous_spec_version` the one that last ran
    before it (0: none).
    """

    id: str
    meta: Meta = Meta()
    spec: ServiceSpec = ServiceSpec()
    spec_version: int = 0
    previous_spec_version: int = 0
    endpoint: Endpoint = Endpoint()
    update_status: UpdateStatus | None = None
    # read it through `core/orchestrate/phase.py`, since it may be missing or outdated
    rollout: Rollout | None = None
    # chosen when a deployment writes it; see core/deployments/safe_updates.py
    update_defaults: UpdateDefaults = UpdateDefaults.DOCKER
    job_status: JobStatus | None = None
    # a requested rebalancing of its tasks isn't finished yet
    rebalancing: bool = False
    # for a scheduled job: the last due time that was handled, or when the job was first seen; 0: none yet
    last_due_ns: int = 0
    # set once later specs have come and gone without running: the previous one itself, as its revision may be dropped
    previous_spec: ServiceSpec | None = None
    # the revision that Docker would roll back to, where the previous spec is an earlier one; 0: they agree, or unknown
    passed_over_version: int = 0
    # it was scaled to this while a release was on trial; an automatic rollback doesn't undo that
    scaled_replicas: int | None = None
    # a deployment has changed its secrets or configs: it takes the data with its next update, or at this time; 0: none
    payloads_due_ns: int = 0
    # only counts while the spec has the label for autoscaling
    scaling: Scaling | None = None
    # it was adopted while it still runs elsewhere: its first tasks are prepared, but none is started or replaced
    awaits_start: bool = False
    # what the tags of earlier revisions meant while these ran, by spec version
    images_by_revision: dict[int, tuple[ImagePin, ...]] = {}
    # See core/data/volumes/writers.py. The deployment that last wrote it; ids of services that it seems to be under a
    # new name; and the ids of those with which a later deployment has shown it to share its data on purpose.
    deployment_id: str = ""
    predecessor_ids: tuple[str, ...] = ()
    partner_ids: tuple[str, ...] = ()
    # See core/services/scheduled_runs.py. The nodes are those of a global service's present run; None: any.
    kept_run: KeptRun | None = None
    run_node_ids: tuple[str, ...] | None = None
    # until the next deployment writes it
    withdrawn: Withdrawn | None = None
    manual_change: ManualChange | None = None
    # None until a deployment of Shoal has stored it
    deployed: DeployedService | None = None
    # see core/data/volumes/one_copy.py; None until it has had several replicas
    shares_one_copy: bool | None = None

    @property
    def as_running(self) -> Service:
        """The service that its tasks are measured against: without the changes that wait for its next run."""
        run = self.kept_run
        return self if run is None else replace(self, spec=run.spec, spec_version=run.spec_version, kept_run=None)

    def handles_due_time(self, before: Service) -> bool:
        """Whether its schedule has made this change. A person's change can only reset `last_due_ns`."""
        return self.last_due_ns not in (0, before.last_due_ns)

    @property
    def is_withdrawn(self) -> bool:
        """Whether it has kept the spec of a release from which its stack has gone back."""
        return self.withdrawn is not None and self.withdrawn.is_own_release

    @property
    def ran_elsewhere(self) -> bool:
        """Whether it is a job whose current run was over before it was adopted."""
        return self.job_status is not None and self.job_status.ran_elsewhere


class Revision(Struct, tag="revision"):
    """One version of a service's spec, valid from `spec_version` on. It changes only to gain a kept volume."""

    id: str
    service_id: str
    spec_version: int
    spec: ServiceSpec
    meta: Meta = Meta()
    # empty if the swarm itself has written it, or if that is unknown
    author: str = ""
    # see `LogEntry.author`
    claimed_author: str = ""
    # if it only starts a scheduled run: the metadata of the revision that a person wrote, whose author it keeps
    origin: Meta | None = None


def revision_id(service_id: str, spec_version: int) -> str:
    return f"{service_id}.{spec_version}"


class ContainerStatus(Struct):
    """The container of a task."""

    container_id: str = ""
    pid: int = 0
    exit_code: int = 0


class TaskStatus(Struct):
    """The last observed status of a task.

    `timestamp_ns` is from the observer's clock and only displayed; decisions use `applied_at_ns`, which is from the
    leader's clock.
    """

    state: TaskState = TaskState.NEW
    timestamp_ns: int = 0
    applied_at_ns: int = 0
    message: str = ""
    err: str = ""
    container: ContainerStatus | None = None
    host_ports: tuple[PortConfig, ...] = ()
    # it ended while the daemon of its node was away, as in a power cut
    interrupted: bool = False
    # a setting of the task that has no effect on its node
    warning: str = ""
    # if its service has routes: the port that they use unless a label names one, going by its image
    exposed_port: int = 0
    # its image names no single port, so `exposed_port` follows the port that it opens
    finds_its_port: bool = False
    http_ports: tuple[int, ...] = ()  # while that port is a guess: those that have answered HTTP
    # if it has routes or published ports: the TCP ports that it was seen to listen on; None: its node doesn't say
    listening_ports: tuple[int, ...] | None = None
    # if its spec names a tag that may move: the image that it got
    image: ImagePin | None = None
    # the names of its volumes that the spec doesn't name, such as a VOLUME of its image, by mount point
    anonymous_volumes: dict[str, str] = {}
    unused_volumes: tuple[str, ...] = ()  # the mount points of those to which it has written nothing
    kept_volumes: dict[str, str] = {}  # likewise, those that are no longer anonymous, since they have its data
    served_plugin_volumes: tuple[str, ...] = ()  # those for which its plugins have mounted a file server
    is_provisional: bool = False  # only an early health check has succeeded; an update awaits its confirmation
    # why the check in `shoal.ready` keeps it out of the traffic
    unready_because: str = ""
    # while the check in `shoal.primary` passes: a value that differs from those of its earlier claims
    primary_claim: int = 0
    # the last time that the command in `shoal.backup.external` has printed, and why its last run failed
    saved_until_ns: int = 0
    saving_error: str = ""
    overrules_saved_times: bool = False  # that run has printed the time and failed, so other tasks' times are void
    saving_remarks: tuple[str, ...] | None = None  # of its last good run; None before that
    # what it waits for before it starts; `err` has the same in words
    wait: Wait | None = None
    # ports that it closed soon after its start: no successor waits for them, but their clients are refused
    dropped_ports: tuple[int, ...] = ()
    # if it has failed for being unhealthy: what its health check printed
    health_output: str = ""
    # what it passes on to the next task of its slot; see core/tasks/identity.py
    hostname: str = ""
    lifetime: Lifetime = Lifetime.UNKNOWN
    bad_page: BadPage | None = None  # while it stays STARTING because an old task answers better
    # a `TaskCause`, if one fits; `err` or `message` has the same in words
    cause: str = ""


class NetworkAttachment(Struct):
    """A task's addresses (CIDR) on a network.

    `driver` is overlay, or that of a node-local network (host, bridge, null, macvlan, ...); empty: the routing mesh.
    `internal`: no access to other networks. `encrypted`: only nodes with a key can take part. `spec`: for a network
    that each node manages itself; the node then assigns the addresses.
    """

    network_id: str
    addresses: tuple[str, ...] = ()
    driver: str = ""
    internal: bool = False
    encrypted: bool = False
    spec: NetworkSpec | None = None
    # in the routing mesh: the ports of the task's revision whose numbers the swarm has chosen
    dynamic_ports: tuple[PortConfig, ...] = ()


class AttachedContainer(Struct):
    """The standalone container behind an attachment task: its id, name and aliases on the network."""

    container_id: str
    name: str
    aliases: tuple[str, ...] = ()


class Task(Struct, tag="task"):
    """A task in a slot of a service (`slot` 0 for global services), created from revision `spec_version`."""

    id: str
    service_id: str
    spec_version: int
    meta: Meta = Meta()
    slot: int = 0
    node_id: str = ""
    desired_state: TaskState = TaskState.RUNNING
    status: TaskStatus = TaskStatus()
    attachments: tuple[NetworkAttachment, ...] = ()
    # when the task was first seen running, by the leader's clock; 0: never. Set when the entry is applied
    running_since_ns: int = 0
    # likewise, when it last ceased to fail its readiness check, and to be provisional; 0: never
    recovered_at_ns: int = 0
    confirmed_at_ns: int = 0
    job_iteration: int | None = None
    # the node's generic resources that the scheduler assigned to it: names, or their number
    generic_resources: tuple[GenericResource, ...] = ()
    # only for tasks of the attachment runtime, which run nothing
    container: AttachedContainer | None = None
    # while there is no room beside the task it replaces: that task's node, which pulls the image first, and whether it
    # has
    pull_node_id: str = ""
    pulled: bool = False
    # the task that this one replaces once it runs, when moved to another node
    replaces: str = ""
    # the anonymous volumes of the task that it replaces, if Shoal has only interrupted that one
    inherited_volumes: dict[str, str] = {}
    # for updates that switch all traffic at once: the task gets no traffic before that
    withheld: bool = False
    began_as_spare: bool = False  # see core/orchestrate/spares.py
    # the number of consecutive failures in its slot, and since when no task there has been running (0: first failure)
    failures_before: int = 0
    trying_since_ns: int = 0
    # the nodes on which the last tasks of its slot failed soon after their start, once for each failure
    failed_on: tuple[str, ...] = ()
    # it follows a task that ended or lost its node, so it waits for no other service
    is_restart: bool = False
    # the task on a node that is down for which this one was created; that task is stopped only when this one runs
    stands_in_for: str = ""
    # set in the entry that stops that task: from then on this one has the slot, and its data is the slot's
    has_taken_over: bool = False
    # while it has no node: the one that it waits for, because its data or the task before it is there
    awaited_node_id: str = ""
    # set with its node if that doesn't have the slot's data: says where the data is
    data_notice: str = ""
    # the notice is about data that is known to be gone or elsewhere, and not merely in doubt
    starts_empty: bool = False
    # set with its node: volumes and folders that hold data there, so that it waits rather than create them empty
    expected_data: tuple[str, ...] = ()
    # only on its way to its node: the files that its folders must have, by their paths
    folder_versions: dict[str, FolderVersion] = {}
    # set with its node: for each volume and folder, the kinds of `Damage` with which it waits rather than start
    refused_damage: dict[str, tuple[str, ...]] = {}
    # without a health check, it is STARTING until it listens on these ports, or for so long; None: without a limit
    awaited_ports: tuple[int, ...] = ()
    ports_timeout_ns: int | None = None
    # the ports at which other services reach it, going by its file or, less surely, by its image
    exposed_ports: tuple[int, ...] = ()
    are_ports_of_image: bool = False
    # the ports on which routes have reached the task before it
    former_ports: tuple[int, ...] = ()
    inherits_rival_ports: bool = False  # that port was one of several that answered HTTP
    # The images of its release's other tasks. It uses them if the registry fails or, if it is pinned, in any case.
    known_images: tuple[ImagePin, ...] = ()
    is_pinned: bool = False
    # further lines of its environment
    variables: tuple[str, ...] = ()
    # why it keeps running for its quorum, although an update, a drain or scaling down wants it stopped
    kept_because: str = ""
    # only as sent to its node: it must stop, as soon as no node sends it traffic any more
    is_leaving: bool = False
    # only as sent to its node: how long it may drain according to its service's current spec; None: unknown
    drain_ns: int | None = None
    ends_streams_early: bool = False  # unused, but stored tasks have it
    follows_compose: bool = False  # only as sent to its node: see core/tasks/as_in_compose.py
    keeps_volumes: bool | None = None  # likewise: see core/data/volumes/keeping.py
    job_time_ns: int = 0  # likewise: see core/dispatch/job_time.py
    page_comparisons: tuple[PageComparison, ...] = ()  # likewise: see core/dispatch/page_comparisons.py
    # likewise: what its node enters into its status
    hostname: str = ""
    lifetime: Lifetime = Lifetime.UNKNOWN

    @property
    def has_finished(self) -> bool:
        """Whether it has done its work, although nothing in its spec says that it would end."""
        return self.status.state == TaskState.COMPLETE and self.status.lifetime == Lifetime.MAY_FINISH

    @property
    def is_wanted(self) -> bool:
        """Whether it should run: permanently or, for a job, to completion."""
        return self.desired_state <= TaskState.COMPLETE

    @property
    def is_ready(self) -> bool:
        """Whether it runs, and passes its readiness check if it has one."""
        return self.status.state == TaskState.RUNNING and not self.status.unready_because

    @property
    def ready_since_ns(self) -> int:
        """When it last became ready; 0: never."""
        return max(self.running_since_ns, self.recovered_at_ns, self.confirmed_at_ns)

    @property
    def anonymous_volumes(self) -> dict[str, str]:
        """Their names by mount point: as its node has reported them or, until then, as it will inherit them."""
        return self.status.anonymous_volumes or self.inherited_volumes


class RootCA(Struct):
    """The root CA of the swarm, PEM; without a key, an external CA signs certificates."""

    certificate: str
    key: str


class RootRotation(Struct):
    """The new root CA during a rotation, until all nodes have certificates of it. The old one signs `cross_signed`."""

    root: RootCA
    cross_signed: str
    # as nodes report it once they have a certificate of the new root; empty: unknown
    public_key: bytes = b""


class Cluster(Struct, tag="cluster"):
    """The swarm itself: a single object."""

    id: str
    meta: Meta = Meta()
    spec: ClusterSpec = ClusterSpec()
    root_ca: RootCA | None = None
    root_rotation: RootRotation | None = None
    join_tokens: JoinTokens | None = None
    unlock_key: str = ""
    default_address_pool: tuple[str, ...] = ("10.0.0.0/8",)
    subnet_size: int = 24
    data_path_port: int = 4789
    # the routing mesh has this VXLAN id, and other networks count from it
    first_vni: int = DEFAULT_FIRST_VNI
    # the highest of any entry so far, which every manager must know
    feature_level: int = 1
    # nodes with an older key for encrypted networks create a new one; the time is when that was last requested
    network_key_generation: int = 0
    network_keys_ordered_at_ns: int = 0
    # true from the founding or from a migration on; a label of the swarm overrides it
    stateful_by_default: bool = False


class Network(Struct, tag="network"):
    """A network of the swarm; `vni` 0: it needs none."""

    id: str
    meta: Meta = Meta()
    spec: NetworkSpec = NetworkSpec()
    subnets: tuple[str, ...] = ()
    gateways: tuple[str, ...] = ()
    vni: int = 0


class PayloadVersion(Struct):
    """Earlier data of a secret or config whose data was updated."""

    version: int
    data: bytes


class Secret(Struct, tag="secret"):
    """A secret with its data, which is stored only in the encrypted log.

    `data_version` counts updates of the data; `earlier` has the versions that revisions of services may still use.
    """

    id: str
    meta: Meta = Meta()
    spec: SecretSpec = SecretSpec()
    data_version: int = 0
    earlier: tuple[PayloadVersion, ...] = ()


class Config(Struct, tag="config"):
    """A config; versions as in a secret."""

    id: str
    meta: Meta = Meta()
    spec: ConfigSpec = ConfigSpec()
    data_version: int = 0
    earlier: tuple[PayloadVersion, ...] = ()


class Record(Struct, tag="record"):
    """State of a feature, read and written through `model/records.py`. Its id is `topic/key`."""

    id: str
    topic: str
    data: bytes
    meta: Meta = Meta()


StoreObject = Cluster | Node | Service | Revision | Task | Network | Secret | Config | Record


def node_name(node: Node | None, node_id: str) -> str:
    """Return how messages call a node."""
    return (node.description.hostname if node is not None else "") or node_id
