"""Creates the first objects of a swarm: the cluster, its first node, the ingress network."""

from __future__ import annotations

import ipaddress
from collections.abc import Collection

from shoal.core.allocate.subnets import free_subnet
from shoal.core.cluster.given_ids import check_node_id
from shoal.core.migrations.table import progress_of_new_swarm
from shoal.core.networks.encryption import check_setting, with_encryption
from shoal.core.settings.swarm import SWARM
from shoal.core.validation.swarm import certificate_expiry_ns
from shoal.errors import InvalidArgument
from shoal.model.actions import FEATURE_LEVEL, Action, Create
from shoal.model.base import replace
from shoal.model.netstate import DEFAULT_FIRST_VNI
from shoal.model.node_port import JoinTokens
from shoal.model.objects import Cluster, ManagerStatus, Network, Node, RootCA
from shoal.model.specs import (
    ClusterSpec,
    DispatcherConfig,
    EncryptionConfig,
    InitRequest,
    IPAMOptions,
    IPAMPool,
    NetworkSpec,
    NodeSpec,
    OrchestrationConfig,
    RaftConfig,
)
from shoal.model.states import Availability, Role

DEFAULT_ADDRESS_POOL = "10.0.0.0/8"
DEFAULT_SUBNET_SIZE = 24
DEFAULT_DATA_PATH_PORT = 4789
# leaves more ids than a swarm has subnets
MAX_FIRST_VNI = 16_000_000
LONGEST_SUBNET_SIZE = 29
FIRST_NODE_NUMBER = 1


def with_cluster_defaults(spec: ClusterSpec) -> ClusterSpec:
    """Fill in the defaults of an init request."""
    raft = spec.raft
    return replace(
        spec,
        name=spec.name or "default",
        orchestration=OrchestrationConfig(
            task_history_retention_limit=5
            if spec.orchestration.task_history_retention_limit is None
            else spec.orchestration.task_history_retention_limit
        ),
        raft=RaftConfig(
            snapshot_interval=raft.snapshot_interval or 10_000,
            keep_old_snapshots=raft.keep_old_snapshots or 0,
            log_entries_for_slow_followers=raft.log_entries_for_slow_followers or 500,
            election_tick=raft.election_tick or 10,
            heartbeat_tick=raft.heartbeat_tick or 1,
        ),
        dispatcher=DispatcherConfig(heartbeat_period=spec.dispatcher.heartbeat_period or 5_000_000_000),
        ca_config=replace(spec.ca_config, node_cert_expiry=certificate_expiry_ns(spec)),
    )


def check_init_request(request: InitRequest) -> None:
    """Validate an init request.

    Raises:
        InvalidArgument: an invalid address pool or availability, or a mask length or port out of range.
    """
    for pool in request.default_addr_pool:
        try:
            network = ipaddress.IPv4Network(pool)
        except ValueError:
            raise InvalidArgument(
                f'invalid --default-addr-pool "{pool}": use CIDR notation, such as 10.0.0.0/8'
            ) from None
        size = request.subnet_size or DEFAULT_SUBNET_SIZE
        if size < network.prefixlen:
            raise InvalidArgument(
                f"invalid CIDR: {pool!r}. Subnet size is too small: mask length {size} is shorter than the pool's"
            )
    if request.subnet_size > LONGEST_SUBNET_SIZE:
        raise InvalidArgument(
            f"default-address-pool mask length {request.subnet_size} is invalid: at most {LONGEST_SUBNET_SIZE}"
        )
    if request.data_path_port and not 1024 <= request.data_path_port <= 49151:
        raise InvalidArgument("Datapath port number is not in valid range (1024 - 49151) ")
    if not 0 <= request.first_vxlan_id <= MAX_FIRST_VNI:
        raise InvalidArgument(f"--first-vxlan-id {request.first_vxlan_id}: use a number from 1 to {MAX_FIRST_VNI}")
    if request.availability and request.availability not in set(Availability):
        raise InvalidArgument(f'invalid Availability: "{request.availability}" (--availability)')
    if request.spec.name not in ("", "default"):
        raise InvalidArgument('swarm spec must be named "default"')
    if request.node_id:
        check_node_id(request.node_id)
    SWARM.check(request.spec.labels)


def first_actions(
    request: InitRequest,
    ids: tuple[str, str, str],
    root: RootCA,
    tokens: JoinTokens,
    raft_id: int,
    advertise_address: str,
    unlock_key: str = "",
    routed: Collection[str] = (),
) -> tuple[Action, ...]:
    """Return the first actions of a new swarm.

    Args:
        request: the validated request.
        ids: ids of the cluster, the node and the ingress network.
        root: the certificate authority.
        tokens: the join tokens.
        raft_id: raft id of the first member.
        advertise_address: host and port of the first manager.
        unlock_key: the managers' unlock key, empty without autolock.
        routed: subnets (CIDR) that the first node's host has routes to, avoided by the ingress network.
    """
    cluster_id, node_id, network_id = ids
    pools = request.default_addr_pool or (DEFAULT_ADDRESS_POOL,)
    first_vni = request.first_vxlan_id or DEFAULT_FIRST_VNI
    cluster = Cluster(
        id=cluster_id,
        spec=replace(
            with_cluster_defaults(request.spec), encryption_config=EncryptionConfig(auto_lock_managers=bool(unlock_key))
        ),
        unlock_key=unlock_key,
        root_ca=root,
        join_tokens=tokens,
        feature_level=FEATURE_LEVEL,
        default_address_pool=pools,
        subnet_size=request.subnet_size or DEFAULT_SUBNET_SIZE,
        stateful_by_default=True,
        data_path_port=request.data_path_port or DEFAULT_DATA_PATH_PORT,
        first_vni=first_vni,
    )
    node = Node(
        id=node_id,
        spec=NodeSpec(role=Role.MANAGER, availability=request.availability or Availability.ACTIVE),
        manager_status=ManagerStatus(raft_id=raft_id, address=advertise_address),
        number=FIRST_NODE_NUMBER,
        previous_spec_version=0,
    )
    subnet = ipaddress.IPv4Network(free_subnet((), cluster, routed))
    check_setting(cluster, ())
    ingress = with_encryption(_ingress_network(network_id, subnet, first_vni), cluster)
    return (Create(object=cluster), Create(object=node), Create(object=ingress), progress_of_new_swarm())


def _ingress_network(network_id: str, subnet: ipaddress.IPv4Network, vni: int) -> Network:
    gateway = str(subnet[1])
    return Network(
        id=network_id,
        spec=NetworkSpec(
            name="ingress",
            driver="overlay",
            scope="swarm",
            ingress=True,
            ipam=IPAMOptions(driver="default", config=(IPAMPool(subnet=str(subnet), gateway=gateway),)),
        ),
        subnets=(str(subnet),),
        gateways=(gateway,),
        vni=vni,
    )
