"""Serves the API on a Unix socket (mode 0660) and on TCP."""

from __future__ import annotations

import asyncio
import grp
import os
import socket
import ssl
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import structlog
from aiohttp import web

from shoal.daemon.server.http_version import VersionChooser
from shoal.daemon.server.tls_connection import TlsConnection
from shoal.daemon.settings.check import metrics_address
from shoal.daemon.settings.values import Settings, unix_socket_of
from shoal.errors import InvalidArgument
from shoal.lib.rootless import mapped_owner
from shoal.lib.unix_sockets import is_answered

_log = structlog.get_logger(__name__)

SHUTDOWN_TIMEOUT_SECONDS = 2.0
DEFAULT_TCP_PORT = 2375
DEFAULT_GROUP = "docker"
SOCKET_MODE = 0o660
# as with dockerd: clients written in Go fail at once when the queue of a Unix socket is full
BACKLOG = socket.SOMAXCONN
KNOWN_HOSTS = "use unix:///path or tcp://address:port, or fd:// for sockets of systemd"
# of the sockets that systemd passes (sd_listen_fds(3))
FIRST_DESCRIPTOR = 3


class Server:
    """The listeners of the API.

    Args:
        application: the API.
        settings: say where to listen.
        metrics: what is served at the address for metrics, if there is one.
    """

    def __init__(
        self, application: web.Application, settings: Settings, metrics: web.Application | None = None
    ) -> None:
        self._metrics = web.AppRunner(metrics, access_log=None) if metrics is not None else None
        self._runner = web.AppRunner(
            application, handle_signals=False, access_log=None, shutdown_timeout=SHUTDOWN_TIMEOUT_SECONDS
        )
        self._settings = settings
        self._sockets: dict[Path, socket.socket] = {}
        self._listeners: list[asyncio.Server] = []
        self._undecided: set[asyncio.BaseTransport] = set()

    def open_sockets(self) -> None:
        """Create the Unix sockets; as with dockerd, their clients wait until `start`.

        They must exist before the node starts its containers, which may mount them.

        Raises:
            InvalidArgument: a path can't be used.
        """
        for path in self._settings.unix_sockets:
            try:
                self._sockets[path] = _open_socket(path, _socket_group_id(self._settings.group))
            except OSError as error:
                raise InvalidArgument(f'--host "unix://{path}": {error.strerror or error}') from error

    async def start(self) -> None:
        """Answer on all configured hosts, after `open_sockets`.

        Raises:
            InvalidArgument: an unsupported host, or an address that can't be used.
        """
        await self._runner.setup()
        for host in self._settings.listen_on:
            await self._listen(host)
            _log.info("API is listening", host=host)
        if self._settings.metrics_addr and self._metrics is not None:
            await self._metrics.setup()
            address, port = metrics_address(self._settings)
            try:
                await web.TCPSite(self._metrics, address, port).start()
            except OSError as error:
                raise InvalidArgument(f'--metrics-addr "{self._settings.metrics_addr}": {error.strerror}') from error

    def _protocol(self, context: ssl.SSLContext | None = None) -> asyncio.Protocol:
        """Return the protocol for a new connection, with TLS if there is a context."""
        if context is not None:
            # unlike asyncio's own, these connections can be half-closed
            return TlsConnection(self._protocol, context)
        assert self._runner.server is not None, "the runner has been set up"
        return VersionChooser(self._runner.server, partial(_grpc_protocol, self._runner.app), self._undecided)

    async def _listen(self, host: str) -> None:
        parts, loop = urlsplit(host), asyncio.get_running_loop()
        try:
            if path := unix_socket_of(host):
                opened = self._sockets[path]
                self._listeners.append(await loop.create_unix_server(self._protocol, sock=opened, backlog=BACKLOG))
            elif parts.scheme == "tcp":
                address, port = parts.hostname or "127.0.0.1", DEFAULT_TCP_PORT if parts.port is None else parts.port
                protocol = partial(self._protocol, tls_context(self._settings))
                self._listeners.append(await loop.create_server(protocol, address, port, backlog=BACKLOG))
            elif parts.scheme == "fd":
                for listener in sockets_of_systemd(parts.netloc):
                    context = None if listener.family == socket.AF_UNIX else tls_context(self._settings)
                    protocol = partial(self._protocol, context)
                    self._listeners.append(await loop.create_server(protocol, sock=listener, backlog=BACKLOG))
            else:
                raise InvalidArgument(f'--host "{host}": {KNOWN_HOSTS}')
        except OSError as error:
            raise InvalidArgument(f'--host "{host}": {error.strerror or error}') from error

    def tcp_ports(self) -> tuple[int, ...]:
        """Return the TCP ports in use, including those chosen by the system."""
        addresses = (each.getsockname() for listener in self._listeners for each in listener.sockets)
        return tuple(address[1] for address in addresses if isinstance(address, tuple))

    async def stop(self) -> None:
        """Stop listening; running requests have a moment to finish."""
        for listener in self._listeners:
            listener.close()
        for connection in list(self._undecided):
            connection.close()
        await self._runner.cleanup()
        if self._metrics is not None:
            await self._metrics.cleanup()
        for path, opened in self._sockets.items():
            opened.close()
            path.unlink(missing_ok=True)


