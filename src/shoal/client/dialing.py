"""Connects to a daemon: over a unix socket, TCP with or without TLS, or `ssh` to its host."""

from __future__ import annotations

import re
import socket
from typing import TYPE_CHECKING, NamedTuple, Protocol
from urllib.parse import SplitResult, urlsplit

from shoal.errors import InvalidArgument

if TYPE_CHECKING:
    import ssl
    from pathlib import Path

TCP_PORT = 2375
TLS_PORT = 2376
CONNECT_SECONDS = 90.0
# a host that is up accepts a connection within this time, however busy its daemon is
HOST_SECONDS = 10
# one of several hosts is given up after this many probes in vain
PROBE_SECONDS, MAX_PROBES = 5, 3


class TlsFiles(NamedTuple):
    """The certificates for a TLS connection, as in docker's `--tls*` flags.

    `verifies`: check the daemon's certificate against `authority` and its host name.
    """

    authority: Path
    certificate: Path
    key: Path
    verifies: bool


class Dialer(Protocol):
    """Creates connections to a daemon."""

    def connect(self) -> socket.socket:
        """Return a new connection. Raises OSError."""

    def prepare(self) -> None:
        """Begin in the background what the first connection would wait for."""
        return

    def close(self) -> None:
        """Release what the connections share."""
        return


def split_hosts(text: str) -> list[str]:
    """Return the addresses of a list with commas or spaces. The path of a socket may contain both."""
    separator = r"[,\s]+(?=\w+://)" if "unix://" in text else r"[,\s]+"
    return [host for host in re.split(separator, text) if host] or [text]


def make_dialer(host: str, tls: TlsFiles | None, *, has_others: bool = False) -> Dialer:
    """Return a dialer for an address in the format of DOCKER_HOST.

    Args:
        host: `unix:///path`, `tcp://address:port` or `ssh://[user@]host[:port][/path of the socket]`.
        tls: for `tcp://`; None for no TLS.
        has_others: break connections off when the host goes silent, since another can take over.

    Raises:
        InvalidArgument: any other address.
    """
    parts = urlsplit(host)
    try:
        port = parts.port
    except ValueError:
        raise InvalidArgument(f'host "{host}": the port must be a number from 1 to 65535') from None
    if parts.scheme == "unix" and (parts.netloc + parts.path):
        return _UnixDialer(parts.netloc + parts.path)
    if parts.scheme in ("tcp", "http", "https") and parts.hostname:
        if tls is None and parts.scheme != "https":
            return _TcpDialer(parts.hostname, port or TCP_PORT, None, has_others)
        return _TcpDialer(parts.hostname, port or TLS_PORT, _tls_context(tls), has_others)
    if parts.scheme == "ssh" and parts.hostname:
        from shoal.client.ssh import CommandDialer

        return CommandDialer(_ssh_command(parts, has_others).copy)
    raise InvalidArgument(f'host "{host}": use unix:///path, tcp://address:port or ssh://user@host')


def _tls_context(files: TlsFiles | None) -> ssl.SSLContext:
    """Return the client's TLS settings. Raises InvalidArgument, naming the unusable file."""
    import ssl

    from shoal.lib.host_trust import verifying_context

    if files is None:
        return verifying_context()
    if files.verifies:
        if not files.authority.is_file():
            raise InvalidArgument(
                f"--tlscacert: {files.authority} does not exist: name the CA certificate of the daemon"
            )
        context = verifying_context(cafile=str(files.authority))
    else:
        context = verifying_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if files.certificate.is_file():
        try:
            context.load_cert_chain(files.certificate, files.key)
        except (OSError, ssl.SSLError) as error:
            raise InvalidArgument(f"--tlscert {files.certificate}, --tlskey {files.key}: {error}") from None
    return context


class _UnixDialer(Dialer):
    def __init__(self, path: str) -> None:
        self._path = path

    def connect(self) -> socket.socket:
        if not hasattr(socket, "AF_UNIX"):
            raise FileNotFoundError(self._path)
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(CONNECT_SECONDS)
            connection.connect(self._path)
            connection.settimeout(None)
            return connection.dup()


class _TcpDialer(Dialer):
    def __init__(self, address: str, port: int, tls: ssl.SSLContext | None, probes: bool) -> None:
        self._probes = probes
        self._address = address
        self._port = port
        self._tls = tls

    def connect(self) -> socket.socket:
        connection = socket.create_connection((self._address, self._port), HOST_SECONDS)
        connection.settimeout(HOST_SECONDS if self._probes else CONNECT_SECONDS)
        if self._probes:
            _notice_silence(connection)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self._tls.wrap_socket(connection, server_hostname=self._address) if self._tls else connection


def _notice_silence(connection: socket.socket) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    options = {
        "TCP_KEEPIDLE": PROBE_SECONDS,
        # the same on macOS
        "TCP_KEEPALIVE": PROBE_SECONDS,
        "TCP_KEEPINTVL": PROBE_SECONDS,
        "TCP_KEEPCNT": MAX_PROBES,
        # in milliseconds; no probes are sent while data is unacknowledged
        "TCP_USER_TIMEOUT": 1000 * PROBE_SECONDS * (MAX_PROBES + 1),
    }
    for name, value in options.items():
        if hasattr(socket, name):
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _ssh_command(parts: SplitResult, probes: bool) -> list[str]:
    from shoal.client.login_shell import PLAIN_SESSION

    if parts.password is not None:
        raise InvalidArgument("ssh:// does not take a password: use a key and ssh-agent")
    user = ["-l", parts.username] if parts.username else []
    port = ["-p", str(parts.port)] if parts.port else []
    daemon = ["-H", f"unix://{parts.path}"] if parts.path.strip("/") else []
    options = [*PLAIN_SESSION, f"-oConnectTimeout={HOST_SECONDS}"]
    options += [f"-oServerAliveInterval={PROBE_SECONDS}", f"-oServerAliveCountMax={MAX_PROBES}"] if probes else []
    return ["ssh", *options, *user, *port, "--", str(parts.hostname), "shoal", *daemon, "system", "dial-stdio"]
