"""Root CA rotation: a new root, created here or supplied by the operator, gradually replaces the old one.

Meanwhile certificates are signed by the new root and sent with a cross-signed intermediate: the new root's key, signed
by the old root. So nodes that only trust the old root accept them, too.
"""

from __future__ import annotations

import datetime as dt

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from shoal.ca.root import BACKDATED, create_root, key_identifier, load_root, signing_only
from shoal.errors import InvalidArgument
from shoal.model.objects import RootCA
from shoal.model.specs import CAConfig

MIN_LIFETIME = dt.timedelta(days=365)
# as in Docker
MIN_RSA_BITS = 2048


def check_root(root: RootCA, now_ns: int) -> RootCA:
    """Check a root certificate that an operator supplied. Its key may be missing if an external CA has it.

    Raises:
        InvalidArgument: not a single self-signed CA certificate, about to expire, or not for the given key.
    """
    try:
        found = x509.load_pem_x509_certificates(root.certificate.encode())
    except ValueError as error:
        raise InvalidArgument(f"--ca-cert cannot be read: {error}") from error
    if len(found) != 1:
        raise InvalidArgument(f"--ca-cert holds {len(found)} certificates: supply only the root")
    (certificate,) = found
    try:
        certificate.verify_directly_issued_by(certificate)
        is_authority = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except (ValueError, TypeError, InvalidSignature, x509.ExtensionNotFound) as error:
        raise InvalidArgument(f"--ca-cert is not a self-signed root certificate: {error}") from error
    if not is_authority:
        raise InvalidArgument("--ca-cert is not marked as a certificate authority")
    key = certificate.public_key()
    is_strong_rsa = isinstance(key, rsa.RSAPublicKey) and key.key_size >= MIN_RSA_BITS
    if not is_strong_rsa and not isinstance(key, ec.EllipticCurvePublicKey):
        raise InvalidArgument(f"--ca-cert must have an ECDSA key, or an RSA key of {MIN_RSA_BITS} bits or more")
    now = dt.datetime.fromtimestamp(now_ns / 1e9, dt.UTC)
    if certificate.not_valid_after_utc - now < MIN_LIFETIME:
        raise InvalidArgument(
            f"--ca-cert expires {certificate.not_valid_after_utc:%Y-%m-%d}: it must be valid for a year"
        )
    text = certificate.public_bytes(serialization.Encoding.PEM).decode()
    return RootCA(certificate=text, key=_check_key(root.key, certificate) if root.key else "")


def _check_key(key: str, certificate: x509.Certificate) -> str:
    try:
        private = serialization.load_pem_private_key(key.encode(), password=None)
    except (ValueError, TypeError) as error:
        raise InvalidArgument(f"--ca-key cannot be read (it must not be encrypted): {error}") from error
    if private.public_key() != certificate.public_key():
        raise InvalidArgument("--ca-key is not the key of --ca-cert")
    return private.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    ).decode()


def cross_sign(old: RootCA, new_certificate: str, now_ns: int) -> str:
    """Return a certificate (PEM) for the new root's key, signed by the old root, whose key is needed."""
    new = x509.load_pem_x509_certificate(new_certificate.encode())
    issuer, issuer_key = load_root(old)
    authority = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(key_identifier(issuer))
    certificate = (
        x509.CertificateBuilder()
        .subject_name(new.subject)
        .issuer_name(issuer.subject)
        .public_key(new.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(dt.datetime.fromtimestamp(now_ns / 1e9, dt.UTC) - BACKDATED)
        .not_valid_after(min(new.not_valid_after_utc, issuer.not_valid_after_utc))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(key_identifier(new), critical=False)
        .add_extension(authority, critical=False)
        .add_extension(signing_only(), critical=True)
        .sign(issuer_key, hashes.SHA256())
    )
    return certificate.public_bytes(serialization.Encoding.PEM).decode()


def first_root(config: CAConfig, now_ns: int) -> RootCA:
    """Return the root of a new swarm: the one that the operator supplied, or a new one. Raises InvalidArgument."""
    if not config.signing_ca_cert:
        return create_root(now_ns)
    if not config.signing_ca_key:
        raise InvalidArgument(
            "--ca-key is needed to create a swarm with your own root: supply it, or create the swarm "
            "first and then run docker swarm ca --rotate --ca-cert FILE --external-ca …"
        )
    return check_root(RootCA(certificate=config.signing_ca_cert, key=config.signing_ca_key), now_ns)