def _open_socket(path: Path, group_id: int) -> socket.socket:
    path.parent.mkdir(parents=True, exist_ok=True)
    # remove the socket of a dead daemon, but not one that is in use
    if path.is_socket():
        if is_answered(path):
            raise InvalidArgument(f'--host "unix://{path}": another daemon is listening there')
        path.unlink()
    opened = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    old_mask = os.umask(0o177)
    try:
        opened.bind(str(path))
        os.chown(path, *mapped_owner(0, group_id))
        path.chmod(SOCKET_MODE)
        opened.listen(BACKLOG)
    except OSError:
        opened.close()
        raise
    finally:
        os.umask(old_mask)
    return opened


def check_listening(settings: Settings) -> None:
    """Validate hosts, certificates and group before anything is started. Raises InvalidArgument."""
    for host in settings.listen_on:
        if urlsplit(host).scheme not in ("unix", "tcp", "fd"):
            raise InvalidArgument(f'--host "{host}": {KNOWN_HOSTS}')
        if host.startswith("fd:"):
            descriptors_of_systemd(os.environ, os.getpid(), urlsplit(host).netloc)
    if any(host.startswith("tcp:") for host in settings.listen_on):
        tls_context(settings)
    if settings.group:
        _group_id(settings.group)


def _socket_group_id(name: str) -> int:
    """Return the group that owns a Unix socket: by default, the members of Docker's group may use it, if there is one.

    Raises:
        InvalidArgument: a group that was asked for by name doesn't exist.
    """
    if name:
        return _group_id(name)
    try:
        return grp.getgrnam(DEFAULT_GROUP).gr_gid
    except KeyError:
        return 0


def descriptors_of_systemd(environment: Mapping[str, str], pid: int, wanted: str = "") -> tuple[int, ...]:
    """Return the descriptors of sockets that systemd has opened for this process.

    Args:
        environment: of the process.
        pid: of the process.
        wanted: only this descriptor, or sockets of this name; empty or `*`: all.

    Raises:
        InvalidArgument: there are none.
    """
    count = int(environment.get("LISTEN_FDS", "0")) if environment.get("LISTEN_PID") == str(pid) else 0
    names = environment.get("LISTEN_FDNAMES", "").split(":")
    found = tuple(range(FIRST_DESCRIPTOR, FIRST_DESCRIPTOR + count))
    if wanted not in ("", "*"):
        named = dict(zip(found, names, strict=False))
        found = tuple(each for each in found if wanted in (str(each), named.get(each)))
    if not found:
        raise InvalidArgument(
            f'--host "fd://{wanted}": no sockets found via socket activation: make sure the service was started by '
            "systemd, with a .socket unit, or use unix:///var/run/docker.sock"
        )
    return found


def sockets_of_systemd(wanted: str = "") -> tuple[socket.socket, ...]:
    """Return the sockets that systemd has opened for this process. Raises InvalidArgument if there are none."""
    found = descriptors_of_systemd(os.environ, os.getpid(), wanted)
    for descriptor in found:
        # the daemon's helpers outlive it and must not keep the sockets
        os.set_inheritable(descriptor, False)
    return tuple(socket.socket(fileno=descriptor) for descriptor in found)


def _group_id(name: str) -> int:
    try:
        return grp.getgrnam(name).gr_gid
    except KeyError:
        raise InvalidArgument(f'--group "{name}": the group does not exist') from None


def tls_context(settings: Settings) -> ssl.SSLContext | None:
    """Return the TLS context for tcp:// hosts, None if they are served without TLS.

    Raises:
        InvalidArgument: a missing or invalid file; the message names the flag.
    """
    if not settings.uses_tls:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_cert_chain(settings.tls_certificate, settings.tls_key)
    except (OSError, ssl.SSLError) as error:
        files = f"--tlscert {settings.tls_certificate} --tlskey {settings.tls_key}"
        reason = error.strerror or error
        raise InvalidArgument(f"{files}: could not load X509 key pair: {reason}") from error
    if settings.verifies_clients:
        try:
            context.load_verify_locations(settings.tls_ca_certificate)
        except (OSError, ssl.SSLError) as error:
            raise InvalidArgument(f"--tlscacert {settings.tls_ca_certificate}: {error.strerror or error}") from error
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def _grpc_protocol(application: web.Application) -> asyncio.Protocol:
    from shoal.api.endpoints.build import grpc_protocol

    return grpc_protocol(application)
