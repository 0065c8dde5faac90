"""Protocols the API uses to call the daemon. The daemon implements them; the API starts nothing itself."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from typing import Protocol

from aiohttp import web

from shoal.builder.builder import Builder
from shoal.core.pruning.protected import NodeTasks
from shoal.engine.plugins.node_plugins import NodePlugins
from shoal.engine.protocol import Engine
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.manager.control.requests import Control
from shoal.manager.leader import Leader
from shoal.manager.sessions.remote_containers import RemoteContainers
from shoal.manager.status.majority import MajorityWatch
from shoal.model.base import Struct
from shoal.model.containers.container import LogLine, LogOptions, RemoteManifest
from shoal.model.containers.runtimes import Runtimes
from shoal.model.monitoring import DiskFault
from shoal.model.netstate import Overlay, Peer
from shoal.model.objects import Network, NodeDescription, Task
from shoal.model.requests import AddressesRequest, JoinRequest, RestoreRequest
from shoal.model.routes import RouteTraffic
from shoal.model.specs import InitRequest, NetworkSpec
from shoal.model.states import LocalNodeState
from shoal.model.status.consensus import ConsensusStatus
from shoal.model.status.diagnosis import CheckResult
from shoal.standalone.containers import StandaloneContainers
from shoal.store.store import Store


class HostFacts(Struct):
    """Facts about the machine and the daemon for `docker info` and `docker version`.

    `cgroup_version` is "1" or "2"; `remote_managers` are pairs (node id, address:port); `node_address` is the
    address this node is known by in the swarm, empty outside one.
    """

    daemon_id: str = ""
    hostname: str = ""
    kernel_version: str = ""
    operating_system: str = ""
    os_version: str = ""
    architecture: str = "x86_64"
    cpus: int = 1
    memory_bytes: int = 0
    cgroup_driver: str = "cgroupfs"
    cgroup_version: str = "1"
    data_root: str = ""
    labels: tuple[str, ...] = ()
    generic_resources: tuple[str, ...] = ()
    insecure_registries: tuple[str, ...] = ("127.0.0.0/8",)
    registry_mirrors: tuple[str, ...] = ()
    limits_memory: bool = True
    weighs_disks: bool = True
    limits_swap: bool = True
    security_options: tuple[str, ...] = ("name=seccomp,profile=builtin",)
    storage_driver: str = "overlay2"
    backing_filesystem: str = "<unknown>"
    forwards_ipv4: bool = False
    runtimes: Runtimes = Runtimes()
    # version of the default runtime
    runtime_version: str = ""
    cdi_directories: tuple[str, ...] = ()
    log_driver: str = "json-file"
    open_files: int = 0
    debug: bool = False
    node_address: str = ""
    remote_managers: tuple[tuple[str, str], ...] = ()
    # subnet and gateway through which containers reach other networks
    egress: tuple[str, str] = ("172.17.0.0/16", "172.17.0.1")
    # for networks without a requested subnet, each with the length of its subnets' masks
    address_pools: tuple[tuple[str, int], ...] = ()
    # False: there is no predefined bridge
    has_bridge: bool = True
    warnings: tuple[str, ...] = ()
    # for http:// and https:// URLs, and the exceptions
    proxies: tuple[str, str, str] = ("", "", "")


class ManagerView(Protocol):
    """The manager running on this node."""

    @property
    def store(self) -> Store:
        """The replicated store, for reading."""

    @property
    def control(self) -> Control:
        """The operations that write to the store."""

    @property
    def remote_containers(self) -> RemoteContainers:
        """Access to containers on other nodes."""

    @property
    def majority(self) -> MajorityWatch:
        """Knows since when this manager has had no leader."""

    @property
    def leader(self) -> Leader:
        """What runs only on the leader. Raises NotLeader."""

    @property
    def is_leader(self) -> bool:
        """Whether this manager is the leader."""

    @property
    def has_quorum(self) -> bool:
        """Whether a leader backed by a quorum is known."""

    @property
    def leader_node_id(self) -> str:
        """The leader's node id, empty if unknown."""

    def reachability(self, node_id: str) -> str:
        """Return `reachable`, `unreachable` or `unknown` for another manager."""

    def hears_from(self, node_id: str) -> bool:
        """Return whether this manager, while it has no leader, knows a node to be alive."""

    def consensus_status(self) -> ConsensusStatus:
        """Return this manager's status in the Raft group."""


class LocalNetworks(Protocol):
    """Networks that exist only on this node."""

    def list(self) -> tuple[Network, ...]:
        """Return all networks, sorted by id."""

    def find(self, reference: str) -> Network | None:
        """Return a network by id, name or id prefix, None if there is none."""

    async def create(self, spec: NetworkSpec) -> str:
        """Create a network and return its id.

        Raises:
            NameConflict, InvalidArgument, Forbidden, NotFound, Unimplemented: the spec is rejected.
        """

    async def remove(self, network: Network) -> None:
        """Remove a network. Raises Forbidden if a running container is connected to it."""

    async def prune(self, is_wanted: Callable[[Network], bool]) -> tuple[str, ...]:
        """Remove the unused networks that `is_wanted` selects; return their names."""


