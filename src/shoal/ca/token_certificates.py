"""The certificates of the API's port for tokens: those of clients, and those that managers present to them."""

from __future__ import annotations

import hashlib
import ipaddress
import os
import ssl
from collections.abc import Iterable

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from shoal.ca.web_certificates import AUTHORITY_DAYS, CERTIFICATE_DAYS, sign
from shoal.lib.system_calls import memfd_create
from shoal.model.objects import RootCA


def fingerprint_of(der: bytes) -> str:
    return hashlib.sha256(der).hexdigest()


def issue_for_client(authority: RootCA, name: str, now_ns: int) -> tuple[str, str, str]:
    """Return certificate, key and fingerprint. The store says when the token expires, so that its user is told why."""
    certificate, key = sign(
        authority, name, [x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])], now_ns, AUTHORITY_DAYS
    )
    return certificate, key, fingerprint_of(ssl.PEM_cert_to_DER_cert(certificate))


def port_context(authority: RootCA, hosts: Iterable[str], now_ns: int) -> ssl.SSLContext:
    """Return a context that is valid for these names and addresses, and admits only clients of the authority."""
    extensions = [
        x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]),
        x509.SubjectAlternativeName(list(map(_general_name, hosts))),
    ]
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=authority.certificate)
    # the key never touches a disk
    with os.fdopen(memfd_create("token port"), "w") as file:
        print(*sign(authority, "manager", extensions, now_ns, CERTIFICATE_DAYS), sep="", file=file, flush=True)
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    return context


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
