"""This node's certificate: storage, TLS contexts, and the schedule for renewals.

The node generates its own key, and a manager signs the certificate. After a crash the stored pair still matches.
"""

from __future__ import annotations

import asyncio
import random
import ssl
import threading
from collections.abc import Awaitable, Callable

import structlog
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from shoal.ca.root import CertificateRequest, issuer_of_chain, make_request, validity_of
from shoal.errors import ShoalError, WrongUnlockKey
from shoal.lib.backoff import Backoff
from shoal.lib.clock import Clock
from shoal.lib.files import make_private_directory, write_atomically
from shoal.model.node_port import Identity
from shoal.model.objects import NodeDescription
from shoal.model.states import Role
from shoal.rpc.tls import ROLES, CertificateFiles, client_context, external_context, server_context

_log = structlog.get_logger(__name__)

# a certificate is renewed at a random time within this part of its lifetime
RENEW_FROM, RENEW_TO = 0.5, 0.8
RETRY_FIRST_SECONDS = 1.0
MAX_RETRY_SECONDS = 3600.0
ENCRYPTED_MARK = "ENCRYPTED PRIVATE KEY"
PENDING_SUFFIX = ".new"


def encrypt_key(key: str, password: str | None, new_password: str | None) -> str:
    """Return a private key (PEM) encrypted with `new_password`, or unencrypted; `password` decrypts the given one.

    Raises:
        WrongUnlockKey: `password` is wrong.
    """
    try:
        opened = serialization.load_pem_private_key(key.encode(), password.encode() if password else None)
    except (ValueError, TypeError) as error:
        raise WrongUnlockKey from error
    protection: serialization.KeySerializationEncryption = serialization.NoEncryption()
    if new_password:
        protection = serialization.BestAvailableEncryption(new_password.encode())
    return opened.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, protection).decode()


class Credentials:
    """The certificate, private key and trusted roots of this node."""

    def __init__(self, files: CertificateFiles, clock: Clock, tls_curve: str = "") -> None:
        self.files = files
        self._tls_curve = tls_curve
        self._clock = clock
        # the unlock key that encrypts the private key, None if it isn't encrypted
        self._password: str | None = None
        self._wanted = asyncio.Event()
        # held while the private key is read, or replaced by a new one or by the same one with other encryption
        self.changing = threading.RLock()

    @property
    def roots(self) -> str:
        """The trusted root certificates, PEM."""
        return self.files.roots.read_text()

    def store(self, key: str, certificate: str, roots: str) -> None:
        """Store a new certificate and its key. If a crash interrupts this, `repair` completes it."""
        make_private_directory(self.files.key.parent)
        pending = self.files.key.with_name(self.files.key.name + PENDING_SUFFIX)
        with self.changing:
            key = encrypt_key(key, None, self._password)
            write_atomically(pending, (key + certificate).encode())
            self.store_roots(roots)
            self._install(key, certificate)

    def is_locked(self) -> bool:
        """Return whether the private key is encrypted."""
        return ENCRYPTED_MARK in self.files.key.read_text()

    def unlock(self, password: str) -> None:
        """Use this unlock key to read the private key. Raises WrongUnlockKey."""
        encrypt_key(self.files.key.read_text(), password, None)
        self._password = password

    def protect(self, password: str | None) -> None:
        """Encrypt the private key on disk with another unlock key, or decrypt it if `password` is None."""
        with self.changing:
            if password != self._password:
                write_atomically(self.files.key, self.key_protected_by(password).encode())
                self._password = password

    def key_protected_by(self, password: str | None) -> str:
        """Return the private key encrypted with another unlock key, or unencrypted, without writing it."""
        return encrypt_key(self.files.key.read_text(), self._password, password)

    def store_roots(self, roots: str) -> None:
        """Replace the trusted roots."""
        make_private_directory(self.files.roots.parent)
        with self.changing:
            write_atomically(self.files.roots, roots.encode(), 0o644)

    def repair(self) -> None:
        """Complete a `store` that was interrupted by a crash."""
        pending = self.files.key.with_name(self.files.key.name + PENDING_SUFFIX)
        if not pending.exists():
            return
        key, mark, rest = pending.read_text().partition("-----BEGIN CERTIFICATE-----")
        self._install(key, mark + rest)

    def _install(self, key: str, certificate: str) -> None:
        write_atomically(self.files.key, key.encode())
        write_atomically(self.files.certificate, certificate.encode(), 0o644)
        self.files.key.with_name(self.files.key.name + PENDING_SUFFIX).unlink(missing_ok=True)

    def identity(self) -> Identity:
        """Return this node's identity from its certificate."""
        subject = x509.load_pem_x509_certificate(self.files.certificate.read_bytes()).subject

        def part(oid: x509.ObjectIdentifier) -> str:
            return str(subject.get_attributes_for_oid(oid)[0].value)

        names = x509.oid.NameOID
        role = ROLES[part(names.ORGANIZATIONAL_UNIT_NAME)]
        return Identity(node_id=part(names.COMMON_NAME), role=Role(role), cluster_id=part(names.ORGANIZATION_NAME))

    def server_context(self) -> ssl.SSLContext:
        """Return the TLS context for the node port."""
        with self.changing:
            return server_context(self.files, self._password)

    def client_context(self) -> ssl.SSLContext:
        """Return the TLS context for connections to managers."""
        with self.changing:
            return client_context(self.files, self._password, self._tls_curve)

    def external_context(self, roots: str) -> ssl.SSLContext:
        """Return the TLS context for an external CA that is verified by `roots`."""
        with self.changing:
            return external_context(self.files, roots, self._password)

    def describe(self) -> NodeDescription:
        """Return the node description's fields about certificates."""
        roots = self.roots
        issuer = issuer_of_chain(self.files.certificate.read_text(), roots)
        return NodeDescription(
            trust_root=roots,
            certificate_issuer_subject=issuer.subject,
            certificate_issuer_public_key=issuer.public_key,
        )

    def has_expired(self) -> bool:
        """Return whether the certificate has expired. It is then accepted only for renewing it."""
        return validity_of(self.files.certificate.read_text()).not_after_ns <= self._clock.now_ns()

    def renew_soon(self) -> None:
        """Renew the certificate now, because the node's role or the swarm's root has changed."""
        self._wanted.set()

    async def keep_fresh(self, renew: Callable[[CertificateRequest], Awaitable[None]]) -> None:
        """Renew the certificate at a random time in the second half of its lifetime, or on request; never returns.

        Args:
            renew: has the request signed, stores the new certificate and updates its users.
        """
        backoff = Backoff(RETRY_FIRST_SECONDS, MAX_RETRY_SECONDS)
        wait_seconds = self._seconds_to_renewal()
        while True:
            try:
                async with asyncio.timeout(max(0.0, wait_seconds)):
                    await self._wanted.wait()
            except TimeoutError:
                pass
            self._wanted.clear()
            try:
                await renew(await asyncio.to_thread(make_request))
                backoff.reset()
                wait_seconds = self._seconds_to_renewal()
            except ShoalError as error:
                wait_seconds = backoff.next_delay_seconds()
                _log.warning("certificate could not be renewed", reason=error.message, retry_seconds=wait_seconds)

    def _seconds_to_renewal(self) -> float:
        validity = validity_of(self.files.certificate.read_text())
        now_ns = self._clock.now_ns()
        life_ns = validity.not_after_ns - max(validity.not_before_ns, 0)
        at_ns = validity.not_before_ns + life_ns * random.uniform(RENEW_FROM, RENEW_TO)  # noqa: S311
        return (at_ns - now_ns) / 1e9
