"""TLS settings for registries: the system's certificate authorities, and those in certs.d.

The layout is Docker's: in `/etc/docker/certs.d/HOST[:PORT]`, every `*.crt` is an additional trusted authority and every
`*.cert` a client certificate, with its key in a `*.key` file of the same name.
"""

from __future__ import annotations

import functools
import ssl
from pathlib import Path

from shoal.errors import InvalidArgument
from shoal.lib.host_trust import verifying_context

# the second directory is that of podman and skopeo
ROOTS = (Path("/etc/docker/certs.d"), Path("/etc/containers/certs.d"))


def tls_context(names: tuple[str, ...], verifies: bool) -> ssl.SSLContext:
    """Return a TLS context with the certificates for names such as `registry:5000`. Blocking.

    Of several client certificates, the last counts.

    Raises:
        InvalidArgument: a file in certs.d is unusable; the message names it.
    """
    known = certificate_directories()
    directories = [known[name] for name in names if name in known]
    if not directories:
        return _usual_context(verifies)
    context = _make_context(verifies)
    for path in (path for directory in directories for path in sorted(directory.iterdir())):
        try:
            if path.suffix == ".crt":
                context.load_verify_locations(path)
            elif path.suffix == ".cert":
                key = path.with_suffix(".key")
                if not key.exists():
                    raise InvalidArgument(
                        f"missing key {key} for client certificate {path}. CA certificates must use the extension .crt"
                    )
                context.load_cert_chain(path, key)
        except (OSError, ssl.SSLError) as error:
            raise InvalidArgument(f"{path}: unusable certificate: {error.strerror or error}") from None
    return context


def certificate_directories() -> dict[str, Path]:
    """Return the directories in certs.d by their names. Blocking."""
    return {path.name: path for root in reversed(ROOTS) for path in sorted(root.glob("*")) if path.is_dir()}


@functools.cache
def _usual_context(verifies: bool) -> ssl.SSLContext:
    return _make_context(verifies)


def _make_context(verifies: bool) -> ssl.SSLContext:
    context = verifying_context()
    # like Docker, accept a server's own certificate as an authority
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if not verifies:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
