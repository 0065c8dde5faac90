"""Creates or joins a swarm, up to the point where this node's certificate is on disk."""

from __future__ import annotations

import asyncio

import structlog

from shoal.ca.root import Subject, make_request, sign_request
from shoal.ca.rotation import first_root
from shoal.ca.tokens import JoinToken, digest_of, make_join_token, make_unlock_key, parse_join_token
from shoal.core.bootstrap import DEFAULT_DATA_PATH_PORT, first_actions
from shoal.core.cluster.neighbours import check_beside_docker
from shoal.core.validation.swarm import certificate_expiry_ns
from shoal.daemon.host.layout import Layout, SwarmMembership
from shoal.daemon.host.ports import is_port_busy
from shoal.daemon.host.routes import routed_networks
from shoal.daemon.node_port.routes import CERTIFICATE_PATH
from shoal.daemon.settings.addresses import choose_advertise_address, resolve, split_address
from shoal.daemon.swarm.credentials import Credentials
from shoal.daemon.swarm.open_raft import new_raft_id
from shoal.errors import InvalidArgument, ShoalError, Unavailable
from shoal.lib.addresses import EVERYWHERE, join_address
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.lib.threads import write_in_thread
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.node_port import CertificateCall, CertificateResponse, JoinTokens, ManagerAddress
from shoal.model.requests import JoinRequest
from shoal.model.specs import InitRequest
from shoal.model.states import Role
from shoal.rpc.dialer import Dialer, fetch_root
from shoal.rpc.tls import joining_context

_log = structlog.get_logger(__name__)

DEFAULT_LISTEN_ADDRESS = "0.0.0.0:2377"
ROOT_TRIES = 5
ROOT_RETRY_SECONDS = 2.0


def founder_address(request: InitRequest) -> str:
    """Return the address at which the first node gets the traffic of networks. Raises like `prepare_founding`."""
    if request.data_path_addr:
        return data_path(request.data_path_addr)
    listen_host, listen_port = split_address_field("ListenAddr", request.listen_addr or DEFAULT_LISTEN_ADDRESS)
    return split_address(advertise_address(request.advertise_addr, listen_host, listen_port))[0]


def prepare_founding(
    request: InitRequest, layout: Layout, clock: Clock, ids: Ids
) -> tuple[SwarmMembership, tuple[Action, ...]]:
    """Prepare a new swarm: its root, this node's certificate (stored on disk), and the first objects.

    Raises:
        InvalidArgument: an invalid address, or the user must choose one.
        Conflict: a Docker Swarm has the ports.
    """
    listen_host, listen_port = split_address_field("ListenAddr", request.listen_addr or DEFAULT_LISTEN_ADDRESS)
    data_path_address = data_path(request.data_path_addr) if request.data_path_addr else ""
    advertise = advertise_address(request.advertise_addr, listen_host, listen_port)
    data_port = request.data_path_port or DEFAULT_DATA_PATH_PORT
    check_beside_docker(listen_port, data_port, request.first_vxlan_id, is_port_busy)
    cluster_id, node_id, network_id = ids.new(), request.node_id or ids.new(), ids.new()
    raft_id = new_raft_id(ids)
    root = first_root(request.spec.ca_config, clock.now_ns())
    locks = request.auto_lock_managers or request.spec.encryption_config.auto_lock_managers
    unlock_key = make_unlock_key(ids) if locks else ""
    tokens = JoinTokens(worker=make_join_token(root, ids), manager=make_join_token(root, ids))
    ids_of_first = (cluster_id, node_id, network_id)
    actions = first_actions(request, ids_of_first, root, tokens, raft_id, advertise, unlock_key, routed_networks())
    made = make_request()
    subject = Subject(node_id=node_id, role=Role.MANAGER, cluster_id=cluster_id)
    expiry_ns = certificate_expiry_ns(request.spec)
    certificate = sign_request(root, made.request, subject, clock.now_ns(), expiry_ns)
    Credentials(layout.certificate_files, clock).store(made.key, certificate, root.certificate)
    membership = SwarmMembership(
        node_id=node_id,
        cluster_id=cluster_id,
        raft_id=raft_id,
        advertise_address=advertise,
        listen_address=join_address(listen_host, listen_port),
        data_path_address=data_path_address,
        managers=(ManagerAddress(node_id=node_id, raft_id=raft_id, address=advertise),),
    )
    return membership, actions


class JoinPlan:
    """A validated join request.

    Raises:
        InvalidArgument: an invalid token or address; the message names the field.
    """

    def __init__(self, request: JoinRequest) -> None:
        if not request.remote_addrs:
            raise InvalidArgument("at least 1 RemoteAddr is required to join")
        self.token_text = request.join_token
        self.token: JoinToken = parse_join_token(request.join_token)
        self.availability = request.availability
        self.node_id = request.node_id
        self.listen_host, self.listen_port = split_address_field(
            "ListenAddr", request.listen_addr or DEFAULT_LISTEN_ADDRESS
        )
        hosts = (split_address_field("RemoteAddrs", text) for text in request.remote_addrs)
        self.remotes = tuple(join_address(host, port) for host, port in hosts)
        self.data_path_address = data_path(request.data_path_addr) if request.data_path_addr else ""
        if request.advertise_addr:
            self.advertise = advertise_address(request.advertise_addr, self.listen_host, self.listen_port)
        else:
            # the leader fills in the host it sees
            self.advertise = join_address(self.listen_host, self.listen_port)


