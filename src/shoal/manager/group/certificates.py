"""The swarm's certificate authority, run by the leader: admits nodes with a join token and renews certificates.

A certificate carries the role that the store assigns to the node, which is how nodes learn of promotion and demotion.
"""

from __future__ import annotations

import hmac
from collections.abc import Collection, Sequence
from itertools import chain

import structlog

from shoal.ca.root import Subject
from shoal.ca.tokens import parse_join_token
from shoal.core.cluster.given_ids import check_expected
from shoal.core.data.backups.recipe_keys import check_worker
from shoal.core.validation.node import parse_availability
from shoal.errors import Forbidden, InvalidArgument, NotLeader, Unavailable
from shoal.lib.ids import Ids
from shoal.manager.group.root_change import Signer
from shoal.manager.lookup import require_cluster
from shoal.model.actions import Action, Create
from shoal.model.node_port import CertificateCall, CertificateResponse, Identity, ManagerAddress
from shoal.model.objects import Cluster, Node
from shoal.model.specs import NodeSpec
from shoal.model.states import Availability, Role
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

NODE_NUMBERS = range(1, 65_536)
WRONG_TOKEN = "A valid join token is necessary to join this cluster"  # noqa: S105


class CertificateAuthority:
    """Signs the certificates of nodes."""

    def __init__(self, store: Store, signer: Signer, ids: Ids) -> None:
        self._store = store
        self._signer = signer
        self._ids = ids
        # Numbers of nodes that are not in the store yet, but may get there. Joins need no lock, and so share a write.
        self._promised_numbers: set[int] = set()

    def root(self) -> str:
        """Return the root certificate (PEM) that join tokens pin; available on every manager."""
        root = require_cluster(self._store.view).root_ca
        if root is None:
            raise Unavailable("the swarm has no certificate authority yet; try again in a moment")
        return root.certificate

    async def admit(self, call: CertificateCall) -> CertificateResponse:
        """Admit a new node by its join token, assigning it an id, a number and a certificate for the token's role.

        Raises:
            InvalidArgument: malformed or wrong token, or a bad certificate request or availability.
            NotLeader: another manager is the leader.
        """
        self._require_leader()
        availability = parse_availability(call.availability or Availability.ACTIVE)
        role = self.role_of(call.token)
        node_id = call.node_id or self._ids.new()
        self._check_given_id(call, self._store.view)
        # sign the certificate before writing anything, so that a bad request creates no node
        certificate = await self._sign(require_cluster(self._store.view), call.request, node_id, role)
        number = _free_number(self._store.view, self._promised_numbers)
        node = Node(
            id=node_id, spec=NodeSpec(role=role, availability=availability), number=number, previous_spec_version=0
        )
        check_worker(self._store.view, node)

        def plan(view: View) -> Sequence[Action]:
            self._check_given_id(call, view)
            return [Create(object=node)]

        self._promised_numbers.add(number)
        # a write that fails here may still be applied, so its number stays promised
        await self._store.update(plan)
        self._promised_numbers.remove(number)
        _log.info("node joined", node=node_id, role=role.value)
        return self._response(certificate, node_id, role)

    def _check_given_id(self, call: CertificateCall, view: View) -> None:
        if call.node_id:
            check_expected(call.node_id, require_cluster(view).spec.labels, view.node(call.node_id) is not None)

    async def renew(self, call: CertificateCall, identity: Identity) -> CertificateResponse:
        """Issue a new certificate to a node that has one, with its current role.

        Raises:
            Forbidden: the node has been removed.
            NotLeader: another manager is the leader.
        """
        self._require_leader()
        node = self._store.view.get(Node, identity.node_id)
        if identity.role == Role.MANAGER and node is not None and node.manager_status is None:
            # it erases its log when it hears that it is no member, so a deposed leader must not say that
            await self._store.barrier()
        return await self.renew_own(call, identity)

    async def renew_own(self, call: CertificateCall, identity: Identity) -> CertificateResponse:
        """Issue a new certificate to this manager itself, from its own store and without a leader.

        If all managers were off until their certificates expired, they can't elect a leader before renewing them.

        Raises:
            Forbidden: the node has been removed.
            Unavailable: the root key is not stored here, and there is no external CA.
        """
        node = self._store.view.get(Node, identity.node_id)
        if node is None:
            raise Forbidden(f"node {identity.node_id} is no longer part of this swarm")
        role = role_to_certify(node)
        certificate = await self._sign(require_cluster(self._store.view), call.request, node.id, role)
        return self._response(certificate, node.id, role)

    def _response(self, certificate: str, node_id: str, role: Role) -> CertificateResponse:
        view = self._store.view
        cluster = require_cluster(view)
        node = view.get(Node, node_id)
        if node is None:
            raise Forbidden(f"node {node_id} is no longer part of this swarm")
        return CertificateResponse(
            node_id=node_id,
            cluster_id=cluster.id,
            role=role,
            certificate=certificate,
            root=self.root(),
            node_number=node.number,
            managers=managers_of(view),
        )

    async def _sign(self, cluster: Cluster, request: str, node_id: str, role: Role) -> str:
        subject = Subject(node_id=node_id, role=role, cluster_id=cluster.id)
        return await self._signer.sign(cluster, request, subject)

    def role_of(self, token: str) -> Role:
        """Return the role that a join token gives. Raises InvalidArgument."""
        parse_join_token(token)
        tokens = require_cluster(self._store.view).join_tokens
        if tokens is not None:
            for role, wanted in ((Role.MANAGER, tokens.manager), (Role.WORKER, tokens.worker)):
                if hmac.compare_digest(token, wanted):
                    return role
        raise InvalidArgument(WRONG_TOKEN)

    def _require_leader(self) -> None:
        if not self._store.consensus.is_leader:
            raise NotLeader("only the leader signs certificates")


def role_to_certify(node: Node) -> Role:
    """Return the role for a node's certificate: a demoted manager keeps its role until it has left the Raft group."""
    return Role.MANAGER if node.spec.role == Role.MANAGER or node.manager_status is not None else Role.WORKER


def managers_of(view: View) -> tuple[ManagerAddress, ...]:
    """Return the addresses of the managers' node ports, sorted by node id."""
    return tuple(
        ManagerAddress(node_id=node.id, raft_id=node.manager_status.raft_id, address=node.manager_status.address)
        for node in sorted(view.managers(), key=lambda node: node.id)
        if node.manager_status is not None
    )


def _free_number(view: View, promised: Collection[int]) -> int:
    count = view.count(Node)
    # unless nodes were removed, one of the numbers after the last one is free
    for number in chain(range(count + 1, count + len(promised) + 2), NODE_NUMBERS):
        if number in NODE_NUMBERS and number not in promised and not view.has_node_number(number):
            return number
    raise InvalidArgument(f"the swarm is full: it already has {count} nodes")
