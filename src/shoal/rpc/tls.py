"""TLS between nodes: contexts for both sides, and the identity of the peer.

Connections use mutual TLS 1.3. The server requests a certificate but accepts nodes that have none yet; they may only
fetch the root CA and request a certificate. To a client, a refused certificate looks like a plain disconnect, so the
client checks its own certificate and the peer's root to explain the problem.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

from shoal.lib.host_trust import verifying_context
from shoal.model.node_port import Identity
from shoal.model.states import Role

# a DNS name in the certificates of all managers, and only those: clients verify it as the server's name
MANAGER_NAME = "swarm-manager"
# creates the TLS context for an external CA that is verified by the given roots (PEM)
ExternalContext = Callable[[str], ssl.SSLContext]
# X509_V_FLAG_NO_CHECK_TIME of OpenSSL: the node port itself checks whether a certificate has expired
_NO_CHECK_TIME = 0x200000
ROLES = {"swarm-manager": Role.MANAGER, "swarm-worker": Role.WORKER}


@dataclass(frozen=True, slots=True)
class CertificateFiles:
    """The files with a node's trusted roots, its certificate and its key (PEM)."""

    roots: Path
    certificate: Path
    key: Path


def server_context(files: CertificateFiles, password: str | None = None) -> ssl.SSLContext:
    """Return the server's context for the node port.

    It accepts nodes whose certificate has expired: after a long downtime they must be able to request a new one. Use
    `has_expired` to detect them.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.load_cert_chain(files.certificate, files.key, password)
    context.load_verify_locations(files.roots)
    context.verify_mode = ssl.CERT_OPTIONAL
    context.verify_flags = ssl.VerifyFlags(context.verify_flags | _NO_CHECK_TIME)
    # Nodes never resume a TLS session. Tickets for that would take a tenth of the time of accepting a connection.
    context.num_tickets = 0
    return context


def client_context(files: CertificateFiles, password: str | None = None, curve: str = "") -> ssl.SSLContext:
    """Return the context for connections to other nodes. Without a `curve`, the host's OpenSSL chooses."""
    context = _verifying(files.roots.read_text(), curve)
    context.load_cert_chain(files.certificate, files.key, password)
    return context


def external_context(files: CertificateFiles, roots: str, password: str | None = None) -> ssl.SSLContext:
    """Return a manager's context for connections to an external CA, which is verified by its own `roots`."""
    context = verifying_context(cadata=roots)
    context.load_cert_chain(files.certificate, files.key, password)
    return context


def joining_context(root: str, curve: str = "") -> ssl.SSLContext:
    """Return the context of a node without a certificate for connections to managers with this root CA (PEM)."""
    return _verifying(root, curve)


def _client(curve: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    if curve:
        # only clients name one: a manager accepts whatever its host allows
        context.set_ecdh_curve(curve)
    return context


def _verifying(roots: str, curve: str) -> ssl.SSLContext:
    context = _client(curve)
    # Nodes are identified by their role, not by host name: clients verify the name MANAGER_NAME.
    context.load_verify_locations(cadata=roots)
    return context


def unverified_context(curve: str = "") -> ssl.SSLContext:
    """Return a context for fetching a root CA; the caller checks the root against a token's digest."""
    context = _client(curve)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


@lru_cache(maxsize=1024)
def _seconds_of(certificate_time: str) -> int:
    return ssl.cert_time_to_seconds(certificate_time)


def has_expired(certificate: Mapping[str, Any] | None, now_seconds: float) -> bool:
    """Whether a peer's certificate (as decoded by `ssl`) is expired or not yet valid."""
    if not certificate:
        return False
    first, last = (_seconds_of(certificate[key]) for key in ("notBefore", "notAfter"))
    return not first <= now_seconds <= last


def identity_of(certificate: Mapping[str, Any] | None) -> Identity | None:
    """Return the peer's identity from its verified certificate (as decoded by `ssl`); None if it isn't a node's."""
    if not certificate:
        return None
    subject = {name: value for part in certificate.get("subject", ()) for name, value in part}
    role = ROLES.get(subject.get("organizationalUnitName", ""))
    node_id, cluster_id = subject.get("commonName", ""), subject.get("organizationName", "")
    if role is None or not node_id or not cluster_id:
        return None
    return Identity(node_id=node_id, role=role, cluster_id=cluster_id)