async def obtain_certificate(
    plan: JoinPlan, layout: Layout, clock: Clock, uses_etcd: bool, tls_curve: str
) -> SwarmMembership:
    """Obtain a certificate with the join token. It is on disk when this returns, but the membership isn't.

    Args:
        plan: what was requested.
        layout: where the certificate belongs.
        clock: tells how long it is valid.
        uses_etcd: a manager on this node would read the swarm's state from etcd.

    Raises:
        Unavailable: no manager responds.
        InvalidArgument: the token is wrong or belongs to another swarm.
        Conflict: the swarm's managers keep its state elsewhere.
    """
    last: ShoalError = Unavailable("no manager of the swarm responds")
    for attempt in range(ROOT_TRIES):
        for remote in plan.remotes:
            try:
                return await _obtain_from(remote, plan, layout, clock, uses_etcd, tls_curve)
            except Unavailable as error:
                last = error
        if attempt + 1 < ROOT_TRIES:
            await asyncio.sleep(ROOT_RETRY_SECONDS)
    raise last


async def _obtain_from(
    remote: str, plan: JoinPlan, layout: Layout, clock: Clock, uses_etcd: bool, tls_curve: str
) -> SwarmMembership:
    root = await fetch_root(remote, tls_curve)
    found = digest_of(root)
    if found != plan.token.digest:
        raise InvalidArgument(
            f"remote CA does not match fingerprint. Expected: {plan.token.digest}, {remote} has {found}: "
            "the token belongs to another swarm, or is older than the last rotation of its root"
        )
    made = await asyncio.to_thread(make_request)
    dialer = Dialer(joining_context(root, tls_curve))
    try:
        call = CertificateCall(
            request=made.request,
            token=plan.token_text,
            availability=plan.availability,
            uses_etcd=uses_etcd,
            node_id=plan.node_id,
        )
        response = await dialer.call(remote, CERTIFICATE_PATH, call, CertificateResponse)
    finally:
        await dialer.close()
    await write_in_thread(
        Credentials(layout.certificate_files, clock).store, made.key, response.certificate, response.root
    )
    _log.info("joined a swarm", cluster=response.cluster_id, node=response.node_id, role=response.role.value)
    return SwarmMembership(
        node_id=response.node_id,
        cluster_id=response.cluster_id,
        raft_id=0,
        advertise_address=plan.advertise,
        listen_address=join_address(plan.listen_host, plan.listen_port),
        data_path_address=plan.data_path_address,
        node_number=response.node_number,
        managers=response.managers,
        join_address="" if any(manager.address == remote for manager in response.managers) else remote,
    )


def continue_alone(request: InitRequest, old: SwarmMembership) -> SwarmMembership:
    """Return the membership of a manager that continues alone, with new addresses if the request has any.

    Raises:
        InvalidArgument: an invalid address.
    """
    listen_host, listen_port = split_address_field("ListenAddr", old.listen_address)
    if request.listen_addr not in ("", DEFAULT_LISTEN_ADDRESS):
        listen_host, listen_port = split_address_field("ListenAddr", request.listen_addr)
    advertise = old.advertise_address
    if request.advertise_addr:
        advertise = advertise_address(request.advertise_addr, listen_host, listen_port)
    return replace(
        old,
        listen_address=join_address(listen_host, listen_port),
        advertise_address=advertise,
        data_path_address=data_path(request.data_path_addr) if request.data_path_addr else old.data_path_address,
        managers=(ManagerAddress(node_id=old.node_id, raft_id=old.raft_id, address=advertise),),
    )


def split_address_field(field: str, text: str) -> tuple[str, int]:
    """Split an address from a request. Raises InvalidArgument naming the field."""
    try:
        return split_address(text)
    except InvalidArgument as error:
        raise InvalidArgument(f'invalid {field} "{text}": {error.message}') from None


def advertise_address(wanted: str, listen_host: str, listen_port: int) -> str:
    """Return the host and port to advertise: as requested, else the listen address, else this host's only address."""
    if wanted:
        host, port = split_address_field("AdvertiseAddr", wanted)
        if host in EVERYWHERE:
            raise InvalidArgument(
                "advertise address must be a non-zero IP address or network interface (with optional port number)"
            )
        if wanted.strip("[]") == host:
            port = listen_port
        return join_address(resolve(host), port)
    if listen_host not in EVERYWHERE:
        return join_address(resolve(listen_host), listen_port)
    return join_address(choose_advertise_address(), listen_port)


def data_path(wanted: str) -> str:
    """Return the address for traffic between services. Raises InvalidArgument."""
    host, _ = split_address_field("DataPathAddr", wanted)
    if host in EVERYWHERE:
        raise InvalidArgument("data path address must be a non-zero IP address or network interface")
    return resolve(host)
