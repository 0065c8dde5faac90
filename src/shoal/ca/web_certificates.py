"""Certificates for routes: those that users bring, and those of the swarm's own authority for private names.

That authority is not the one of the nodes: people install it in their browsers, and it never changes with a rotation.
"""

from __future__ import annotations

import base64
import datetime as dt
import hashlib
from collections.abc import Iterable
from functools import lru_cache

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from shoal.ca.root import BACKDATED, signing_only, validity_of
from shoal.errors import InvalidArgument
from shoal.model.objects import RootCA
from shoal.model.routes import WebCertificate

AUTHORITY_DAYS = 20 * 365
CERTIFICATE_DAYS = 90
# a bundle must fit into one command to HAProxy
MAX_BUNDLE_BYTES = 15_000
MIN_RSA_BITS = 2048
BUNDLES_REMEMBERED = 256
_PEM = serialization.Encoding.PEM


def key_text(key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) -> str:
    return key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()


def new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def thumbprint_of(key: ec.EllipticCurvePrivateKey) -> str:
    """Return the thumbprint of a key from `new_key` (RFC 7638), which is part of every answer to a challenge."""

    def text(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    point = key.public_key().public_numbers()
    members = f'{{"crv":"P-256","kty":"EC","x":"{text(point.x.to_bytes(32))}","y":"{text(point.y.to_bytes(32))}"}}'
    return text(hashlib.sha256(members.encode()).digest())


def create_authority(swarm_id: str, now_ns: int) -> RootCA:
    key, name = new_key(), _name(f"Shoal swarm {swarm_id}")
    certificate = (
        _begin(name, name, key, now_ns, AUTHORITY_DAYS)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(signing_only(), critical=True)
        .sign(key, hashes.SHA256())
    )
    return RootCA(certificate=certificate.public_bytes(_PEM).decode(), key=key_text(key))


def issue(authority: RootCA, host: str, now_ns: int) -> str:
    """Return a bundle for a host name, signed by the swarm's authority."""
    extensions = (
        x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]),
        x509.SubjectAlternativeName([x509.DNSName(host)]),
    )
    return "".join(sign(authority, host[:64], extensions, now_ns, CERTIFICATE_DAYS))


def sign(
    authority: RootCA, name: str, extensions: Iterable[x509.ExtensionType], now_ns: int, days: int
) -> tuple[str, str]:
    """Return a new certificate and its key."""
    root = x509.load_pem_x509_certificate(authority.certificate.encode())
    signer = serialization.load_pem_private_key(authority.key.encode(), None)
    assert isinstance(signer, ec.EllipticCurvePrivateKey), "`create_authority` has made it"
    key = new_key()
    builder = _begin(_name(name), root.subject, key, now_ns, days)
    builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
    for extension in (*extensions, x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())):
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(signer, hashes.SHA256()).public_bytes(_PEM).decode(), key_text(key)


def stand_in_bundle(now_ns: int) -> str:
    """Return a self-signed bundle, whose name tells whoever sees it what is wrong."""
    key, name = new_key(), _name("Shoal has no certificate for this name")
    certificate = _begin(name, name, key, now_ns, AUTHORITY_DAYS).sign(key, hashes.SHA256())
    return certificate.public_bytes(_PEM).decode() + key_text(key)


@lru_cache(maxsize=BUNDLES_REMEMBERED)
def read_bundle(data: bytes) -> WebCertificate:
    """Read certificates and their key, PEM, in any order. Raises InvalidArgument, which says what is wrong with it."""
    try:
        chain = x509.load_pem_x509_certificates(data)
    except ValueError:
        raise InvalidArgument("it has no certificate in PEM format") from None
    try:
        key = serialization.load_pem_private_key(data, None)
    except TypeError:
        raise InvalidArgument("its private key has a passphrase") from None
    except (ValueError, UnsupportedAlgorithm):
        raise InvalidArgument("it has no private key in PEM format") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) or (
        isinstance(key, rsa.RSAPrivateKey) and key.key_size < MIN_RSA_BITS
    ):
        raise InvalidArgument(f"its key is neither ECDSA nor RSA with at least {MIN_RSA_BITS} bits")
    try:
        leaf = next((each for each in chain if each.public_key() == key.public_key()), None)
        if leaf is None:
            raise InvalidArgument("its key belongs to none of its certificates")
        names, issuer = _names_of(leaf), _issuer_of(leaf)
    except (ValueError, UnsupportedAlgorithm, x509.DuplicateExtension) as error:
        raise InvalidArgument(f"its certificate is malformed ({error})") from None
    ordered = (leaf, *(each for each in chain if each != leaf))
    bundle = "".join(each.public_bytes(_PEM).decode() for each in ordered) + key_text(key)
    if len(bundle) > MAX_BUNDLE_BYTES:
        raise InvalidArgument(f"its chain is longer than {MAX_BUNDLE_BYTES} bytes")
    validity = validity_of(bundle)
    return WebCertificate(
        bundle=bundle,
        names=names,
        issuer=issuer,
        not_before_ns=validity.not_before_ns,
        not_after_ns=validity.not_after_ns,
    )


def _names_of(certificate: x509.Certificate) -> tuple[str, ...]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()
    return tuple(name.lower() for name in names.get_values_for_type(x509.DNSName))


def _issuer_of(certificate: x509.Certificate) -> str:
    kinds = (NameOID.ORGANIZATION_NAME, NameOID.COMMON_NAME)
    return " ".join(str(each.value) for kind in kinds for each in certificate.issuer.get_attributes_for_oid(kind))


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _begin(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, now_ns: int, days: int
) -> x509.CertificateBuilder:
    now = dt.datetime.fromtimestamp(now_ns / 1e9, dt.UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATED)
        .not_valid_after(now + dt.timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
