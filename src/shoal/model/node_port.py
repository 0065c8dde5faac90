"""Requests and replies of the node port, apart from sessions: certificates, raft members, errors.

Bodies are these structs in msgpack; an error has the HTTP status code of its class.
"""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.netstate import PluginLink
from shoal.model.specs import NetworkSpec
from shoal.model.states import Role


class Identity(Struct):
    """A node's identity, from its certificate."""

    node_id: str
    role: Role
    cluster_id: str


class JoinTokens(Struct):
    """The secrets in join tokens, one for each role."""

    worker: str
    manager: str


class ManagerAddress(Struct):
    """The address of a manager's node port; `raft_id` identifies its raft member."""

    node_id: str
    raft_id: int
    address: str


class RefusedCall(Struct):
    """The error of a refused call. `leader_address` (host:port): the manager to ask instead, if not empty."""

    message: str
    leader_address: str = ""


class Acknowledged(Struct):
    """A successful call without a result."""


class RootResponse(Struct):
    """The root CA of the swarm, PEM, to be checked against the join token's digest."""

    root: str


class CertificateCall(Struct):
    """Requests a certificate: for a new node with `token`, otherwise for the node in the caller's certificate.

    `uses_etcd`: as a manager, the new node would read the swarm's state from etcd.
    """

    request: str
    token: str = ""
    availability: str = ""
    uses_etcd: bool = False
    # the id that a new node asks for
    node_id: str = ""


class CertificateResponse(Struct):
    """A signed certificate, and what a node needs to know to join."""

    node_id: str
    cluster_id: str
    role: Role
    certificate: str
    root: str
    node_number: int
    managers: tuple[ManagerAddress, ...]


class AttachCall(Struct):
    """Requests a network attachment for a standalone container. `addresses` (no masks): requested ones, if any.

    `without_ipv6`: the container has turned IPv6 off. Only this node's own networks heed it. `mac_address` and
    `driver_options` are for their plugins.
    """

    network: str
    container_id: str
    name: str
    aliases: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    without_ipv6: bool = False
    mac_address: str = ""
    driver_options: dict[str, str] = {}


class AttachResponse(Struct):
    """The network attachment; `addresses` are in CIDR form.

    `spec`: for a network that each node manages itself and assigns addresses for. `driver`: for a node-local network.
    `plugin`, `mac_address`: what its driver has made, if that is a plugin.
    """

    task_id: str
    network_id: str
    network_name: str
    addresses: tuple[str, ...]
    internal: bool = False
    driver: str = ""
    spec: NetworkSpec | None = None
    plugin: PluginLink | None = None
    mac_address: str = ""


class ReleaseCall(Struct):
    """Releases network attachments that the node no longer needs."""

    task_ids: tuple[str, ...] = ()


class AttachmentsResponse(Struct):
    """The network attachments of the node's containers."""

    task_ids: tuple[str, ...] = ()


class NeededVolumes(Struct):
    """In the answer: the volumes that a prune on the calling node must keep."""

    names: frozenset[str] = frozenset()


class Subnets(Struct):
    """Subnets in CIDR form: those that a node takes for a network of its own or, in the answer, those of the swarm."""

    subnets: tuple[str, ...] = ()


class JoinGroupCall(Struct):
    """A manager's request to join the raft group.

    `address` is that of its node port (unspecified host: as seen). `uses_etcd`: it reads the swarm's state from etcd.
    """

    raft_id: int
    address: str
    uses_etcd: bool = False


class JoinGroupResponse(Struct):
    """The members, including the new one."""

    address: str
    members: tuple[ManagerAddress, ...]


class DataKeyResponse(Struct):
    """The key that encrypts the swarm's state in etcd, others that decrypt, and the key to wrap them with, if any."""

    data_key: bytes
    other_keys: tuple[bytes, ...] = ()
    unlock_key: str = ""


class NewDataKeyCall(Struct):
    """Asks a manager to keep another data key, and whether it `encrypts` from now on; without one, whether it could."""

    data_key: bytes = b""
    encrypts: bool = False


class MemberHello(Struct):
    """Opens a link between raft members: the sender and the address of its node port."""

    raft_id: int
    node_id: str
    address: str
    # as in `OpenSession`
    run_id: str = ""