class Membership(Protocol):
    """This node's part in a swarm."""

    def local_state(self) -> LocalNodeState:
        """Return this node's state as a member of a swarm."""

    def local_error(self) -> str:
        """Return why this node's swarm membership is impaired, empty if it is not."""

    def has_session(self) -> bool:
        """Whether a manager serves this node at present."""

    async def init_swarm(self, request: InitRequest) -> str:
        """Create a swarm with this node as manager; return the node id. Raises Unavailable if already in a swarm."""

    async def join_swarm(self, request: JoinRequest) -> None:
        """Join a swarm. Raises Unavailable, InvalidArgument, Unimplemented."""

    async def unlock_swarm(self, key: str) -> None:
        """Unlock a locked manager. Raises Conflict (`swarm is not locked`), Unauthenticated, Unimplemented."""

    async def set_addresses(self, request: AddressesRequest) -> None:
        """Use new addresses for this node and for managers. Raises InvalidArgument, Unavailable."""

    async def move_port(self, number: int) -> None:
        """Move this node's manager to another port. Raises InvalidArgument, Conflict, Unavailable."""

    async def wait_for_unlock_key(self) -> None:
        """Wait until the current unlock key unlocks this manager's disk. Raises Unavailable without a leader."""

    async def back_up_swarm(self, passphrase: str) -> AsyncIterator[bytes]:
        """Return this manager's state as an encrypted backup, in chunks. Raises Unavailable, InvalidArgument."""

    async def restore_swarm(self, request: RestoreRequest, content: bytes) -> str:
        """Create a swarm with a single manager from a backup; return the node id. Raises like `init_swarm`."""

    async def leave_swarm(self, force: bool) -> None:
        """Leave the swarm. Raises Unavailable with Docker's messages."""

    async def announce_images(self) -> None:
        """Let the swarm know images that were just created here: the next request may be a service that uses them.

        Returns once the managers know them, or soon if they can't be reached.
        """


class Report(Protocol):
    """What the node says about itself."""

    def describe_node(self) -> NodeDescription:
        """Return this node's description: host name, platform, resources, plugins."""

    def host(self) -> HostFacts:
        """Return current facts about the machine and the daemon."""

    def disk_fault(self) -> tuple[str, DiskFault] | None:
        """Return this node's id in its swarm with the worst fault of its disks, if it has both."""

    async def route_traffic(self) -> list[RouteTraffic]:
        """Return what this node's gateway has counted."""

    async def examine(self) -> tuple[CheckResult, ...]:
        """Check this node and its connections to other nodes, for `shoal doctor`. Takes seconds."""


class ApiContext(Protocol):
    """The daemon as seen by the API."""

    @property
    def clock(self) -> Clock:
        """The clock."""

    @property
    def ids(self) -> Ids:
        """The id generator."""

    @property
    def version(self) -> str:
        """The Docker version this API reports."""

    @property
    def node_id(self) -> str:
        """This node's id, empty outside a swarm."""

    @property
    def engine(self) -> Engine:
        """The container engine of this node."""

    @property
    def plugins(self) -> NodePlugins:
        """The plugins of this node."""

    @property
    def builder(self) -> Builder:
        """Builds images on this node."""

    @property
    def containers(self) -> StandaloneContainers:
        """Lifecycle operations for this node's containers."""

    @property
    def local_networks(self) -> LocalNetworks:
        """Networks that exist only on this node."""

    @property
    def swarm(self) -> Membership:
        """This node's part in a swarm."""

    @property
    def report(self) -> Report:
        """What the node says about itself."""

    def swarm_networks(self) -> tuple[Overlay, ...]:
        """Return the swarm's networks that containers of this node are connected to."""

    def network_peers(self, network_id: str | None) -> tuple[Peer, ...]:
        """Return the nodes with tasks on a network that this node is on. None: all nodes of the routing mesh."""

    def manager(self) -> ManagerView | None:
        """Return the manager on this node; None on a worker or outside a swarm."""

    def node_tasks(self) -> NodeTasks:
        """Return the tasks of this node, including those that have ended."""

    async def needed_images(self) -> Iterable[str]:
        """Return the names of the images that a prune must keep. Raises ShoalError if no manager says."""

    async def needed_volumes(self) -> frozenset[str]:
        """Return the volumes of this node that services will use. Raises ShoalError if no manager says."""

    async def forward(self, request: web.Request) -> web.StreamResponse:
        """Proxy a request to the leader. Raises Unavailable, or NotLeader if this manager has become the leader."""

    async def post_to_leader(self, path: str, body: bytes) -> bool:
        """Send a request of this manager's own; return False if it is the leader itself. Raises Unavailable."""

    async def fetch_from_leader(self, request: web.Request) -> tuple[int, bytes]:
        """Return status and body of the leader's response to a request. Raises like `forward`."""

    def task_logs(self, task: Task, options: LogOptions) -> AsyncIterator[Sequence[LogLine]]:
        """Yield the output of a task on any node, in batches. Raises Unavailable if its node does not answer."""

    async def inspect_remote(self, reference: str, registry_auth: str) -> RemoteManifest:
        """Ask a registry for an image's manifest.

        Raises:
            NotFound, Unauthenticated, Forbidden, ShoalError: the registry's refusal.
        """


CONTEXT: web.AppKey[ApiContext] = web.AppKey("shoal_context")
