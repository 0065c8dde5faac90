"""The certificate authority of a swarm: by default ECDSA P-256, common name swarm-ca, valid for twenty years.

Node certificates contain the node's id (CN), its role (OU) and the swarm's id (O). A node creates its own key; only the
public key is taken from its request.
"""

from __future__ import annotations

import datetime as dt
from functools import lru_cache

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from shoal.errors import InvalidArgument
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.objects import RootCA
from shoal.model.states import Role

ROOT_NAME = "swarm-ca"
ROOT_DAYS = 20 * 365
BACKDATED = dt.timedelta(hours=1)
ORGANIZATIONAL_UNITS = {Role.MANAGER: "swarm-manager", Role.WORKER: "swarm-worker"}
# a root that an operator supplies may have either
RootKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


class CertificateRequest(Struct):
    """A node's new private key and certificate request, PEM."""

    key: str
    request: str


class Subject(Struct):
    """The subject of a node certificate: the node, its role and its swarm."""

    node_id: str
    role: Role
    cluster_id: str


class Issuer(Struct):
    """A root certificate as `TLSInfo` shows it: subject and public key, DER."""

    subject: bytes
    public_key: bytes


class Validity(Struct):
    """The validity period of a certificate, in nanoseconds since the epoch."""

    not_before_ns: int
    not_after_ns: int


def _key_pem(key: ec.EllipticCurvePrivateKey) -> str:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    ).decode()


def _moment(at_ns: int) -> dt.datetime:
    return dt.datetime.fromtimestamp(at_ns / 1e9, dt.UTC)


def signing_only() -> x509.KeyUsage:
    """Return the key usage of a CA certificate."""
    return x509.KeyUsage(
        digital_signature=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=True,
        crl_sign=True,
        encipher_only=False,
        decipher_only=False,
    )


def create_root(now_ns: int) -> RootCA:
    """Create a root certificate, valid from shortly before `now_ns` (nanoseconds since the epoch)."""
    key = ec.generate_private_key(ec.SECP256R1())
    now = _moment(now_ns)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, ROOT_NAME)])
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATED)
        .not_valid_after(now + dt.timedelta(days=ROOT_DAYS))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(
            signing_only(),
            critical=True,
        )
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return RootCA(certificate=certificate.public_bytes(serialization.Encoding.PEM).decode(), key=_key_pem(key))


@lru_cache(maxsize=16)
def issuer_of(root_certificate: str) -> Issuer:
    """Return the subject and public key of a root (PEM)."""
    certificate = x509.load_pem_x509_certificate(root_certificate.encode())
    return Issuer(
        subject=certificate.subject.public_bytes(),
        public_key=certificate.public_key().public_bytes(
            serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        ),
    )


def issuer_of_chain(chain: str, roots: str) -> Issuer:
    """Return the issuer of a chain's first certificate: the second certificate, or the matching root (all PEM)."""
    leaf, *above = x509.load_pem_x509_certificates(chain.encode())
    candidates = (*above, *x509.load_pem_x509_certificates(roots.encode()))
    for candidate in candidates:
        try:
            leaf.verify_directly_issued_by(candidate)
        except (ValueError, TypeError, InvalidSignature):
            continue
        return issuer_of(candidate.public_bytes(serialization.Encoding.PEM).decode())
    return issuer_of(roots)


def validity_of(certificate: str) -> Validity:
    """Return the validity period of a certificate (PEM; of a chain, the first one)."""
    found = x509.load_pem_x509_certificate(certificate.encode())
    return Validity(
        not_before_ns=int(found.not_valid_before_utc.timestamp()) * SECOND_NS,
        not_after_ns=int(found.not_valid_after_utc.timestamp()) * SECOND_NS,
    )


def make_request() -> CertificateRequest:
    """Create a node's key and certificate request."""
    key = ec.generate_private_key(ec.SECP256R1())
    request = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256())
    return CertificateRequest(key=_key_pem(key), request=request.public_bytes(serialization.Encoding.PEM).decode())


def sign_request(root: RootCA, request: str, subject: Subject, now_ns: int, expiry_ns: int) -> str:
    """Sign a certificate (PEM) for the key of `request`, valid from an hour ago until `expiry_ns` from now.

    Raises:
        InvalidArgument: the request isn't PEM, isn't signed by its own key, or the key isn't an ECDSA key.
    """
    try:
        found = x509.load_pem_x509_csr(request.encode())
        signed = found.is_signature_valid
    except (ValueError, InvalidSignature) as error:
        raise InvalidArgument(f"the certificate request cannot be read: {error}") from error
    public_key = found.public_key()
    if not signed or not isinstance(public_key, ec.EllipticCurvePublicKey):
        raise InvalidArgument("the certificate request must carry an ECDSA key and be signed by it")
    return _sign(root, public_key, subject, now_ns, expiry_ns)


@lru_cache(maxsize=4)
def load_root(root: RootCA) -> tuple[x509.Certificate, RootKey]:
    """Parse a root; cached, because that takes longer than signing."""
    root_key = serialization.load_pem_private_key(root.key.encode(), password=None)
    assert isinstance(root_key, RootKey), "roots with other keys are refused"
    return x509.load_pem_x509_certificate(root.certificate.encode()), root_key


def key_identifier(root: x509.Certificate) -> x509.SubjectKeyIdentifier:
    """Return what other certificates must call a root's key: programs derive it in different ways."""
    try:
        return root.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        return x509.SubjectKeyIdentifier.from_public_key(root.public_key())


def _sign(root: RootCA, key: ec.EllipticCurvePublicKey, subject: Subject, now_ns: int, expiry_ns: int) -> str:
    root_certificate, root_key = load_root(root)
    now = _moment(now_ns)
    unit = ORGANIZATIONAL_UNITS[subject.role]
    names = [subject.node_id, unit, *([ROOT_NAME] if subject.role == Role.MANAGER else [])]
    certificate = (
        x509.CertificateBuilder()
        .subject_name(
            x509.Name(
                [
                    x509.NameAttribute(NameOID.ORGANIZATION_NAME, subject.cluster_id),
                    x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, unit),
                    x509.NameAttribute(NameOID.COMMON_NAME, subject.node_id),
                ]
            )
        )
        .issuer_name(root_certificate.subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATED)
        .not_valid_after(now + dt.timedelta(microseconds=expiry_ns / 1000))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name) for name in names]), critical=False)
        # Python 3.13 and other strict clients reject certificates without an authority key identifier.
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(key_identifier(root_certificate)),
            critical=False,
        )
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
        .add_extension(
            x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False
        )
        .sign(root_key, hashes.SHA256())
    )
    return certificate.public_bytes(serialization.Encoding.PEM).decode()
